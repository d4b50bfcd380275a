//go:build controlplane

package gateway_test

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// peer is the absolute path of envoyproxy/ratelimit, to be tested instead of the service of this checkout. It shows that
// these tests expect what it does, but where they say that ours is better.
var peer = os.Getenv("PEER")

// inside is set in the environment of the process that runs a test, to the name of that test.
const inside = "GATEWAY_TEST_INSIDE"

// isInside tells whether this process is the one that runs the test. The first process starts one for each test.
func isInside(t *testing.T) bool {
	t.Helper()
	if os.Getenv(inside) == "" {
		t.Parallel()
		runInside(t)
	}
	return os.Getenv(inside) == t.Name()
}

// runInside runs this test program in namespaces of its own. Envoy Gateway, Envoy and the service expect each other at
// fixed ports, names and paths, which are nobody else's there, and all processes end with the program.
func runInside(t *testing.T) {
	t.Helper()
	// There is no network inside, so what has to be fetched is fetched now.
	controllerProgram(t)
	kit.EnvoyBinary(t)
	serviceProgram(t)
	cmd := exec.CommandContext(t.Context(), "unshare", append([]string{
		"--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
		"./private.sh", t.TempDir(),
	}, os.Args...)...)
	cmd.Env = append(os.Environ(), inside+"="+t.Name())
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatalf("the tests inside: %v", err)
	}
}

func controllerProgram(t *testing.T) string {
	t.Helper()
	path := filepath.Join(kit.Root(t), ".cache", "bin", "envoy-gateway")
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: `make gateway` builds it, and runs this test", err)
	}
	return path
}

func serviceProgram(t *testing.T) string {
	t.Helper()
	if peer != "" {
		return peer
	}
	return kit.Binary(t)
}

// environment is what Envoy Gateway 1.9.1 sets in the Deployment of its rate limit service, but for REDIS_URL.
const environment = `
	RUNTIME_ROOT=/data RUNTIME_SUBDIRECTORY=ratelimit RUNTIME_IGNOREDOTFILES=true RUNTIME_WATCH_ROOT=false
	LOG_LEVEL=info USE_STATSD=false CONFIG_TYPE=GRPC_XDS_SOTW CONFIG_GRPC_XDS_SERVER_URL=envoy-gateway:18001
	CONFIG_GRPC_XDS_NODE_ID=envoy-ratelimit GRPC_SERVER_USE_TLS=true GRPC_SERVER_TLS_CERT=/certs/tls.crt
	GRPC_SERVER_TLS_KEY=/certs/tls.key GRPC_SERVER_TLS_CA_CERT=/certs/ca.crt CONFIG_GRPC_XDS_SERVER_USE_TLS=true
	CONFIG_GRPC_XDS_CLIENT_TLS_CERT=/certs/tls.crt CONFIG_GRPC_XDS_CLIENT_TLS_KEY=/certs/tls.key
	CONFIG_GRPC_XDS_SERVER_TLS_CACERT=/certs/ca.crt FORCE_START_WITHOUT_INITIAL_CONFIG=true REDIS_SOCKET_TYPE=tcp
	USE_PROMETHEUS=true PROMETHEUS_ADDR=:19001 PROMETHEUS_MAPPER_YAML=/etc/statsd-exporter/conf.yaml`

// names are those under which Envoy finds the service, and the service finds Envoy Gateway.
const names = "\n127.0.0.1 envoy-gateway envoy-ratelimit.envoy-gateway-system.svc.cluster.local\n"

// limit is a rule of a BackendTrafficPolicy, and its routes. The path of a route is its name.
type limit struct {
	Rule   string
	Routes []string
}

// envoyTimeout is how long Envoy waits for the service before it lets the request pass, and budget how long the service
// waits for Redis. Both are 20 ms by default, and on a busy machine limits would seem not to hold.
const (
	envoyTimeout = 20 * time.Second
	budget       = "10s"
)

// gateway is a running Envoy Gateway with its Envoy, the service, Redis and a backend.
type gateway struct {
	t          *testing.T // at whose end the processes end
	dir        string
	redis      *labtest.Server
	service    *lab.Process
	controller *lab.Process
	flags      string   // the runtime flags of Envoy Gateway that are enabled
	admins     []string // the files with the addresses of the Envoys' admin ports
}

