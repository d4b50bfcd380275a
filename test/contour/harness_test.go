// Package contour_test runs the output of `ratelimit generate contour` under a real Contour, with a Kubernetes API
// server, Envoy, the service and Redis. `make contour` runs it in a network of its own, so the ports are fixed.
package contour_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/lab"
)

const (
	contour    = "../../.cache/bin/contour"
	kubernetes = "../../.cache/contour/bin/"

	// node is the address that network.sh adds.
	node       = "192.0.2.1"
	envoyAdmin = "127.0.0.1:9001"
	plainURL   = "http://shop.example"
	secureURL  = "https://localhost"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

// run returns what a command prints, and ends the test if it fails.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s%s", program, args, err, out, stderr.String())
	}
	return string(out)
}

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) *lab.Process {
	t.Helper()
	p, err := lab.Start(lab.Command{Path: program, Args: args})
	check(t, err)
	t.Cleanup(func() {
		check(t, p.Kill())
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", program, p.Tail())
		}
	})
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

	pem := lab.NewCertificates(t)
	c := &cluster{certificates: pem, kubeconfig: write(t, "kubeconfig", `{kind: Config, apiVersion: v1, current-context: test,
  clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: `+pem.CAFile+`}}],
  users: [{name: test, user: {token: test}}], contexts: [{name: test, context: {cluster: test, user: test}}]}`)}
	start(t, kubernetes+"etcd", "--data-dir", t.TempDir())
	start(t, kubernetes+"kube-apiserver", "--etcd-servers", "http://127.0.0.1:2379", "--advertise-address", node,
		"--token-auth-file", write(t, "tokens", "test,test,test,system:masters\n"), "--cert-dir", t.TempDir(),
		"--tls-cert-file", pem.ServerCertFile, "--tls-private-key-file", pem.ServerKeyFile,
		"--service-account-issuer", "https://kubernetes.default.svc", "--service-cluster-ip-range", "10.96.0.0/16",
		"--service-account-key-file", pem.ServerCertFile, "--service-account-signing-key-file", pem.ServerKeyFile)
	lab.Eventually(t, "the API server", func() bool {
		return exec.CommandContext(t.Context(), kubernetes+"kubectl", "--kubeconfig", c.kubeconfig, "get", "namespace", "default").Run() == nil
	})
	c.kubectl(t, "create", "--filename", "../../.cache/contour/crds.yaml")
	c.kubectl(t, "wait", "--for", "condition=established", "--timeout", "1m", "crd", "--all")
	c.kubectl(t, "create", "secret", "tls", "secure", "--cert", pem.ServerCertFile, "--key", pem.ServerKeyFile)
	// A busy machine can take longer for a call than the timeout that suits production.
	extension := strings.Replace(read(t, "../../deploy/contour/extension-service.yaml"), "50ms", "30s", 1)
	c.kubectl(t, "create", "--filename", "testdata/resources.yaml", "--filename", write(t, "extension.yaml", extension))
	return c
}

func (c *cluster) kubectl(t *testing.T, args ...string) {
	t.Helper()
	run(t, kubernetes+"kubectl", append([]string{"--kubeconfig", c.kubeconfig}, args...)...)
}

// stack is the service, Redis, and a Contour with its Envoy.
type stack struct {
	*cluster
	t         *testing.T
	ratelimit string // the binary
	policies  string // the path
	redis     *lab.Server
	service   *lab.Service
	contour   *lab.Process
	client    *http.Client
}

func (c *cluster) startService(t *testing.T, policies string) *stack {
	t.Helper()
	binary, err := lab.BuildService()
	check(t, err)
	s := &stack{cluster: c, t: t, ratelimit: binary, policies: write(t, "policies.yaml", policies), redis: lab.NewServer(t, lab.Config{})}
	s.service = lab.NewService(t, lab.ServiceConfig{GRPC: node + ":8081", Flags: []string{
		"--policies", s.policies, "--redis", s.redis.URL(), "--budget", "10s", "--no-bucket-cache",
	}})
	transport := &http.Transport{TLSClientConfig: c.certificates.ClientConfig(t), DisableKeepAlives: true}
	transport.Dial = func(network, addr string) (net.Conn, error) { //nolint:staticcheck // The client has a timeout.
		if strings.HasSuffix(addr, ":443") {
			return net.Dial(network, "127.0.0.1:8443")
		}
		return net.Dial(network, "127.0.0.1:8080")
	}
	s.client = &http.Client{Transport: transport, Timeout: lab.Timeout}
	return s
}

