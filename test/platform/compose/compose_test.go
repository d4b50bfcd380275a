//go:build wide

package compose_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// wait bounds everything awaited here: containers on a busy machine with two cores take many seconds.
const wait = 2 * time.Minute

// redisTimeout is less than kit.RedisTimeout, because several requests wait that long for a paused or killed Redis.
const redisTimeout = 5 * time.Second

const projectName = "ratelimit-test"

// All set-ups share one engine and its images.
func TestCompose_DecidesInContainers(t *testing.T) {
	p := newProject(t)
	p.removeAtEnd(t)
	t.Run("one Redis, then Sentinels", p.followsThePage)
	t.Run("cluster", p.decidesInCluster)
}

func (p *project) decidesInCluster(t *testing.T) {
	p.options = []string{"--env-file", filepath.Join("deploy", "compose", "cluster.env")}
	p.compose(t, "up", "--detach", "--build")
	p.awaitDecisions(t, p.token(t, "acme"))
	p.awaitDecisions(t, p.token(t, "globex"))
	p.awaitHealthAndConsole(t)
}

func (p *project) awaitHealthAndConsole(t *testing.T) {
	kit.Await(t, wait, "the service to report itself healthy", func(ctx context.Context) error {
		return p.engine.healthy(ctx, "ratelimit")
	})
	kit.Await(t, wait, "the console to show that limits are enforced", func(ctx context.Context) error {
		return p.consoleShows(ctx, "/", "Limits are enforced")
	})
}

// awaitDecisions waits until Redis decides about a tenant whose bucket is full: only Redis admits anything to this
// endpoint. Then the limit must hold.
func (p *project) awaitDecisions(t *testing.T, token string) {
	t.Helper()
	kit.Await(t, wait, "Redis to decide", func(ctx context.Context) error {
		return p.wants(ctx, request{path: "/pdftalk/ingest", token: token, pages: 1}, http.StatusOK)
	})
	p.check(t, request{path: "/pdftalk/ingest", token: token, pages: 20}, http.StatusTooManyRequests)
}

// consoleShows looks for text in a page of the console.
func (p *project) consoleShows(ctx context.Context, path, text string) error {
	reply, err := kit.Client{URL: p.console}.Try(ctx, path)
	if err == nil && !strings.Contains(reply.Body, text) {
		return fmt.Errorf("no %q in %s", text, reply.Body)
	}
	return err
}

// project is docker-compose.yaml with an engine, on ports of this test's own.
type project struct {
	engine  *engine
	command []string
	root    string
	env     []string
	url     string   // of Envoy
	console string   // its URL
	admin   string   // the address of the service's pages
	options []string // of every compose command
}

func newProject(t *testing.T) *project {
	t.Helper()
	addrs := kit.Addresses(t, 3)
	p := &project{
		command: composeCommand(t), root: kit.Root(t),
		url: "http://" + addrs[0], admin: addrs[1], console: "http://" + addrs[2],
	}
	p.env = append(os.Environ(), "COMPOSE_PROJECT_NAME="+projectName, "EDGE_PORT="+kit.Port(addrs[0]),
		"ADMIN_PORT="+kit.Port(addrs[1]), "CONSOLE_PORT="+kit.Port(addrs[2]))
	p.lengthenTimes(t)
	p.engine = newEngine(t)
	if p.engine.host != "" {
		p.env = append(p.env, "DOCKER_HOST="+p.engine.host)
	}
	if p.engine.own {
		p.standIn(t)
	}
	return p
}

// lengthenTimes keeps a busy machine from changing an answer. With the 20 ms of docker-compose.yaml, any request to
// PDFTalk could get 503, and its window could end during the failover.
func (p *project) lengthenTimes(t *testing.T) {
	t.Helper()
	config := kit.Read(t, filepath.Join(p.root, "envoy", "envoy.yaml"))
	envoy := kit.TempFile(t, "envoy.yaml", kit.LengthenTimeouts(config, kit.EnvoyTimeout))
	demo := kit.Read(t, filepath.Join(p.root, "envoy", "policies", "mesh.yaml"))
	policies := kit.TempFile(t, "mesh.yaml", strings.Replace(demo, "window: 60s", "window: 1h", 1))
	for _, path := range []string{envoy, policies, filepath.Dir(policies)} {
		kit.Check(t, os.Chmod(path, 0o755)) // The images have users of their own.
	}
	override := kit.TempFile(t, "times.yaml", fmt.Sprintf(`services:
  envoy: {volumes: ["%s:/etc/envoy/envoy.yaml:ro"]}
  ratelimit: {volumes: &policies ["%s:/etc/ratelimit:ro"], environment: {RATELIMIT_BUDGET: %v}}
  console: {volumes: *policies}
`, envoy, filepath.Dir(policies), redisTimeout))
	p.env = append(p.env, "COMPOSE_FILE=docker-compose.yaml:"+override)
}

