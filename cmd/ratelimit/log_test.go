package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// startUnread starts serve on unix sockets, with its log in a pipe that has no room left and that nobody reads.
func startUnread(t *testing.T, flags ...string) (cmd *exec.Cmd, reader *os.File, grpc string) {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reader.Close() })
	defer writer.Close()
	fill(t, writer)
	dir := t.TempDir()
	grpc, adminSocket := "unix:"+filepath.Join(dir, "grpc"), filepath.Join(dir, "admin")
	cmd = exec.Command(os.Args[0], append([]string{
		"serve", "--grpc", grpc, "--admin", "unix:" + adminSocket, "--drain-delay", "0s",
	}, flags...)...)
	cmd.Env = append(os.Environ(), program()...)
	cmd.Stderr = writer
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if cmd.ProcessState == nil {
			_ = cmd.Process.Kill() // it may have ended
			_ = cmd.Wait()         // a killed process is an error
		}
	})
	admin := &http.Client{Transport: &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", adminSocket) },
	}}
	t.Cleanup(admin.CloseIdleConnections)
	labtest.Eventually(t, "the service is ready", func() bool {
		resp, err := admin.Get("http://localhost/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
	return cmd, reader, grpc
}

// fill writes to a pipe until nothing more fits.
func fill(t *testing.T, pipe *os.File) {
	t.Helper()
	raw, err := pipe.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var full error
	if err := raw.Control(func(fd uintptr) {
		for full == nil {
			_, full = syscall.Write(int(fd), []byte("x"))
		}
	}); err != nil || !errors.Is(full, syscall.EAGAIN) {
		t.Fatal(err, full)
	}
	if err := raw.Control(func(fd uintptr) { err = syscall.SetNonblock(int(fd), false) }); err != nil {
		t.Fatal(err)
	}
}

// wait returns the exit code of a process that must end soon.
func wait(t *testing.T, cmd *exec.Cmd) int {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the exit code tells
		close(ended)
	}()
	select {
	case <-ended:
		return cmd.ProcessState.ExitCode()
	case <-time.After(testTimeout):
		t.Fatal("the process does not end")
		return 0
	}
}

// deny asks until a request is denied, which is logged.
func deny(t *testing.T, address string) {
	t.Helper()
	conn := dial(t, address, nil)
	for _, reason := range []string{"ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", tenant, reason)
	}
}

func TestServe_WaitsForNobodyWhoReadsItsLog(t *testing.T) {
	t.Parallel()
	policies := policyFile(t, mesh)
	t.Run("decides and stops", func(t *testing.T) {
		cmd, _, address := startUnread(t, "--policies", policies)
		deny(t, address)
		for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGTERM} {
			if err := cmd.Process.Signal(s); err != nil {
				t.Fatal(err)
			}
		}
		if code := wait(t, cmd); code != 0 {
			t.Errorf("exit code %d, want 0", code)
		}
	})
	t.Run("survives a reader that ends", func(t *testing.T) {
		cmd, reader, address := startUnread(t, "--policies", policies)
		if err := reader.Close(); err != nil {
			t.Fatal(err)
		}
		deny(t, address)
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code := wait(t, cmd); code != 0 {
			t.Errorf("exit code %d, want 0", code)
		}
	})
	// SIGQUIT has the Go runtime print every stack and exit, as an unrecovered panic does.
	t.Run("ends after a crash", func(t *testing.T) {
		cmd, _, _ := startUnread(t, "--policies", policies)
		if err := cmd.Process.Signal(syscall.SIGQUIT); err != nil {
			t.Fatal(err)
		}
		if code := wait(t, cmd); code != 2 {
			t.Errorf("exit code %d, want 2", code)
		}
	})
}
