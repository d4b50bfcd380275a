//go:build controlplane

// Package contour_test runs the output of `ratelimit generate contour` under a real Contour, with a Kubernetes API
// server, Envoy, the service and Redis. `make contour` runs it in a network of its own, so the ports are fixed.
package contour_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	contour    = "../../../.cache/bin/contour"
	kubernetes = "../../../.cache/contour/bin/"

	// node is the address that network.sh adds.
	node       = "192.0.2.1"
	envoyAdmin = "127.0.0.1:9001"
	plainURL   = "http://shop.example"
	secureURL  = "https://localhost"
)

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) *lab.Process {
	t.Helper()
	p := kit.Start(t, lab.Command{Path: program, Args: args})
	t.Cleanup(func() { kit.Check(t, p.Kill()) }) // This is faster than a graceful shutdown.
	return p
}

// cluster is an API server with Contour's CRDs and the resources of the test.
type cluster struct {
	kubeconfig   string
	certificates *lab.Certificates
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	backend, err := net.Listen("tcp", node+":8090")
	if err != nil {
		t.Fatalf("%v: run this test with `make contour`", err)
	}
	t.Cleanup(func() { backend.Close() })
	go http.Serve(backend, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { //nolint:errcheck // It ends with the test.
		fmt.Fprintf(w, "%q", r.Header["X-Tenant"])
	}))

	pem := labtest.NewCertificates(t)
	c := &cluster{certificates: pem, kubeconfig: kit.TempFile(t, "kubeconfig", `{kind: Config, apiVersion: v1, current-context: test,
  clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: `+pem.CAFile+`}}],
  users: [{name: test, user: {token: test}}], contexts: [{name: test, context: {cluster: test, user: test}}]}`)}
	start(t, kubernetes+"etcd", "--data-dir", t.TempDir())
	start(t, kubernetes+"kube-apiserver", "--etcd-servers", "http://127.0.0.1:2379", "--advertise-address", node,
		"--token-auth-file", kit.TempFile(t, "tokens", "test,test,test,system:masters\n"), "--cert-dir", t.TempDir(),
		"--tls-cert-file", pem.ServerCertFile, "--tls-private-key-file", pem.ServerKeyFile,
		"--service-account-issuer", "https://kubernetes.default.svc", "--service-cluster-ip-range", "10.96.0.0/16",
		"--service-account-key-file", pem.ServerCertFile, "--service-account-signing-key-file", pem.ServerKeyFile)
	labtest.Eventually(t, "the API server", func() bool {
		return exec.CommandContext(t.Context(), kubernetes+"kubectl", "--kubeconfig", c.kubeconfig, "get", "namespace", "default").Run() == nil
	})
	c.kubectl(t, "create", "--filename", "../../../.cache/contour/crds.yaml")
	c.kubectl(t, "wait", "--for", "condition=established", "--timeout", "1m", "crd", "--all")
	c.kubectl(t, "create", "secret", "tls", "secure", "--cert", pem.ServerCertFile, "--key", pem.ServerKeyFile)
	// A busy machine can take longer for a call than the timeout that suits production.
	extension := strings.Replace(kit.Read(t, "../../../deploy/contour/extension-service.yaml"), "250ms", "30s", 1)
	c.kubectl(t, "create", "--filename", "testdata/resources.yaml", "--filename", kit.TempFile(t, "extension.yaml", extension))
	return c
}

func (c *cluster) kubectl(t *testing.T, args ...string) {
	t.Helper()
	kit.Output(t, kubernetes+"kubectl", append([]string{"--kubeconfig", c.kubeconfig}, args...)...)
}

// stack is the service, Redis, and a Contour with its Envoy.
type stack struct {
	*cluster
	t         *testing.T
	ratelimit string // the binary
	policies  string // the path
	redis     *labtest.Server
	service   *lab.Service
	contour   *lab.Process
	client    kit.Client
}

