//go:build controlplane

package istio_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

const (
	istiod = "../../../.cache/bin/pilot-discovery"
	// These variables have the paths of the binaries, and are set only inside the namespaces.
	serviceVariable, envoyVariable, oldestVariable = "ISTIO_TEST_SERVICE", "ISTIO_TEST_ENVOY", "ISTIO_TEST_OLDEST_ENVOY"
)

// TestMain is also the application in the pod shop, which answers with the path and the headers that it got. It
// reports the usage, and has the status, that the request names. And it is the ztunnel of a pod.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "ztunnel" {
		log.Fatal(http.ListenAndServeTLS(":"+hbonePort, os.Args[2], os.Args[2], http.HandlerFunc(endTunnel)))
	}
	if len(os.Args) == 2 && os.Args[1] == "application" {
		log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			kit.NoteArrival(w)
			w.Header()["X-Used"] = r.Header["X-Used"]
			if r.Header.Get("Upgrade") != "" {
				w.Header()["Connection"], w.Header()["Upgrade"] = r.Header["Connection"], r.Header["Upgrade"]
				w.WriteHeader(http.StatusSwitchingProtocols)
				return
			}
			if status, err := strconv.Atoi(r.Header.Get("x-status")); err == nil {
				w.WriteHeader(status)
			}
			fmt.Fprintln(w, r.RequestURI)
			_ = r.Header.Write(w)
			if r.URL.Query().Has("hold") {
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			}
		})))
	}
	os.Exit(m.Run())
}

// runInside runs this test binary in the namespaces of network.sh.
func runInside(t *testing.T) {
	t.Helper()
	if _, err := os.Stat(istiod); err != nil {
		t.Fatalf("%v: `make istio` builds it, and runs this test", err)
	}
	service, envoy := kit.Binary(t), kit.EnvoyBinary(t)
	oldest := strings.TrimSpace(kit.Output(t, "env", "ENVOY=", "../../../scripts/envoy.sh", "1.36.4"))
	cmd := exec.CommandContext(t.Context(), "./network.sh", os.Args...)
	cmd.Env = append(os.Environ(), serviceVariable+"="+service, envoyVariable+"="+envoy, oldestVariable+"="+oldest)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	kit.Check(t, cmd.Run())
}

// pod is a network namespace of network.sh.
type pod struct{ name, ip, namespace, account, label string }

var (
	gateway = pod{
		"gateway", "192.0.2.10", "istio-system", "istio-ingressgateway-service-account", "istio: ingressgateway",
	}
	shop     = pod{"shop", "192.0.2.20", "shop", "default", "app: shop"}
	replicas = []pod{
		{"ratelimit-1", "192.0.2.31", "ratelimit", "default", "app: ratelimit"},
		{"ratelimit-2", "192.0.2.32", "ratelimit", "default", "app: ratelimit"},
	}
)

// enter returns the arguments of nsenter that run a command in the pod.
func (p pod) enter(command ...string) []string {
	return append([]string{"--net=/run/netns/" + p.name}, command...)
}

// admin returns a page of the admin port of the pod's Envoy.
func (p pod) admin(t *testing.T, path string) string {
	t.Helper()
	return kit.Page(t, p.ip+":15000", path)
}

// calls returns how often the pod's Envoy has called the service, without health checks.
func (p pod) calls(t *testing.T) string {
	t.Helper()
	_, count, found := strings.Cut(p.admin(t, "/stats?filter=^cluster.ratelimit_generated.upstream_rq_total$"), ": ")
	if !found {
		t.Fatalf("%s has no cluster of the service", p.name)
	}
	return strings.TrimSpace(count)
}

// awaitIdle waits until the pod's Envoy has ended all requests, and the service has answered the calls at their ends.
func (p pod) awaitIdle(t *testing.T) {
	t.Helper()
	isBusy := regexp.MustCompile(`(?m)^(http\.(in|out)bound.*downstream|cluster\.ratelimit_generated\.upstream)_rq_active: [^0]`)
	labtest.Eventually(t, p.name+" to be idle", func() bool { return !isBusy.MatchString(p.admin(t, "/stats?filter=rq_active")) })
}