// prepare starts the backend and Redis, and writes what all tests have in common.
func prepare(t *testing.T) *gateway {
	t.Helper()
	labtest.AvoidMidnight(t, time.UTC)
	g := &gateway{t: t, dir: t.TempDir(), redis: kit.Redis(t)}
	startBackend(t)
	kit.Write(t, "/etc/hosts", kit.Read(t, "/etc/hosts")+names)
	kit.Write(t, "/etc/statsd-exporter/conf.yaml", kit.Read(t, "testdata/statsd.yaml"))
	kit.Write(t, g.dir+"/resources/gateway.yaml", kit.Read(t, "testdata/gateway.yaml"))
	return g
}

// start starts everything, and returns when the limits hold. One of them must be that the route "blocked" is closed.
func start(t *testing.T, limits []limit) *gateway {
	t.Helper()
	g := prepare(t)
	for _, l := range limits {
		g.apply(t, l)
	}
	// The service comes first: Envoy Gateway serves its own health at the service's port if it is free.
	g.startService(t)
	g.startController(t)
	g.startEnvoys(t, 1)
	await(t, "the limits to hold", func() error {
		if got := (request{path: "/blocked"}).send(t); got.status != http.StatusTooManyRequests {
			return fmt.Errorf("a closed route answers %d", got.status)
		}
		return nil
	})
	return g
}

func startBackend(t *testing.T) {
	t.Helper()
	backend := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kit.NoteArrival(w)
		size, _ := io.Copy(io.Discard, r.Body)
		w.Header().Set("x-size", fmt.Sprint(size))
		w.Header().Set("x-usage", r.Header.Get("x-usage"))
		if r.Header.Get("x-hold") != "" { // The response stays open until the client leaves.
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
		fmt.Fprint(w, r.Header.Get("x-usage"))
	}))
	var err error
	if backend.Listener, err = net.Listen("tcp", "127.0.0.1:3000"); err != nil {
		t.Fatal(err)
	}
	backend.Start()
	t.Cleanup(backend.Close)
}

func (g *gateway) startService(t *testing.T) {
	t.Helper()
	kit.Output(t, controllerProgram(t), "certgen", "--local", "--config-home", g.dir+"/config")
	// Envoy looks for its certificate at the same place. Both are of the same authority, for the same names.
	if err := os.Symlink(g.dir+"/config/certs/envoy-rate-limit", "/certs"); err != nil {
		t.Fatal(err)
	}
	g.service = kit.Start(g.t, lab.Command{Name: "the service", Path: "env", Args: slices.Concat(
		[]string{"-i", "REDIS_URL=" + g.redisURL(), "RATELIMIT_BUDGET=" + budget}, strings.Fields(environment),
		[]string{serviceProgram(t)},
	)})
	kit.AwaitReady(t, g.service, lab.HTTPOK("http://127.0.0.1:8080/healthcheck"))
}

// redisURL is host:port as Envoy Gateway accepts it, which takes localhost for a scheme and 127.0.0.1 for a mistake.
func (g *gateway) redisURL() string {
	return strings.Replace(g.redis.Addr(), "127.0.0.1", "localhost", 1)
}

// configure writes the configuration of Envoy Gateway.
func (g *gateway) configure(t *testing.T) {
	t.Helper()
	_, settings, _ := strings.Cut(kit.Read(t, "../../../deploy/envoy-gateway/values.yaml"), "\n  envoyGateway:")
	config := strings.NewReplacer(
		"\n    ", "\n", "redis.redis.svc.cluster.local:6379", g.redisURL(), "250ms", envoyTimeout.String(),
		"{enableEnvoyPatchPolicy: true", "{enableEnvoyPatchPolicy: true, enableBackend: true, enableLua: true",
	).Replace(settings)
	config = strings.ReplaceAll(kit.Read(t, "testdata/envoy-gateway.yaml"), "$DIR", g.dir) + config
	kit.Write(t, g.dir+"/envoy-gateway.yaml", config+"runtimeFlags: {enabled: ["+g.flags+"]}\n")
}

