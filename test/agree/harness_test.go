package agree_test

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/template"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// stack is one Envoy and one service, with a listener and a domain for each trial.
type stack struct {
	dir, admin, backend, grpc string
	version                   int // the minor version of Envoy
	issuer                    *standin.Issuer
	server                    *lab.Certificates
	clients                   map[string]*tls.Config // by identity
	// stopService kills the service, and waits until Envoy has noticed. It can be called again.
	stopService func()
	tally       tally
}

// trial is a case, and what Envoy has done with its requests while the service was up.
type trial struct {
	*stack
	*draw.Case
	set       *policy.Set
	domain    *policy.Domain
	address   string
	hasTLS    bool
	config    string   // the output of generate
	warnings  []string // of generate
	exchanges []*exchange
	conns     map[string]net.Conn // by identity
}

// exchange is a request and its result. The headers of the request include the JWT and the client's address.
type exchange struct {
	draw.Request
	reply  *http.Response
	line   string // of the access log
	logged struct {
		Listener  string
		Details   string         `json:"response_code_details"`
		AllowedBy map[string]any `json:"allowed_by"`
	}
}

func (x *exchange) isDenied() bool { return x.logged.Details == "request_rate_limited" }

func (x *exchange) String() string { return x.Method + " " + x.Host + x.Target() }

// must is for steps of the set-up that fail only on a broken machine.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// play sends the requests of all cases. It returns a trial for each, or nil if its policies are rejected.
func play(t *testing.T, cases []*draw.Case, counts tally) []*trial {
	s := newStack(t, counts)
	all := make([]*trial, len(cases))
	for i, c := range cases {
		name, send := fmt.Sprint("case", i), generate.SendAll
		if c.Proxy.SendsMatching && !slices.ContainsFunc(c.Overrides, deniesOnAllRoutes) {
			send = generate.SendMatching
		}
		all[i] = s.prepare(t, c, name, name, send)
	}
	trials := slices.DeleteFunc(slices.Clone(all), func(tr *trial) bool { return tr == nil })
	if len(trials) == 0 {
		return all
	}
	s.start(t, trials)
	// All trials advance in step, so that they share the waits for the ends of their requests.
	for i, isDone := 0, false; !isDone; i++ {
		var sending sync.WaitGroup
		isDone = true
		for _, tr := range trials {
			if i < len(tr.exchanges) {
				isDone = false
				sending.Go(func() { tr.exchanges[i].reply = tr.send(t, tr.exchanges[i]) })
			}
		}
		sending.Wait()
		kit.AwaitEnds(t, s.admin, trials[0].address)
		// The log rounds starts and durations to milliseconds, which must not reorder them.
		time.Sleep(3 * time.Millisecond)
	}
	s.readLog(t, trials)
	return all
}

func newStack(t *testing.T, counts tally) *stack {
	s := &stack{
		dir: t.TempDir(), admin: kit.Address(t), grpc: kit.Address(t), backend: kit.Backend(t, http.HandlerFunc(backend)),
		server: labtest.NewCertificates(t), clients: map[string]*tls.Config{}, tally: counts,
		version: must(strconv.Atoi(strings.TrimPrefix(kit.EnvoyVersion(t), "1."))),
	}
	s.issuer = kit.Issuer(t, s.dir)
	var trusted []byte
	for _, identity := range append([]string{""}, draw.Identities...) {
		client := labtest.ClientConfig(t, s.server)
		client.ServerName, client.Certificates, s.clients[identity] = "localhost", nil, client
		if identity != "" {
			client.Certificates = []tls.Certificate{selfSigned(identity)}
			block := &pem.Block{Type: "CERTIFICATE", Bytes: client.Certificates[0].Certificate[0]}
			trusted = append(trusted, pem.EncodeToMemory(block)...)
		}
	}
	kit.Write(t, filepath.Join(s.dir, "clients.pem"), string(trusted))
	return s
}

