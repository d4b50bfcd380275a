//go:build wide

package guides_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

// sshConfig exists only under machines.sh.
const sshConfig = "/run/machines/ssh/config"

var (
	machines = []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
	admins   = []string{"10.0.0.1:9090", "10.0.0.2:9090"}
	edge     = kit.Client{URL: "http://127.0.0.1:10000"}
)

// deployment has a root shell on each machine. All three run Redis, and the first two the service. The first also has
// Envoy and the console, and the operator works there.
type deployment struct {
	t        *testing.T
	shells   []*shell
	operator *shell
	// customers counts those that wantLimits has made up.
	customers int
}

// newDeployment logs in, and gives each machine the files with which a reader begins.
func newDeployment(t *testing.T, policies map[string]string) *deployment {
	if _, err := os.Stat(sshConfig); err != nil {
		t.Fatalf("run this test with `make test-manual`: %v", err)
	}
	dir := t.TempDir()
	listener, err := net.Listen("tcp", playground.Backend.Usual())
	kit.Check(t, err)
	backend := playground.NewBackend(kit.Issuer(t, dir))
	go func() { _ = backend.Serve(listener) }() // It returns when the server is closed.
	t.Cleanup(func() { backend.Close() })

	kit.Write(t, dir+"/envoy.yaml", "admin: {address: {socket_address: "+kit.SocketAddress(playground.EnvoyAdmin.Usual())+"}}\n"+
		regexp.MustCompile(`( +)use_remote_address: true\n`).ReplaceAllString(
			strings.Replace(envoyWithBlocks(t), "port_value: 8080", "port_value: 7001", 1), "${0}${1}xff_num_trusted_hops: 1\n"))
	kit.Check(t, os.Mkdir(dir+"/policies", 0o755))
	for name, text := range policies {
		kit.Write(t, dir+"/policies/"+name, text)
	}
	kit.Check(t, os.Symlink(kit.Binary(t), dir+"/ratelimit"))
	kit.Check(t, os.Symlink(kit.EnvoyBinary(t), dir+"/envoy"))
	kit.Check(t, os.Mkdir(dir+"/deploy", 0o755))
	kit.Output(t, "cp", "-r", root+"deploy/redis", root+"deploy/systemd", dir+"/deploy")
	d := &deployment{t: t}
	for _, machine := range machines {
		kit.Output(t, "rsync", "-rL", "-e", "ssh -F "+sshConfig, dir+"/", root+"deploy/systemd/ratelimit.service", machine+":")
		d.shells = append(d.shells, newShell(t, exec.CommandContext(t.Context(), "ssh", "-F", sshConfig, machine, "bash 2>&1")))
	}
	d.operator = d.shells[0]
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(kit.Output(t, "ssh", "-F", sshConfig, machines[0], "journalctl -n 10 -u ratelimit"))
		}
	})
	return d
}

// paste runs commands, of which the last must succeed, and returns their output.
func (s *shell) paste(commands string) string {
	s.t.Helper()
	out, hasSucceeded := strings.CutSuffix(s.run(commands+"\necho status $?"), "status 0\n")
	if !hasSucceeded {
		s.t.Fatalf("%s\n%s", commands, out)
	}
	return out
}

// pasteQuietly is for commands that print only errors.
func (s *shell) pasteQuietly(commands string) {
	s.t.Helper()
	if out := s.paste(commands); out != "" {
		s.t.Fatalf("%s\n%s", commands, out)
	}
}

// await repeats commands until their output matches a regular expression.
func (s *shell) await(commands, pattern string) {
	s.t.Helper()
	kit.Await(s.t, 2*labtest.Timeout, pattern, func(context.Context) error {
		if out := s.run(commands); !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("%s\n%s", commands, out)
		}
		return nil
	})
}

// appendTo adds lines to a file.
func (s *shell) appendTo(path, text string) {
	s.pasteQuietly("cat >>" + path + " <<'END'\n" + text + "END")
}

// redisCLI returns a command that logs in as the operator.
func redisCLI(machine string, port int) string {
	return fmt.Sprintf("REDISCLI_AUTH=$(cat operator.pw) redis-cli --user operator -h %s -p %d ", machine, port)
}

// awaitRedis waits until the master has two replicas, and each Sentinel can use all other servers. It returns the master.
func (d *deployment) awaitRedis() (master string) {
	for _, machine := range machines {
		cli := redisCLI(machine, 26379)
		d.operator.await(cli+"SENTINEL REPLICAS mymaster | grep -A1 -xE 'flags|master-link-status' | grep -cxE 'slave|ok'", "^4\n")
		d.operator.await(cli+"SENTINEL SENTINELS mymaster | grep -cx sentinel", "^2\n")
	}
	master = strings.Fields(d.operator.paste(redisCLI(machines[0], 26379) + "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"))[0]
	d.operator.await(redisCLI(master, 6379)+"INFO replication", "min_slaves_good_slaves:2")
	return master
}

// awaitReplicas waits until both replicas use Redis, and Envoy uses both.
func (d *deployment) awaitReplicas() {
	for _, admin := range admins {
		d.operator.await("curl -s "+admin+"/metrics", "\nratelimit_store_connections_ready 2\n")
	}
	d.operator.await("curl -s localhost:9901/clusters | grep -c '^ratelimit.generated::.*::health_flags::healthy$'", "^2\n")
}

// wantLimits checks what clients get from a policy that fails closed, before and after a restart of a replica.
func (d *deployment) wantLimits(after string, more ...func()) {
	d.t.Helper()
	d.t.Log(time.Now().Format(time.TimeOnly), "after", after)
	for _, restart := range []string{"true", "systemctl restart ratelimit"} {
		d.shells[1].pasteQuietly(restart)
		d.awaitReplicas()
		d.customers++
		edge.Want(d.t, "200 3, 200 2, 200 1, 200 0, 429", "/ocr", fmt.Sprint("x-customer: ", d.customers))
		edge.Want(d.t, "429, 429", "/ocr", "x-customer: 1")
		for _, check := range more {
			check()
		}
	}
	d.operator.await("curl -s localhost:9091/lookup -d domain=shop -d client=customer=1", "<h1>customer=1 is denied by ocr")
	if d.t.Failed() {
		d.t.FailNow()
	}
}
