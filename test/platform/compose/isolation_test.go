//go:build wide

package compose_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// inside is set in the environment of the process that has its own namespaces.
const inside = "COMPOSE_TEST_INSIDE"

func TestMain(m *testing.M) {
	if os.Geteuid() != 0 || os.Getenv(inside) != "" {
		os.Exit(m.Run())
	}
	if err := runInside(); err != nil {
		fmt.Fprintln(os.Stderr, "compose:", err)
		os.Exit(1)
	}
}

// runInside runs this test program in new namespaces. On the machine's own network, a second dockerd deletes the bridge
// of the first. It would also read that engine's settings, and share its containerd.
func runInside() error {
	if err := buildPrograms(); err != nil { // Modules cannot be downloaded inside.
		return err
	}
	const script = `set -e
ip link set lo up
for dir in /etc/docker /run/docker /run/containerd; do [ ! -d $dir ] || mount -t tmpfs tmpfs $dir; done
exec "$@"`
	cmd := exec.Command("unshare", slices.Concat([]string{"--net", "--mount", "sh", "-c", script, "sh"}, os.Args)...)
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// buildPrograms builds what the prebuilt targets of the Dockerfile copy.
func buildPrograms() error {
	root, err := labtest.Root()
	if err != nil {
		return err
	}
	for program, source := range map[string]string{"ratelimit": "./cmd/ratelimit", "trial": "./tools/trial"} {
		// These are the flags of `make build`, so the two share their compiled dependencies.
		build := exec.Command("go", "build", "-trimpath", "-o", filepath.Join(root, ".cache", "bin", program))
		build.Dir = filepath.Join(root, source)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s: %w\n%s", source, err, out)
		}
	}
	return nil
}

// mustBeIsolated ends the test if an engine could change the network of the machine.
func mustBeIsolated(t *testing.T) {
	t.Helper()
	interfaces, err := net.Interfaces()
	kit.Check(t, err)
	for _, i := range interfaces {
		if i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0 {
			t.Fatalf("the test sees the interface %s, so it has no network namespace of its own", i.Name)
		}
	}
}
