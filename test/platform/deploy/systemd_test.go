//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// systemdUnit returns the unit with the program of this checkout. The link keeps a space in its path out of ExecStart.
func systemdUnit(t *testing.T) string {
	link := filepath.Join(t.TempDir(), "ratelimit")
	kit.Check(t, os.Symlink(kit.Binary(t), link))
	return strings.ReplaceAll(kit.Read(t, "../../../deploy/systemd/ratelimit.service"), "/usr/local/bin/ratelimit", link)
}

func TestSystemdUnit_IsValid(t *testing.T) {
	t.Parallel()
	file := kit.TempFile(t, "ratelimit.service", systemdUnit(t))
	out, err := exec.CommandContext(t.Context(), "systemd-analyze", "verify", file).CombinedOutput()
	if err != nil || strings.Contains(string(out), "ratelimit.service") { // An unknown setting is only a warning.
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestSystemdUnit_RunsTheReplicasOfItsPage(t *testing.T) {
	t.Parallel()
	// `make test-manual` has the optional section too.
	optional := regexp.MustCompile(`(?s)## Passwords and certificates.*?\n## `)
	text := systemdUnit(t) + optional.ReplaceAllString(kit.Read(t, "../../../docs/install/vm.md"), "")
	etc, redis, admins, console := t.TempDir(), kit.Redis(t), kit.Addresses(t, 2), kit.Address(t)
	policies := kit.Read(t, "../../../docs/quick-start/policy.yaml")
	kit.Check(t, os.CopyFS(etc, fstest.MapFS{"policies/shop.yaml": {Data: []byte(policies)}}))
	// words returns those of the lines that match, with the paths and addresses of the test.
	words := func(line string, oldNew ...string) (all []string) {
		local := strings.NewReplacer(append(oldNew, "/etc/ratelimit", etc, "10.0.0.9:6379", redis.Addr())...)
		for _, m := range regexp.MustCompile("(?m)^"+line).FindAllStringSubmatch(text, -1) {
			all = append(all, strings.Fields(local.Replace(m[1]))...)
		}
		return all
	}
	start := func(c lab.Command, address, path, want string) *lab.Process {
		p := kit.Start(t, c)
		kit.AwaitReady(t, p, func(ctx context.Context) error {
			page, err := exec.CommandContext(ctx, "curl", "-fs", address+path).Output()
			if err == nil && !strings.Contains(string(page), want) {
				return fmt.Errorf("%s lacks %q:\n%s", path, want, page)
			}
			return err
		})
		return p
	}

	var (
		serve   lab.Command
		replica *lab.Process
	)
	for _, admin := range admins {
		line := words("ExecStart=(.+)", "/var/cache/ratelimit", t.TempDir())
		env := words(`(?:Environment=)?([A-Z_]+=\S+)$`, "10.0.0.1:8081", kit.Address(t), "10.0.0.1:9090", admin)
		serve = lab.Command{Path: line[0], Args: line[1:], Env: append(env, "RATELIMIT_DRAIN_DELAY=0s")}
		replica = start(serve, admin, "/metrics", "\nratelimit_store_connections_ready 2\n")
	}
	args := words(" +ratelimit (console .+)", "10.0.0.1:9090", admins[0], "10.0.0.2:9090", admins[1])
	start(lab.Command{Path: kit.Binary(t), Args: append(args, "--listen", console), Env: serve.Env}, console, "/", "2 replicas")

	kit.Check(t, replica.Stop())
	kit.Write(t, etc+"/policies/shop.yaml", policies+"polices: []\n")
	start(serve, admins[1], "/policies", `"ocr"`)
}