// startController starts Envoy Gateway.
func (g *gateway) startController(t *testing.T) {
	t.Helper()
	g.configure(t)
	// In place of Envoy it starts a program that keeps the arguments, so that Envoy outlives a restart as it does in
	// Kubernetes.
	shim := g.dir + "/data/envoy-versions/0.0.0/bin/envoy"
	kit.Write(t, shim, "#!/bin/sh\nprintf '%s\\0' \"$@\" >$0.$$ && mv $0.$$ $0.$$.args && exec sleep infinity\n")
	if err := os.Chmod(shim, 0o700); err != nil {
		t.Fatal(err)
	}
	g.controller = kit.Start(g.t, lab.Command{
		Name: "Envoy Gateway", Path: controllerProgram(t),
		Args: []string{"server", "--config-path", g.dir + "/envoy-gateway.yaml"},
	})
}

// startEnvoys starts so many Envoys as Envoy Gateway would.
func (g *gateway) startEnvoys(t *testing.T, count int) {
	t.Helper()
	var files []string
	await(t, "Envoy Gateway to start its Envoys", func() error {
		if files, _ = filepath.Glob(g.dir + "/data/envoy-versions/0.0.0/bin/*.args"); len(files) != count {
			return fmt.Errorf("it has started %d of %d", len(files), count)
		}
		return nil
	})
	for _, file := range files {
		args := strings.Split(strings.TrimSuffix(kit.Read(t, file), "\x00"), "\x00")
		args[slices.Index(args, "--drain-time-s")+1] = "10"
		g.admins = append(g.admins, args[slices.Index(args, "--admin-address-path")+1])
		kit.Start(g.t, lab.Command{Name: "Envoy", Path: kit.EnvoyBinary(t), Args: args})
	}
}

// dumps saves the config dump of each Envoy, and returns the files.
func (g *gateway) dumps(t *testing.T) (files []string) {
	t.Helper()
	for i, admin := range g.admins {
		files = append(files, fmt.Sprintf("%s/dump-%d.json", g.dir, i))
		kit.Write(t, files[i], get(t, "http://"+strings.TrimSpace(kit.Read(t, admin))+"/config_dump"))
	}
	return files
}

// await polls until check returns nil. Configuration takes its time: envoyproxy/ratelimit looks for a lost Envoy Gateway
// every 10 s, and on a busy machine Envoy Gateway needs half a minute to read its files.
func await(t *testing.T, what string, check func() error) {
	t.Helper()
	kit.Await(t, 3*time.Minute, what, func(context.Context) error { return check() })
}

//go:embed testdata/limit.yaml
var limitText string

var limitTemplate = template.Must(template.New("limit").Parse(limitText))

// apply creates or changes a limit, as `kubectl apply` would.
func (g *gateway) apply(t *testing.T, l limit) {
	t.Helper()
	var b bytes.Buffer
	if err := limitTemplate.Execute(&b, l); err != nil {
		t.Fatal(err)
	}
	kit.Write(t, g.dir+"/resources/"+l.Routes[0]+".yaml", b.String())
}

// request is what a client sends. The default is a GET from 127.0.0.1.
type request struct {
	method, path string
	from         string // the client's address
	user         string // the header x-user
	cost         int    // of the response
}

// answer is what the client gets.
type answer struct {
	status           int
	limit, remaining string // the headers x-ratelimit-limit and x-ratelimit-remaining
	took             time.Duration
}

func (r request) send(t *testing.T) answer {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(r.from)}}
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(t.Context(), r.method, "http://127.0.0.1:8888"+r.path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if r.user != "" {
		req.Header.Set("x-user", r.user)
	}
	req.Header.Set("x-usage", fmt.Sprint(r.cost))
	begin := time.Now()
	resp, err := client.Do(req)
	if err != nil {
		return answer{} // Envoy is not there yet
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return answer{
		status: resp.StatusCode, limit: resp.Header.Get("x-ratelimit-limit"),
		remaining: resp.Header.Get("x-ratelimit-remaining"), took: time.Since(begin),
	}
}

func metrics(t *testing.T) string { return get(t, "http://127.0.0.1:19001/metrics") }

func get(t *testing.T, url string) string {
	t.Helper()
	return kit.Client{}.Send(t, url).Body
}
