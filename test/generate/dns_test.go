//go:build slow

package generate_test

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"go.yaml.in/yaml/v3"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// nameServer gives some names the address 127.0.0.2, and counts all queries.
func nameServer(t *testing.T, names ...string) (address string, queries *atomic.Int64) {
	socket, queries := must(net.ListenPacket("udp", "127.0.0.1:0")), new(atomic.Int64)
	t.Cleanup(func() { socket.Close() })
	go func() {
		packet, seen := make([]byte, 512), map[string]bool{}
		for size, from, err := socket.ReadFrom(packet); err == nil; size, from, err = socket.ReadFrom(packet) {
			var m dnsmessage.Message
			if m.Unpack(packet[:size]) != nil {
				continue
			}
			if key := fmt.Sprint(m.ID, m.Questions); !seen[key] { // On a busy machine, Envoy repeats a query.
				seen[key] = true
				queries.Add(1)
			}
			m.Response, m.RCode, m.Additionals = true, dnsmessage.RCodeNameError, nil
			if q := m.Questions[0]; slices.Contains(names, q.Name.String()) {
				m.RCode, m.Answers = dnsmessage.RCodeSuccess, []dnsmessage.Resource{{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 2}},
				}}
			}
			_, _ = socket.WriteTo(must(m.Pack()), from) // Envoy may have stopped.
		}
	}()
	return socket.LocalAddr().String(), queries
}

// sidecarCluster returns the cluster of the service that a sidecar gets. It is looked up only once.
func sidecarCluster(t *testing.T, service string) map[string]any {
	policies := kit.TempFile(t, "policies.yaml", file("endpoint_id: all, match: {}, "+daily(1)))
	var resource struct {
		Spec struct {
			Patches []struct {
				Patch struct{ Value map[string]any }
			} `yaml:"configPatches"`
		}
	}
	// With --only-clusters, the first resource is the one with the clusters.
	text := kit.Output(t, kit.Binary(t), "generate", "istio", "--policies", policies, "--proxies", "sidecars", "--only-clusters", "--service", service)
	kit.Check(t, yaml.Unmarshal([]byte(text), &resource))
	cluster := resource.Spec.Patches[0].Patch.Value
	cluster["dns_refresh_rate"] = "3600s"
	return cluster
}

func TestDNS_SidecarUsesTheSearchListOnlyIfTheNameMayNeedIt(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]int64{
		"ratelimit.limits.svc.cluster.local": 1,
		"in-hosts.limits.svc.cluster.local":  0,
		"ratelimit.limits.svc":               3,
		"ratelimit.limits.svc.k8s.prod":      4,
	} {
		t.Run(host, func(t *testing.T) {
			t.Parallel()
			server, queries := nameServer(t, "ratelimit.limits.svc.cluster.local.", "ratelimit.limits.svc.k8s.prod.example.com.")
			resolvConf := kit.TempFile(t, "resolv.conf",
				"nameserver "+server+"\nsearch shop.svc.cluster.local svc.cluster.local cluster.local example.com\noptions ndots:5\n")
			hosts := kit.TempFile(t, "hosts", "127.0.0.2 in-hosts.limits.svc.cluster.local\n")
			admin, port := kit.Address(t), kit.Port(kit.Address(t))
			config := fmt.Sprintf("admin: {address: {socket_address: %s}}\n%s", kit.SocketAddress(admin), must(yaml.Marshal(
				map[string]any{"static_resources": map[string]any{"clusters": []any{sidecarCluster(t, host+":"+port)}}})))
			envoy := kit.Start(t, lab.Command{Path: "unshare", Args: []string{
				"--map-root-user", "--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && mount --bind "$1" /etc/hosts && shift && exec "$@"`,
				resolvConf, hosts, kit.EnvoyBinary(t), "--config-yaml", config, "--disable-hot-restart", "--concurrency", "1",
			}})
			kit.AwaitReady(t, envoy, lab.HTTPOK("http://"+admin+"/ready"))
			kit.AwaitPage(t, admin, "/clusters", "::127.0.0.2:"+port)
			if got := queries.Load(); got != want {
				t.Errorf("Envoy has sent %d queries, want %d", got, want)
			}
		})
	}
}

// In this network, no name server answers. Envoy's admin interface is on a Unix socket, which the test can still reach.
func TestDNS_WithTheResolverForVMsEnvoyStartsWhileANameFails(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	named := func(name string) string {
		return staticCluster(name, "{socket_address: {address: "+name+", port_value: 80}}", "type: STRICT_DNS, dns_lookup_family: V4_ONLY,")
	}
	config := fmt.Sprintf("admin: {address: {pipe: {path: %s}}}\nstatic_resources: {clusters: [%s %s]}\n%s",
		socket, named("ratelimit"), named("partner.test"), excerpt.VMResolver.Text(t))
	envoy := kit.Start(t, lab.Command{Path: "unshare", Args: []string{
		"--map-root-user", "--mount", "--net", "sh", "-c",
		`ip link set lo up && mount --bind "$0" /etc/resolv.conf && mount --bind "$1" /etc/hosts && shift && exec "$@"`,
		kit.TempFile(t, "resolv.conf", "nameserver 127.0.0.1\n"), kit.TempFile(t, "hosts", "127.0.0.2 ratelimit\n"),
		kit.EnvoyBinary(t), "--config-yaml", config, "--disable-hot-restart", "--concurrency", "1",
	}})
	kit.AwaitReady(t, envoy, func(ctx context.Context) error {
		return exec.CommandContext(ctx, "curl", "-f", "--unix-socket", socket, "http://envoy/ready").Run()
	})
	wantText(t, "/clusters", kit.Output(t, "curl", "-s", "--unix-socket", socket, "http://envoy/clusters"), "ratelimit::127.0.0.2:80")
}