// setup is what differs between scenarios.
type setup struct {
	policies        string // the text
	flags           string // of generate istio
	applied         string // resources that take the place of the generated ones at first
	others          string // further resources
	routes          string // further routes of the gateway, each with a final comma
	mode            string // of the mesh's PeerAuthentication
	normalization   string // of the mesh's paths
	isOldest        bool   // The proxies are those of Istio 1.28.
	isAmbient       bool   // The mesh has ambient mode, so sidecars accept tunnels.
	hasWaypoints    bool   // They take the place of the gateway and of the application's sidecar.
	serviceSidecars bool
	enforcing       []pod
}

// mesh is a running istiod, a gateway, an application with a sidecar, two replicas of the service, and Redis.
type mesh struct {
	setup

	ca       *tls.Certificate
	issuer   *standin.Issuer
	redis    *lab.Process
	services []*lab.Process
	// policyFile is what the replicas watch, and resourceFile what istiod does.
	policyFile, resourceFile string
}

func start(t *testing.T, s setup) *mesh {
	t.Helper()
	issuer := kit.Issuer(t, t.TempDir())
	m, service := &mesh{setup: s, ca: certificate(t, nil, "", ""), issuer: issuer}, os.Getenv(serviceVariable)
	m.policyFile, m.resourceFile = file(t, s.policies), file(t, "")
	m.apply(t, cmp.Or(s.applied, m.generate(t)))
	m.startIstiod(t)
	m.redis = run(t, lab.Listens("tcp", "192.0.2.1:6379"), lab.Command{
		Path: "redis-server", Args: []string{"--bind", "192.0.2.1", "--protected-mode", "no", "--save", ""},
	})
	for _, p := range replicas {
		m.services = append(m.services, run(t, lab.HTTPOK("http://"+p.ip+":9090/readyz"), lab.Command{
			Name: p.name, Path: "nsenter", Drop: "RATELIMIT_", Args: p.enter(service, "serve", "--policies", m.policyFile,
				"--grpc=:8081", "--admin=:9090", "--redis=redis://192.0.2.1:6379", "--budget=1s", "--drain-delay=0s",
				"--no-bucket-cache"), // Prefetched tokens would blur x-ratelimit-remaining.
		}))
		if s.serviceSidecars {
			m.startSidecar(t, p, "8081")
		}
	}
	run(t, lab.Listens("tcp", shop.ip+":8080"), lab.Command{Path: "nsenter", Args: shop.enter(os.Args[0], "application")})
	if s.hasWaypoints {
		m.startWaypoints(t)
	} else {
		m.startSidecar(t, shop, "8080")
		m.startProxy(t, gateway, "router")
	}
	m.awaitHealthy(t, 2)
	t.Run("Lint", func(t *testing.T) {
		args := []string{"lint", "--strict", "--policies", m.policyFile}
		kit.Output(t, service, append(args, file(t, m.generate(t)))...)
		for _, p := range s.enforcing {
			args = append(args, file(t, p.admin(t, "/config_dump")))
		}
		if s.enforcing != nil {
			kit.Output(t, service, args...)
		}
	})
	return m
}

// generate returns the resources for the policies. The timeout is long because the machine may be busy.
func (m *mesh) generate(t *testing.T) string {
	t.Helper()
	return kit.Output(t, os.Getenv(serviceVariable),
		append([]string{"generate", "istio", "--timeout", "3s", "--istio-version", "1.30", "--policies", m.policyFile}, strings.Fields(m.flags)...)...)
}

// apply gives istiod these resources in place of those of the last call, beside the others of the mesh.
func (m *mesh) apply(t *testing.T, resources string) {
	t.Helper()
	own, targets := []string{fill(t, "testdata/security.yaml"), m.others}, ""
	if m.isAmbient {
		own = append(own, fill(t, "testdata/upstream-envoy.yaml"))
	}
	if m.hasWaypoints {
		targets = allWaypoints
	} else {
		own = append(own, fill(t, "testdata/mesh.yaml", "$ROUTES", m.routes))
	}
	filled := strings.NewReplacer("$MODE", m.mode, "$ISSUER", standin.IssuerName, "$JWKS", string(m.issuer.KeySet),
		"$TARGETS", targets).Replace(strings.Join(own, "---\n"))
	kit.Check(t, os.Rename(file(t, resources+"---\n"+filled), m.resourceFile))
}

