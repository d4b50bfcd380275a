//go:build timed

package e2e_test

import (
	"io"
	"net"
	"strconv"
	"testing"

	"golang.org/x/net/http2"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// serveWithFiles starts a replica that may open 200 files. So its gRPC port takes 150 connections.
func serveWithFiles(t *testing.T) *lab.Service {
	t.Helper()
	return labtest.NewService(t, lab.ServiceConfig{
		Program: "sh", Args: []string{"-c", `ulimit -n 200 && exec "$0" "$@"`, kit.Binary(t)},
		Policies: neverLimits, Flags: []string{"--log-format", "json"},
	})
}

// connectIdle opens connections that begin HTTP/2, and then say nothing.
func connectIdle(t *testing.T, address string, count int) {
	t.Helper()
	for range count {
		conn, err := net.Dial("tcp", address)
		kit.Check(t, err)
		t.Cleanup(func() { conn.Close() })
		_, err = io.WriteString(conn, http2.ClientPreface)
		kit.Check(t, err)
		kit.Check(t, http2.NewFramer(conn, conn).WriteSettings())
	}
}

func TestResources_OpenFilesWarnBeforeConnectionsWait(t *testing.T) {
	t.Parallel()
	s := serveWithFiles(t)
	connectIdle(t, s.GRPC, 125)
	kit.AwaitPage(t, s.Admin, "/metrics", `ratelimit_problems{kind="open_files",severity="warning"} 1`)
	kit.AwaitPage(t, s.Admin, "/state", "The limit is 200, of which the gRPC port may use 150")
	connectIdle(t, s.GRPC, 30)
	kit.AwaitPage(t, s.Admin, "/metrics", `ratelimit_problems{kind="open_files",severity="failure"} 1`)
}

// The admin port cannot answer then.
func TestResources_LogTellsThatNoFileIsLeft(t *testing.T) {
	t.Parallel()
	s := serveWithFiles(t)
	kit.Output(t, "prlimit", "--pid", strconv.Itoa(s.PID()), "--nofile=3:")
	connectIdle(t, s.GRPC, 1)
	labtest.Eventually(t, "the log to name the problem", func() bool {
		return len(s.Lines(map[string]any{"kind": "open_files", "level": "error"})) > 0
	})
	kit.Output(t, "prlimit", "--pid", strconv.Itoa(s.PID()), "--nofile=200:")
	kit.AwaitPage(t, s.Admin, "/state", "the limit of open files is reached")
}

func TestResources_ConsoleShowsTheReplicaThatLacksMemory(t *testing.T) {
	t.Parallel()
	serve := func(limit string) *lab.Service {
		return labtest.NewService(t, lab.ServiceConfig{Policies: neverLimits, Env: []string{"GOMEMLIMIT=" + limit}})
	}
	ample, scarce, console := serve("64MiB"), serve("8MiB"), kit.Address(t)
	p := kit.Start(t, lab.Command{Path: kit.Binary(t), Args: []string{"console", ample.Admin, scarce.Admin, "--listen", console}})
	kit.AwaitReady(t, p, lab.HTTPOK("http://"+console+"/healthz"))
	kit.AwaitPage(t, console, "/", "of 8 MiB cannot be freed")
	if kit.Metrics(t, ample.Admin).Sum("ratelimit_problems", `kind="memory"`) != 0 {
		t.Errorf("a replica with room has the problem too:\n%s", kit.Page(t, ample.Admin, "/state"))
	}
}
