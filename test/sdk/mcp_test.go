//go:build wide

package sdk_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// With the blocks of the MCP guide, a denial fails one call and the session goes on, also while the service is down.
func TestMCP_SessionSurvivesDenials(t *testing.T) {
	t.Parallel()
	const failsClosed = `policies:
  - {endpoint_id: pay, match: {metadata: {"envoy.filters.http.mcp:params:name": pay}}, token_bucket: {rate: 9/s}, fail_mode: fail_closed}
`
	for _, pins := range []string{"mcp1", "mcp2"} {
		t.Run(pins, func(t *testing.T) {
			t.Parallel()
			packages := strings.TrimSpace(kit.Output(t, filepath.Join(kit.Root(t), "scripts/sdk.sh"), pins))
			server, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			kit.Check(t, err)
			defer server.Close()

			guide := kit.Read(t, filepath.Join(kit.Root(t), "docs/guides/mcp.yaml"))
			policies := kit.TempFile(t, "policies.yaml", strings.Replace(guide, "policies:\n", failsClosed, 1))
			service := labtest.NewService(t, lab.ServiceConfig{
				GRPC: kit.Address(t), Flags: []string{"--policies", policies, kit.Budget(kit.RedisTimeout)},
			})
			admin, edge := kit.Address(t), kit.Address(t)
			base := kit.BootstrapWith(t, kit.Bootstrap(admin, edge, server.Addr().String()), kit.Additions{
				Filters: excerpt.MCPFilter.Text(t), Hosts: excerpt.MCPHost.Text(t), Mappers: excerpt.MCPMappers.Text(t),
			})
			kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), policies, service.GRPC, base))

			send := mcpSession(t, packages, server, "http://"+edge+"/mcp")
			want := func(command, outcomes string) {
				t.Helper()
				for i, outcome := range strings.Split(outcomes, ", ") {
					if got := send(command); got != outcome {
						t.Fatalf("%s, call %d: got %q, want %q", command, i+1, got, outcome)
					}
				}
			}
			want("deploy", "ran, error 429")
			want("search", "ran, ran, error 429, error 429")
			want("pay", "ran")

			kit.Check(t, service.Stop())
			want("pay", "error 503")
			labtest.Eventually(t, "Envoy's own limit to deny a call", func() bool { return send("search") == "error 429" })
			want("list", "3 tools")
		})
	}
}

// mcpSession starts mcp_session.py, and returns a function that gives it a command and returns the outcome.
func mcpSession(t *testing.T, packages string, server *net.TCPListener, url string) (send func(command string) string) {
	socket, err := server.File()
	kit.Check(t, err)
	defer socket.Close()
	// A client that gets no answer waits for ever. The time is long, because Python first compiles the SDK.
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	var log strings.Builder
	python := exec.CommandContext(ctx, "python3", "-S", "mcp_session.py", url) // -S hides the machine's packages.
	python.Env = append(os.Environ(), "PYTHONPATH="+packages)
	python.ExtraFiles, python.Stderr = []*os.File{socket}, &log
	input, err := python.StdinPipe()
	kit.Check(t, err)
	output, err := python.StdoutPipe()
	kit.Check(t, err)
	kit.Check(t, python.Start())
	t.Cleanup(func() {
		cancel()
		_ = python.Wait() // It has been killed.
		if t.Failed() {
			t.Logf("Python's log:\n%s", &log)
		}
	})
	lines := bufio.NewScanner(output)
	return func(command string) string {
		t.Helper()
		fmt.Fprintln(input, command) // If this fails, so does the read.
		if !lines.Scan() {
			t.Fatalf("%s: the session has ended", command)
		}
		return lines.Text()
	}
}