func (c *cluster) startService(t *testing.T, policies string) *stack {
	t.Helper()
	s := &stack{cluster: c, t: t, ratelimit: kit.Binary(t), policies: kit.TempFile(t, "policies.yaml", policies), redis: kit.Redis(t)}
	s.service = kit.Service(t, node+":8081", s.policies, s.redis)
	transport := &http.Transport{TLSClientConfig: labtest.ClientConfig(t, c.certificates), DisableKeepAlives: true}
	transport.Dial = func(network, addr string) (net.Conn, error) { //nolint:staticcheck // The client has a timeout.
		if strings.HasSuffix(addr, ":443") {
			return net.Dial(network, "127.0.0.1:8443")
		}
		return net.Dial(network, "127.0.0.1:8080")
	}
	s.client = kit.Client{HTTP: &http.Client{Transport: transport, Timeout: labtest.Timeout}}
	return s
}

func (s *stack) generate(flags ...string) string {
	s.t.Helper()
	return kit.Output(s.t, s.ratelimit, append([]string{"generate", "contour", "--policies", s.policies}, flags...)...)
}

// startContour runs Contour with a configuration file, in place of one that runs.
func (s *stack) startContour(config string) {
	s.t.Helper()
	if s.contour != nil {
		kit.Check(s.t, s.contour.Kill())
	}
	s.contour = start(s.t, contour, "serve", "--kubeconfig", s.kubeconfig, "--insecure", "--disable-leader-election",
		"--config-path", kit.TempFile(s.t, "contour.yaml", config))
	kit.Check(s.t, s.contour.AwaitReady(s.t.Context(), lab.Listens("tcp", "127.0.0.1:8001")))
}

// startProxy runs Contour and its Envoy, and waits until both listeners lead to the backend.
func (s *stack) startProxy(config string) {
	s.t.Helper()
	s.startContour(config)
	var bootstrap map[string]any
	socket := filepath.Join(s.t.TempDir(), "admin")
	kit.Check(s.t, json.Unmarshal([]byte(kit.Output(s.t, contour, "bootstrap", "--admin-address", socket, "--", "-")), &bootstrap))
	bootstrap["node"] = map[string]string{"id": "envoy", "cluster": "projectcontour"}
	text, err := json.Marshal(bootstrap)
	kit.Check(s.t, err)
	labtest.NewEnvoy(s.t, labtest.EnvoyConfig{Config: kit.TempFile(s.t, "envoy.json", string(text)), Admin: envoyAdmin})
	s.await("200", plainURL)
	s.await("200", secureURL)
}

// reload replaces the policies, and waits until the service has the one with this id.
func (s *stack) reload(policies, id string) {
	s.t.Helper()
	kit.Write(s.t, s.policies, policies)
	s.awaitPage("/policies", `"`+id+`"`)
}

// awaitPage waits until a page of the service's admin port has a text.
func (s *stack) awaitPage(path, text string) {
	s.t.Helper()
	kit.AwaitPage(s.t, s.service.Admin, path, text)
}

// lint returns what `ratelimit lint` says about the configuration that Envoy has now.
func (s *stack) lint() string {
	s.t.Helper()
	dump := kit.Page(s.t, envoyAdmin, "/config_dump")
	out, _ := exec.CommandContext(s.t.Context(), s.ratelimit, "lint", "--policies", s.policies,
		kit.TempFile(s.t, "dump.json", dump)).CombinedOutput()
	return string(out)
}

// want sends a request once for each of the replies, like "200 1, 200 0, 429". It returns the last body.
func (s *stack) want(replies, url string, tenants ...string) (body string) {
	s.t.Helper()
	return s.client.Want(s.t, replies, url, tenantHeaders(tenants)...).Body
}

// await repeats a request until its reply begins with a text.
func (s *stack) await(want, url string, tenants ...string) {
	s.t.Helper()
	labtest.Eventually(s.t, want+" for "+url, func() bool {
		got, err := s.client.Try(s.t.Context(), url, tenantHeaders(tenants)...)
		return err == nil && strings.HasPrefix(got.String(), want)
	})
}

func tenantHeaders(tenants []string) (headers []string) {
	for _, tenant := range tenants {
		headers = append(headers, "x-tenant: "+tenant)
	}
	return headers
}