func selfSigned(identity string) tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: identity}, URIs: []*url.URL{must(url.Parse(identity))},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	der := must(x509.CreateCertificate(rand.Reader, c, c, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// backend also answers the calls of ext_authz.
func backend(w http.ResponseWriter, r *http.Request) {
	if strings.HasPrefix(r.RequestURI, "/authz") {
		if r.Header.Get("X-Forbidden") != "" {
			w.WriteHeader(http.StatusForbidden)
		}
		return
	}
	w.Header().Set("X-Backend", "reached")
	w.Header()["X-Used"] = r.Header["X-Used"]
	w.Header()["X-Cached"] = r.Header["X-Cached"]
	if status, err := strconv.Atoi(r.Header.Get("X-Status")); err == nil {
		w.WriteHeader(status)
	}
}

var bootstrap = template.Must(template.ParseFiles("testdata/envoy.yaml"))

// prepare writes the policy files of a case, and generates its proxy. The name is that of its directory and its
// listener. The service loads only the directory that is named after the domain.
func (s *stack) prepare(t *testing.T, c *draw.Case, name, domain string, send generate.Send) *trial {
	set, err := c.Load(filepath.Join(s.dir, name), domain)
	if err != nil || len(c.Policies) == 0 {
		return nil
	}
	tr := &trial{stack: s, Case: c, set: set, domain: set.Domain(domain), address: kit.Address(t), conns: map[string]net.Conn{}}
	tokens := map[string]string{} // A client keeps its JWT, and each signature differs.
	for _, r := range c.Requests {
		r = r.WithDefaults()
		if r.Headers = slices.Clip(r.Headers); c.Proxy.IsInner {
			r.Address = "127.0.0.1"
		} else {
			r.Headers = append(r.Headers, "x-forwarded-for: "+r.Address)
		}
		if payload := r.Payload(); payload != nil {
			claims := string(must(json.Marshal(payload)))
			if tokens[claims] == "" {
				tokens[claims] = must(s.issuer.Sign(payload))
			}
			r.Headers = append(r.Headers, "authorization: Bearer "+tokens[claims])
		}
		tr.exchanges, tr.hasTLS = append(tr.exchanges, &exchange{Request: r}), tr.hasTLS || r.Identity != ""
	}
	var base strings.Builder
	kit.Check(t, bootstrap.Execute(&base, struct {
		draw.Proxy
		Name, Dir, Log, Admin, Address, Backend string
		LogFields                               []string
		HasTLS                                  bool
		Server                                  *lab.Certificates
	}{
		c.Proxy, name, s.dir, s.logFile(), kit.SocketAddress(s.admin), kit.SocketAddress(tr.address),
		kit.SocketAddress(s.backend), tr.logFields(t), tr.hasTLS, s.server,
	}))
	cfg := generate.Config{Host: "127.0.0.1", Port: must(strconv.Atoi(kit.Port(s.grpc))), Timeout: kit.EnvoyTimeout, Send: send}
	if c.Proxy.Composite {
		cfg.Envoy = s.version
	}
	g, err := generate.New(tr.domain, cfg)
	if err == nil {
		tr.config, err = g.Into([]byte(base.String()), nil)
	}
	if err != nil {
		t.Log(err)
		return nil
	}
	tr.warnings = slices.Concat(g.Mistakes, g.Warnings)
	return tr
}

// deniesOnAllRoutes tells whether an override needs --send all, which the tools assume.
func deniesOnAllRoutes(override yaml.Node) bool {
	var fields struct{ Policy, Always string }
	return override.Decode(&fields) == nil && fields.Policy == "" && fields.Always == "deny"
}

func (s *stack) logFile() string { return filepath.Join(s.dir, "access.log") }

// start runs the service, and an Envoy with the listeners of all trials and the clusters of the last.
func (s *stack) start(t *testing.T, trials []*trial) {
	var flags, configs []string
	for _, tr := range trials {
		if dir := filepath.Join(s.dir, tr.domain.Name()); !slices.Contains(flags, dir) {
			flags = append(flags, "--policies", dir)
		}
		configs = append(configs, tr.config)
		t.Cleanup(func() {
			for _, conn := range tr.conns {
				conn.Close()
			}
		})
	}
	redis := kit.Redis(t)
	// Unlike those of the kit, these programs show no log after a failure, which would bury the findings.
	service := must(lab.StartService(t.Context(), lab.ServiceConfig{
		Program: kit.Binary(t), Dir: s.dir, GRPC: s.grpc,
		Flags: append(flags, "--redis", redis.URL(), kit.Budget(kit.RedisTimeout), "--no-bucket-cache"),
	}))
	t.Cleanup(func() { _ = service.Kill() })
	path := kit.TempFile(t, "envoy.json", kit.MergeListeners(t, configs))
	envoy, err := labtest.StartEnvoy(t.Context(), labtest.EnvoyConfig{Program: kit.EnvoyBinary(t), Config: path, Admin: s.admin})
	kit.Check(t, err)
	t.Cleanup(func() { _ = envoy.Kill() })
	awaitHealthy := func(replicas int) {
		labtest.Eventually(t, "a health check", func() bool {
			return strings.Count(kit.Page(t, s.admin, "/clusters"), s.grpc+"::health_flags::healthy") == replicas
		})
	}
	awaitHealthy(1)
	s.stopService = sync.OnceFunc(func() {
		kit.Check(t, service.Kill())
		awaitHealthy(0) // Until then, each request would wait for a retry.
	})
}

// send writes a request byte for byte. After an error, the reply has the status 0.
func (tr *trial) send(t *testing.T, x *exchange) *http.Response {
	conn := tr.conns[x.Identity]
	if conn == nil {
		if conn = must(net.Dial("tcp", tr.address)); tr.hasTLS {
			conn = tls.Client(conn, tr.clients[x.Identity])
		}
		tr.conns[x.Identity] = conn
	}
	_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nhost: %s\r\n%s\r\n\r\n", x.Method, x.Target(), x.Host, strings.Join(x.Headers, "\r\n"))
	reply, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: x.Method})
	if err != nil {
		t.Errorf("%v: %v", x, err)
		return &http.Response{}
	}
	_, _ = io.Copy(io.Discard, reply.Body)
	if reply.Body.Close(); reply.Close {
		conn.Close()
		delete(tr.conns, x.Identity)
	}
	return reply
}

// readLog gives each exchange its line.
func (s *stack) readLog(t *testing.T, trials []*trial) {
	waiting, total := map[string][]*exchange{}, 0
	for _, tr := range trials {
		waiting[tr.domain.Name()], total = tr.exchanges, total+len(tr.exchanges)
	}
	var log string
	labtest.Eventually(t, "a line for each request", func() bool {
		log = kit.Read(t, s.logFile())
		return strings.Count(log, "\n") >= total
	})
	for line := range strings.Lines(log) {
		var read exchange
		kit.Check(t, json.Unmarshal([]byte(line), &read.logged))
		x := waiting[read.logged.Listener][0]
		x.line, x.logged, waiting[read.logged.Listener] = line, read.logged, waiting[read.logged.Listener][1:]
	}
}