// addPolicy adds one to the file of the replicas, and waits until they have it.
func (m *mesh) addPolicy(t *testing.T, id, fields string) {
	t.Helper()
	m.policies += "  - {endpoint_id: " + id + ", " + fields + "}\n"
	kit.Check(t, os.Rename(file(t, m.policies), m.policyFile))
	for _, p := range replicas {
		kit.AwaitPage(t, p.ip+":9090", "/policies", `"`+id+`"`)
	}
}

func (m *mesh) startIstiod(t *testing.T) {
	t.Helper()
	var objects kubernetes
	if m.hasWaypoints {
		kit.Check(t, yaml.Unmarshal([]byte(fill(t, "testdata/ambient.yaml")), &objects))
	}
	api := httptest.NewServer(objects)
	t.Cleanup(api.Close)
	kubeconfig := file(t, fmt.Sprintf(`apiVersion: v1
kind: Config
current-context: c
clusters: [{name: c, cluster: {server: %q}}]
contexts: [{name: c, context: {cluster: c}}]`, api.URL))
	run(t, lab.HTTPOK("http://127.0.0.1:15014/ready"), lab.Command{
		Path: istiod, Drop: "KUBERNETES_",
		Args: []string{
			"discovery", "--kubeconfig", kubeconfig, "--configDir", filepath.Dir(m.resourceFile),
			// The oldest Envoy does not know the tracing tags that this istiod gives a waypoint.
			"--meshConfig", file(t, "rootNamespace: istio-system\nenablePrometheusMerge: false\nenableTracing: false\n"+
				"pathNormalization: {normalization: "+cmp.Or(m.normalization, "DEFAULT")+"}\n"),
			"--grpcAddr=192.0.2.1:15010", "--httpAddr=127.0.0.1:15014", "--httpsAddr=", "--secureGRPCAddr=",
			"--monitoringAddr=", "--ctrlz_port=0", "--log_output_level=default:warn",
		},
		// METADATA_EXCHANGE and ALPN_FILTER leave out filters that only Istio's build of Envoy has.
		Env: strings.Fields(`CLOUD_PLATFORM=none PILOT_CERT_PROVIDER=none POD_NAMESPACE=istio-system
			VALIDATION_WEBHOOK_CONFIG_NAME= INJECTION_WEBHOOK_CONFIG_NAME= ENABLE_CA_SERVER=false INJECT_ENABLED=false
			ENABLE_LEADER_ELECTION=false KUBE_FEATURE_WatchListClient=false PILOT_FILTER_GATEWAY_CLUSTER_CONFIG=true
			PILOT_ENABLE_METADATA_EXCHANGE=false PILOT_ENABLE_ALPN_FILTER=false
			AMBIENT_ENABLE_STATUS=false PILOT_ENABLE_AMBIENT=` + strconv.FormatBool(m.isAmbient)),
	})
}

// startSidecar redirects a port of the pod to its Envoy, as istio-init does.
func (m *mesh) startSidecar(t *testing.T, p pod, port string) {
	t.Helper()
	rule := " PREROUTING -t nat -p tcp --dport " + port + " -j REDIRECT --to-ports 15006"
	kit.Output(t, "nsenter", p.enter(strings.Fields("iptables -A"+rule)...)...)
	t.Cleanup(func() { kit.Output(t, "nsenter", p.enter(strings.Fields("iptables -D"+rule)...)...) })
	m.startProxy(t, p, "sidecar")
}