// `make compose` works with either generation of Compose.
func TestMakeCompose(t *testing.T) {
	for _, c := range []struct{ plugin, want string }{
		{"exit 0", "VERSION=v1 docker compose --env-file deploy/compose/ha.env up --build\n"},
		{"exit 1", "VERSION=v1 docker-compose --env-file deploy/compose/ha.env up --build\n"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "docker"), []byte("#!/bin/sh\n"+c.plugin+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "make", "--no-print-directory", "-n", "compose", "SETUP=ha")
		cmd.Dir = "../../.."
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "VERSION=v1")
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(c.want, string(out)); diff != "" {
			t.Errorf("docker compose version: %s (-want +got):\n%s", c.plugin, diff)
		}
	}
}

// composeCommand is the compose program, of which there are two generations.
func composeCommand(t *testing.T) []string {
	t.Helper()
	if _, err := exec.LookPath("docker-compose"); err == nil {
		return []string{"docker-compose"}
	}
	if err := exec.CommandContext(t.Context(), "docker", "compose", "version").Run(); err == nil {
		return []string{"docker", "compose"}
	}
	t.Fatal("this test needs docker-compose (Debian: apt-get install docker-compose)")
	return nil
}

// standIn makes every image from programs of this machine: nothing is pulled.
func (p *project) standIn(t *testing.T) {
	t.Helper()
	p.env = append(p.env, "TARGET_SUFFIX=-prebuilt", "DOCKER_BUILDKIT=0", "COMPOSE_DOCKER_CLI_BUILD=0")
	p.engine.importImage(t, "envoyproxy/envoy:v1.40.0", kit.EnvoyBinary(t))
	var programs []string
	for _, program := range []string{"redis-server", "redis-cli", "sh", "awk", "cat", "grep", "mv", "rm", "sleep", "sync"} {
		programs = append(programs, lookPath(t, program))
	}
	p.engine.importImage(t, "docker.io/library/redis:8.12-alpine", programs...)
}

func lookPath(t *testing.T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Fatalf("%v (Debian: apt-get install redis-server)", err)
	}
	return path
}

func (p *project) removeAtEnd(t *testing.T) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.output(context.WithoutCancel(t.Context()), "logs", "--no-color"))
		}
		p.options = []string{"--profile", "ha", "--profile", "cluster"}
		if out, err := p.run(context.WithoutCancel(t.Context()), "down", "--volumes", "--timeout", "0"); err != nil {
			t.Errorf("compose down: %v\n%s", err, out)
		}
	})
}

// compose runs one compose command, which must succeed, and returns what it printed.
func (p *project) compose(t *testing.T, args ...string) string {
	t.Helper()
	out, err := p.run(t.Context(), args...)
	if err != nil {
		t.Fatalf("compose %v: %v\n%s", args, err, out)
	}
	return out
}

func (p *project) output(ctx context.Context, args ...string) string {
	out, err := p.run(ctx, args...)
	return fmt.Sprint(out, err)
}

func (p *project) run(ctx context.Context, args ...string) (string, error) {
	args = slices.Concat(p.command[1:], p.options, args)
	cmd := exec.CommandContext(ctx, p.command[0], args...)
	cmd.Dir, cmd.Env = p.root, p.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (p *project) token(t *testing.T, tenant string) string {
	t.Helper()
	out := p.compose(t, "run", "--rm", "-T", "keys", "token", "--dir", "/keys", "--tenant", tenant)
	for line := range strings.Lines(out) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "ey") {
			return line
		}
	}
	t.Fatalf("no token in %q", out)
	return ""
}

type request struct {
	path, token string
	pages       int
}

func (p *project) check(t *testing.T, r request, status int) {
	t.Helper()
	if err := p.wants(t.Context(), r, status); err != nil {
		t.Error(err)
	}
}

// wants sends r and compares the status of its answer.
func (p *project) wants(ctx context.Context, r request, status int) error {
	ctx, cancel := context.WithTimeout(ctx, kit.EnvoyTimeout)
	defer cancel()
	var headers []string
	if r.token != "" {
		headers = append(headers, "authorization: Bearer "+r.token)
	}
	if r.pages != 0 {
		headers = append(headers, fmt.Sprint("x-pages: ", r.pages))
	}
	reply, err := kit.Client{URL: p.url}.Try(ctx, r.path, headers...)
	if err == nil && reply.Status != status {
		return fmt.Errorf("%s: %d %s, want %d", r.path, reply.Status, reply.Body, status)
	}
	return err
}
