package kit

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// EnvoyBinary returns the path of Envoy, which is fetched on first use.
func EnvoyBinary(t testing.TB) string {
	t.Helper()
	path, err := labtest.EnvoyProgram(t.Context())
	Check(t, err)
	return path
}

// EnvoyVersion returns that of EnvoyBinary, like 1.40.
func EnvoyVersion(t testing.TB) string {
	t.Helper()
	return regexp.MustCompile(`/(1\.\d+)\.`).FindStringSubmatch(Output(t, EnvoyBinary(t), "--version"))[1]
}

// Envoy runs the text of a configuration whose admin port is at admin, and waits until Envoy is ready.
func Envoy(t testing.TB, admin, config string) *lab.Process {
	t.Helper()
	return labtest.NewEnvoy(t, labtest.EnvoyConfig{Config: TempFile(t, "envoy.yaml", config), Admin: admin})
}

// LengthenTimeouts returns the text of a configuration with d in place of every timeout below a second. In envoy.yaml,
// these are the timeouts of a call to the service, of a connection to it, and of a health check. With them, Envoy gives
// up on a busy machine, and the answer is its own. Pass EnvoyTimeout, unless the test waits for one of them to pass.
// The timeout of a keepalive becomes a minute.
func LengthenTimeouts(config string, d time.Duration) string {
	const keepalive = "connection_keepalive: {interval: 10s, timeout: "
	config = strings.ReplaceAll(config, keepalive+"2s", keepalive+"60s")
	return shortTimeout.ReplaceAllString(config, fmt.Sprintf("${1}%gs", d.Seconds()))
}

// shortTimeout matches a timeout below a second, which may have a YAML anchor.
var shortTimeout = regexp.MustCompile(`(timeout: (?:&\w+ )?)0\.\d+s`)

// SocketAddress returns host:port as the value of a socket_address, in the form that envoy.Render writes.
func SocketAddress(addr string) string {
	host, port, _ := strings.Cut(addr, ":")
	return fmt.Sprintf("{address: %q, port_value: %s}", host, port)
}

// Bootstrap returns a configuration without rate limits. It listens at edge, and sends every request to the backend.
func Bootstrap(admin, edge, backend string) string {
	return fmt.Sprintf(bootstrap, SocketAddress(admin), SocketAddress(edge), SocketAddress(backend))
}

const bootstrap = `admin: {address: {socket_address: %s}}
static_resources:
  listeners:
  - name: edge
    address: {socket_address: %s}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          route_config:
            virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend}}]}]
          http_filters:
          - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
  clusters:
  - name: backend
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: %s}}}]}]
`

// Generate returns the text of a configuration with the filters that a ratelimit binary generates for a policy file.
// They wait up to EnvoyTimeout for the service at grpc, and have the form for the version of EnvoyBinary. A static
// bootstrap that this checkout generates must pass Lint. The caller lints files that only work together.
func Generate(t testing.TB, binary, policyFile, grpc, config string, flags ...string) string {
	t.Helper()
	generated := Output(t, binary, append([]string{
		"generate", "envoy", "--policies", policyFile, "--service", grpc, "--timeout", EnvoyTimeout.String(),
		"--into", TempFile(t, "base.yaml", config), "--envoy-version", EnvoyVersion(t),
	}, flags...)...)
	isWhole := strings.Contains(config, "static_resources") && !strings.Contains(config, "dynamic_resources")
	if isWhole && binary == Binary(t) {
		Lint(t, policyFile, generated)
	}
	return generated
}

// checksOfOwnFilters are those of lint that concern the user's own filters and descriptors, which generate cannot mend.
var checksOfOwnFilters = []string{"metadata", "position", "dropped", "quota-dropped", "no-policy"}

// Lint fails the test if `ratelimit lint` fails the texts of one Envoy's files, which have just been generated for a
// policy file, for more than a mistake in that input. It runs the binary, because the other modules that use the kit
// would otherwise need all of Envoy's API.
func Lint(t testing.TB, policyFile string, generated ...string) {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(Binary(t), "lint", "--json", "--despite-mistakes", "--policies", policyFile)
	for _, text := range generated {
		cmd.Args = append(cmd.Args, TempFile(t, "generated.yaml", text))
	}
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	var found struct {
		Results []struct{ Check, Status, Reason string }
	}
	if json.Unmarshal(out, &found) != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	for _, r := range found.Results {
		if r.Status == "fail" && !slices.Contains(checksOfOwnFilters, r.Check) {
			t.Errorf("lint fails fresh output of generate: %s: %s", r.Check, r.Reason)
		}
	}
}

// MergeListeners returns JSON with the listeners of several bootstraps, and with everything else of the last one.
// Envoy reads JSON much faster than YAML.
func MergeListeners(t testing.TB, bootstraps []string) string {
	t.Helper()
	var (
		listeners []any
		merged    map[string]any
	)
	for _, text := range bootstraps {
		Check(t, yaml.Unmarshal([]byte(text), &merged))
		resources := merged["static_resources"].(map[string]any)
		listeners = append(listeners, resources["listeners"].([]any)...)
		resources["listeners"] = listeners
	}
	text, err := json.Marshal(merged)
	Check(t, err)
	return string(text)
}

// AwaitEnds waits until the service has answered the calls at the end of the requests whose replies have arrived. The
// Envoy must have one worker, and generated filters. The listener is the host:port of any that it has.
func AwaitEnds(t testing.TB, admin, listener string) {
	t.Helper()
	// The worker has made those calls before it closes a later connection.
	conn, err := net.Dial("tcp", listener)
	Check(t, err)
	defer conn.Close()
	Check(t, conn.(*net.TCPConn).CloseWrite())
	_, _ = io.Copy(io.Discard, conn)
	labtest.Eventually(t, "the ends of requests", func() bool {
		return Stat(t, admin, `cluster\.ratelimit_generated\.upstream_rq_(pending_)?active`) == 0
	})
}

// Issuer returns an issuer of JWTs. Its public keys, for Envoy, are in the file standin.KeySetFile in dir.
func Issuer(t testing.TB, dir string) *standin.Issuer {
	t.Helper()
	issuer, err := standin.OpenIssuer(dir)
	Check(t, err)
	return issuer
}

// Stat adds up the counters and gauges of an Envoy whose whole names match a regular expression.
func Stat(t testing.TB, admin, name string) (sum int) {
	t.Helper()
	for line := range strings.Lines(Page(t, admin, "/stats?filter="+url.QueryEscape("^"+name+"$"))) {
		_, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
		value, err := strconv.Atoi(text)
		if err != nil {
			t.Fatalf("Envoy says %q, want a name and a number", line)
		}
		sum += value
	}
	return sum
}
