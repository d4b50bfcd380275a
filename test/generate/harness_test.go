// Package generate_test runs the output of `ratelimit generate envoy --into` with a real Envoy, service and Redis.
package generate_test

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// stack is testdata/envoy.yaml with everything behind it. It is a client of the listener "proxied".
type stack struct {
	client
	edge     client
	policies string // the path
	config   string // what was generated
	envoy    string // the address of its admin interface
	service  *lab.Service
	redis    *labtest.Server
	issuer   *standin.Issuer
	anew     func() *stack // starts another one like it
}

// must is for steps of the set-up that fail only on a broken machine.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// setup is what a test changes about the stack.
type setup struct {
	flags   []string          // of generate
	serve   []string          // the flags of the service
	filters string            // HTTP filters that go first in the listener "proxied", as the items of a YAML list
	log     string            // the access_log of both listeners, as YAML
	trusted []tls.Certificate // by the listener "edge"
	tap     io.Writer         // gets all that Envoy sends to the service
	edit    *strings.Replacer // changes the output of generate, in proxyFor
}

// start runs a policy file.
func start(t *testing.T, policies string) *stack {
	t.Helper()
	return setup{}.start(t, policies)
}

func (o setup) start(t *testing.T, policies string) *stack {
	t.Helper()
	if testing.Short() {
		t.Skip("needs Envoy and Redis")
	}
	dir, addrs, certificates := t.TempDir(), kit.Addresses(t, 3), labtest.NewCertificates(t)
	s := &stack{
		client: client{t: t, addr: addrs[0]}, edge: client{t: t, addr: addrs[1], tls: labtest.ClientConfig(t, certificates)},
		policies: kit.TempFile(t, "policies.yaml", policies), redis: kit.Redis(t),
		issuer: kit.Issuer(t, dir), anew: func() *stack { return o.start(t, policies) },
	}
	s.service = kit.Service(t, kit.Address(t), s.policies, s.redis, o.serve...)
	cas := must(os.ReadFile(certificates.CAFile))
	for _, c := range o.trusted {
		cas = append(cas, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]})...)
	}
	kit.Write(t, filepath.Join(dir, "clients.pem"), string(cas))
	server := kit.Backend(t, http.HandlerFunc(backend))

	base := strings.NewReplacer(
		"$PROXIED", kit.Port(addrs[0]), "$EDGE", kit.Port(addrs[1]), "$ADMIN", kit.Port(addrs[2]), "$BACKEND", kit.Port(server),
		"$DIR", dir, "$CERT", certificates.ServerCertFile, "$KEY", certificates.ServerKeyFile,
		"$TYPE", "type.googleapis.com/envoy.extensions",
	).Replace(strings.Replace(kit.Read(t, "testdata/envoy.yaml"), "# $FILTERS",
		strings.ReplaceAll(strings.TrimSpace(o.filters), "\n", "\n          "), 1))
	if o.log != "" {
		const indent = "\n          "
		base = strings.ReplaceAll(base, "stat_prefix:", strings.ReplaceAll("access_log:\n"+o.log+"\n", "\n", indent)+"stat_prefix:")
	}
	s.config = kit.Generate(t, kit.Binary(t), s.policies, tapped(t, s.service.GRPC, o.tap), base, o.flags...)
	s.envoy = addrs[2]
	kit.Envoy(t, s.envoy, s.config)
	return s
}

// tapped returns an address that leads to another, and copies what clients send to tap, unless that is nil.
func tapped(t *testing.T, address string, tap io.Writer) string {
	if tap == nil {
		return address
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go relay(client, address, tap)
		}
	}()
	return listener.Addr().String()
}

// relay connects a client with an address until either leaves, and copies what the client sends to tap.
func relay(client net.Conn, address string, tap io.Writer) {
	defer client.Close()
	if server, err := net.Dial("tcp", address); err == nil {
		go func() { _, _ = io.Copy(server, io.TeeReader(client, tap)); server.Close() }()
		_, _ = io.Copy(client, server)
	}
}