func (m *mesh) startProxy(t *testing.T, p pod, kind string) {
	t.Helper()
	startAgent(t, m.ca, p)
	envoy, version := os.Getenv(envoyVariable), "1.31.0"
	if m.isOldest {
		envoy, version = os.Getenv(oldestVariable), "1.28.0"
	} else if m.isAmbient {
		version = "1.29.1" // Later proxies keep a tunnel's identity in a type that only Istio's build of Envoy has.
	}
	bootstrap := fill(t, "testdata/bootstrap.yaml",
		"$KIND", kind, "$IP", p.ip, "$NAME", p.name, "$NS", p.namespace, "$LABEL", p.label, "$VERSION", version,
		"$HBONE", strconv.FormatBool(m.isAmbient && p == shop))
	run(t, lab.HTTPOK("http://"+p.ip+":15000/ready"), lab.Command{
		Name: "the Envoy of " + p.name, Path: "nsenter", Args: p.enter(envoy,
			"-c", file(t, bootstrap), "--concurrency", "1", "--disable-hot-restart", "--log-level", "warn",
			"--skip-deprecated-logs", "--drain-time-s", "10"),
	})
	if rejected := p.admin(t, "/stats?usedonly&filter=update_rejected"); rejected != "" {
		t.Fatalf("%s rejected its configuration: %s", p.name, rejected)
	}
}

// awaitHealthy waits until the enforcing proxies use n replicas.
func (m *mesh) awaitHealthy(t *testing.T, n int) {
	t.Helper()
	for _, p := range m.enforcing {
		labtest.Eventually(t, fmt.Sprintf("%d healthy replicas in %s", n, p.name), func() bool {
			return strings.HasSuffix(p.admin(t, "/stats?filter=generated.membership_healthy"), fmt.Sprintf(": %d\n", n))
		})
	}
}

// run starts a process that ends with the test, and waits until it is ready.
func run(t *testing.T, ready func(context.Context) error, c lab.Command) *lab.Process {
	t.Helper()
	p := kit.Start(t, c)
	t.Cleanup(func() { kit.Check(t, p.Kill()) }) // This is faster than a graceful shutdown.
	kit.AwaitReady(t, p, ready)
	return p
}

// file writes a YAML file into a directory of its own, and returns its path.
func file(t *testing.T, text string) string {
	t.Helper()
	return kit.TempFile(t, "file.yaml", text)
}

// fill returns the text of a file with replacements.
func fill(t *testing.T, path string, oldnew ...string) string {
	t.Helper()
	return strings.NewReplacer(oldnew...).Replace(kit.Read(t, path))
}

// caller sends requests to a pod. With a certificate it connects as the sidecar of another pod would, or as its ztunnel.
type caller struct {
	to   pod
	from string // its address; the default is 192.0.2.1
	cert *tls.Certificate
	// destination is the address that a tunnel through the pod leads to, if the caller uses one.
	destination string
}

func (c caller) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.from)}}
	if c.cert == nil {
		return dialer.DialContext(ctx, network, address)
	}
	// The certificate of a pod has no hostname.
	config := &tls.Config{Certificates: []tls.Certificate{*c.cert}, InsecureSkipVerify: true}
	if c.destination != "" {
		return c.tunnel(ctx, dialer, config)
	}
	config.NextProtos = []string{"istio-http/1.1", "http/1.1"}
	return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, network, address)
}

func (c caller) client() kit.Client {
	transport := &http.Transport{DialContext: c.dial, DisableKeepAlives: true}
	return kit.Client{URL: "http://" + c.to.ip + ":8080", HTTP: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
}

// get sends a request, written as for kit.Client.
func (c caller) get(t *testing.T, path string, headers ...string) (status int, header http.Header, body string) {
	t.Helper()
	reply := c.client().Send(t, path, headers...)
	return reply.Status, reply.Header, reply.Body
}

// expect sends one request for each status in want, which is like "200 429".
func (c caller) expect(t *testing.T, want, path string, headers ...string) {
	t.Helper()
	var got []string
	for range strings.Fields(want) {
		status, _, _ := c.get(t, path, headers...)
		got = append(got, fmt.Sprint(status))
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s%s with %.50q: got %v, want [%s]", c.to.name, path, headers, got, want)
	}
}

// expectRemaining sends a request. Want has all values of x-ratelimit-remaining, like "[3]".
func (c caller) expectRemaining(t *testing.T, want, path string, headers ...string) {
	t.Helper()
	status, header, _ := c.get(t, path, headers...)
	if got := fmt.Sprint(header.Values("x-ratelimit-remaining")); got != want {
		t.Errorf("%s%s with %q: got %d with x-ratelimit-remaining %s, want %s", c.to.name, path, headers, status, got, want)
	}
}