func (s *stack) generate(flags ...string) string {
	s.t.Helper()
	return run(s.t, s.ratelimit, append([]string{"generate", "contour", "--policies", s.policies}, flags...)...)
}

// startContour runs Contour with a configuration file, in place of one that runs.
func (s *stack) startContour(config string) {
	s.t.Helper()
	if s.contour != nil {
		check(s.t, s.contour.Kill())
	}
	s.contour = start(s.t, contour, "serve", "--kubeconfig", s.kubeconfig, "--insecure", "--disable-leader-election",
		"--config-path", write(s.t, "contour.yaml", config))
	check(s.t, s.contour.AwaitReady(s.t.Context(), lab.Listens("127.0.0.1:8001")))
}

// startProxy runs Contour and its Envoy, and waits until both listeners lead to the backend.
func (s *stack) startProxy(config string) {
	s.t.Helper()
	s.startContour(config)
	var bootstrap map[string]any
	socket := filepath.Join(s.t.TempDir(), "admin")
	check(s.t, json.Unmarshal([]byte(run(s.t, contour, "bootstrap", "--admin-address", socket, "--", "-")), &bootstrap))
	bootstrap["node"] = map[string]string{"id": "envoy", "cluster": "projectcontour"}
	text, err := json.Marshal(bootstrap)
	check(s.t, err)
	lab.NewEnvoy(s.t, lab.EnvoyConfig{Config: write(s.t, "envoy.json", string(text)), Admin: envoyAdmin})
	s.await("200", plainURL)
	s.await("200", secureURL)
}

// reload replaces the policies, and waits until the service has the one with this id.
func (s *stack) reload(policies, id string) {
	s.t.Helper()
	check(s.t, os.WriteFile(s.policies+".new", []byte(policies), 0o600))
	check(s.t, os.Rename(s.policies+".new", s.policies))
	s.awaitPage("/policies", `"`+id+`"`)
}

// awaitPage waits until a page of the service's admin port has a text.
func (s *stack) awaitPage(path, text string) {
	s.t.Helper()
	lab.Eventually(s.t, text+" in "+path, func() bool {
		page, _ := lab.Get(s.t.Context(), http.DefaultClient, "http://"+s.service.Admin+path)
		return strings.Contains(string(page), text)
	})
}

// lint returns what `ratelimit lint` says about the configuration that Envoy has now.
func (s *stack) lint() string {
	s.t.Helper()
	dump, err := lab.Get(s.t.Context(), http.DefaultClient, "http://"+envoyAdmin+"/config_dump")
	check(s.t, err)
	out, _ := exec.CommandContext(s.t.Context(), s.ratelimit, "lint", "--policies", s.policies,
		write(s.t, "dump.json", string(dump))).CombinedOutput()
	return string(out)
}

// get returns the status, with what is left of a limit if the request is allowed, as in "200 9". It also returns the body.
func (s *stack) get(url string, tenants ...string) (reply, body string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, url, nil)
	check(s.t, err)
	request.Header["X-Tenant"] = tenants
	response, err := s.client.Do(request)
	if err != nil {
		return err.Error(), ""
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	check(s.t, err)
	if left := response.Header.Get("X-Ratelimit-Remaining"); left != "" && response.StatusCode == http.StatusOK {
		return "200 " + left, string(text)
	}
	return fmt.Sprint(response.StatusCode), string(text)
}

// want sends a request once for each of the replies, like "200 1, 200 0, 429". It returns the last body.
func (s *stack) want(replies, url string, tenants ...string) (body string) {
	s.t.Helper()
	got := strings.Split(replies, ", ")
	for i := range got {
		got[i], body = s.get(url, tenants...)
	}
	if got := strings.Join(got, ", "); got != replies {
		s.t.Errorf("%s %q: got %s, want %s", url, tenants, got, replies)
	}
	return body
}

// await repeats a request until its reply begins with a text.
func (s *stack) await(want, url string, tenants ...string) {
	s.t.Helper()
	lab.Eventually(s.t, want+" for "+url, func() bool {
		got, _ := s.get(url, tenants...)
		return strings.HasPrefix(got, want)
	})
}