// run runs a command on the policies.
func (s *stack) run(args ...string) (stdout, stderr string, err error) {
	var out, errs strings.Builder
	cmd := exec.CommandContext(s.t.Context(), kit.Binary(s.t), append(args, "--policies", s.policies)...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// reload replaces the policies, and waits until the service has them.
func (s *stack) reload(policies string) {
	s.t.Helper()
	before := s.admin("/policies")
	kit.Write(s.t, s.policies, policies)
	version := regexp.MustCompile(`"version": *"\w+"`)
	labtest.Eventually(s.t, "a reload", func() bool { return version.FindString(s.admin("/policies")) != version.FindString(before) })
	s.admin("/state") // The tracker of proxies records no call until it knows the new policies, and this makes it look.
}

// admin returns a page of the admin port.
func (s *stack) admin(path string) string {
	s.t.Helper()
	return kit.Page(s.t, s.service.Admin, path)
}

// awaitMetric waits for a line of the metrics that matches a regular expression.
func (s *stack) awaitMetric(line string) {
	s.t.Helper()
	labtest.Eventually(s.t, line, func() bool { return regexp.MustCompile(line + "\n").MatchString(s.admin("/metrics")) })
}

func (s *stack) killService() {
	s.t.Helper()
	if err := s.service.Kill(); err != nil {
		s.t.Fatal(err)
	}
}

// bearer returns the header with a valid JWT that has a claim.
func (s *stack) bearer(claim string, value any) string {
	return "authorization: Bearer " + must(s.issuer.Sign(map[string]any{"iss": standin.IssuerName, claim: value}))
}

// withClaims turns lines like `org id 7` into a JWT with such nested claims. Lines with ": " or a final ":" are headers.
func (s *stack) withClaims(lines []string) (headers []string) {
	claims := map[string]any{"iss": standin.IssuerName}
	for _, line := range lines {
		if strings.Contains(line+" ", ": ") {
			headers = append(headers, line)
			continue
		}
		object, words := claims, strings.Fields(line)
		for _, name := range words[:len(words)-2] {
			inner := map[string]any{}
			object[name] = inner
			object = inner
		}
		object[words[len(words)-2]] = json.RawMessage(words[len(words)-1])
	}
	if len(claims) > 1 {
		headers = append(headers, "authorization: Bearer "+must(s.issuer.Sign(claims)))
	}
	return headers
}

// grpcStatus makes a gRPC call, and returns the status in the headers of its response.
func (s *stack) grpcStatus(path string) string {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	r := must(http.NewRequestWithContext(s.t.Context(), http.MethodPost, "http://"+s.addr+path, nil))
	r.Header.Set("Content-Type", "application/grpc")
	response := must(transport.RoundTrip(r))
	response.Body.Close()
	return response.Header.Get("Grpc-Status")
}

// backend echoes x-used and x-ratelimit-remaining, tells what it has got in x-got, and answers with the status in
// x-status. It keeps WebSockets and the responses to x-hold open until the client leaves.
func backend(w http.ResponseWriter, r *http.Request) {
	w.Header()["X-Used"], w.Header()["X-Ratelimit-Remaining"] = r.Header["X-Used"], r.Header["X-Ratelimit-Remaining"]
	kit.NoteArrival(w)
	w.Header().Set("X-Got", fmt.Sprint(r.RequestURI, " ", slices.Sorted(maps.Keys(r.Header))))
	if status, err := strconv.Atoi(r.Header.Get("X-Status")); err == nil {
		w.WriteHeader(status)
	}
	switch control := http.NewResponseController(w); {
	case strings.HasSuffix(r.URL.Path, "/moved"):
		w.Header().Del("X-Used")
		http.Redirect(w, r, "http://localhost"+strings.TrimSuffix(r.URL.Path, "/moved"), http.StatusFound)
	case r.Header.Get("Upgrade") != "":
		if conn, _, err := control.Hijack(); err == nil {
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
			_, _ = io.Copy(io.Discard, conn)
		}
	case r.Header.Get("X-Hold") != "":
		_ = control.Flush()
		<-r.Context().Done()
	}
}

func selfSigned(template *x509.Certificate) tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// client sends requests byte for byte, which kit.Client cannot, and each on a new connection.
type client struct {
	t    testing.TB
	addr string
	tls  *tls.Config
}

func (c client) presenting(certificates ...tls.Certificate) client {
	c.tls = c.tls.Clone()
	c.tls.Certificates = certificates
	return c
}

// split reads a request like "/path" or "POST host/path".
func split(request string) (method, host, path string) {
	method, target, ok := strings.Cut(request, " ")
	if !ok {
		method, target = http.MethodGet, request
	}
	if host, path, _ = strings.Cut(target, "/"); host == "" {
		host = "localhost"
	}
	return method, host, "/" + path
}

// reply is a response whose connection stays open until Close or the end of the test.
type reply struct {
	io.Closer
	status int
	header http.Header
	body   io.Reader
}

func (r reply) String() string { return kit.Reply{Status: r.status, Header: r.header}.String() }

func (c client) send(request string, headers ...string) reply {
	c.t.Helper()
	conn := must(net.Dial("tcp", c.addr))
	if c.tls != nil {
		c.tls.ServerName = "localhost"
		conn = tls.Client(conn, c.tls)
	}
	c.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
	method, host, path := split(request)
	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\n%s\r\n\r\n", method, path, strings.Join(append(headers, "host: "+host), "\r\n"))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		c.t.Fatalf("%q %q: %v", request, headers, err)
	}
	return reply{Closer: conn, status: response.StatusCode, header: response.Header, body: response.Body}
}

// want sends a request once for each of the replies, like "200 1, 200 0, 429". It returns the last one.
func (c client) want(replies, request string, headers ...string) (last reply) {
	c.t.Helper()
	kit.Want(c.t, replies, fmt.Sprintf("%q %.80q", request, headers), func() string {
		last = c.send(request, headers...)
		return last.String()
	})
	return last
}

// await repeats a request until it gets a reply, because Envoy reports the end of a stream asynchronously.
func (c client) await(want, request string, headers ...string) {
	c.t.Helper()
	labtest.Eventually(c.t, fmt.Sprintf("%s for %q %q", want, request, headers), func() bool {
		r := c.send(request, headers...)
		defer r.Close()
		return r.String() == want
	})
}

// policyFile returns the text of a file in testdata.
func policyFile(name string) string {
	text := must(os.ReadFile(filepath.Join("testdata", name)))
	return strings.ReplaceAll(string(text), "$HOSTILE", fmt.Sprintf("%q", hostile))
}
