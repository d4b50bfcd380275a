//go:build controlplane

package gateway_test

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// patched is an Envoy Gateway with the generated patches, and two replicas of the service that they call.
type patched struct {
	*gateway
	replicas []*lab.Service
	policies string // the file
	issuer   *standin.Issuer
}

func TestGenerated(t *testing.T) {
	if peer != "" || !isInside(t) {
		return
	}
	p := startPatched(t)
	t.Run("every listener counts", p.testListeners)
	t.Run("each patch has its listener", p.testNames)
	t.Run("lint passes", p.testLintPasses)
	t.Run("the service knows the proxies", p.testProxies)
	t.Run("a client cannot choose its address", testAddress)
	t.Run("claims come from any provider", p.testClaims)
	t.Run("a removed API key counts", testAPIKey)
	t.Run("before_auth counts rejected requests", p.testBeforeAuth)
	t.Run("before_auth lifts no size limit", testSizeLimit)
	t.Run("a bandwidthLimit cuts no body", p.testBandwidthLimit)
	t.Run("running", testRunning)
	t.Run("max_delay paces a burst through two Gateways", testMaxDelay)
	t.Run("parameters, cookies and response headers", testExport)
	t.Run("beside the limits of a BackendTrafficPolicy", testBesideOwnLimits)
	t.Run("the LLM budget of the guide", p.testBudget)
	t.Run("a new path needs only a reload", p.testReload)
	t.Run("Redis is down", p.testRedisDown)
	t.Run("one replica lacks Redis", p.testReplicaWithoutRedis)
	t.Run("one replica is down", p.testReplicaDown)
	t.Run("the service is down", p.testServiceDown)
	t.Run("the name scheme changes", p.testNameScheme)
	t.Run("lint fails for a new port", p.testLintFails)
}

func startPatched(t *testing.T) *patched {
	t.Helper()
	p := &patched{gateway: prepare(t), issuer: kit.Issuer(t, t.TempDir())}
	certificates := labtest.NewCertificates(t)
	encoded := func(file string) string { return base64.StdEncoding.EncodeToString([]byte(kit.Read(t, file))) }
	values := strings.NewReplacer("$JWKS", strconv.Quote(string(p.issuer.KeySet)),
		"$CERTIFICATE", encoded(certificates.ServerCertFile), "$KEY", encoded(certificates.ServerKeyFile))
	for _, name := range []string{"edge.yaml", "jwt.yaml", "merged.yaml"} {
		kit.Write(t, p.dir+"/resources/"+name, values.Replace(kit.Read(t, "testdata/generated/"+name)))
	}
	kit.Write(t, p.dir+"/resources/size-limit.yaml", excerpt.GatewaySizeLimit.Text(t))
	p.policies = p.dir + "/policies.yaml"
	// The budget's paths also reach the route "all", which asks for no JWT.
	budget := strings.Replace(excerpt.GatewayBudget.Text(t), "jwt_claim: sub", "jwt_claim: sub, if_missing: deny", 1)
	kit.Write(t, p.policies, kit.Read(t, "testdata/generated/policies.yaml")+budget)
	kit.Write(t, "/etc/hosts", kit.Read(t, "/etc/hosts")+"127.0.0.11 ratelimit.test\n127.0.0.12 ratelimit.test\n")

	startProcessor(t)
	p.startService(t)
	p.startReplicas(t)
	p.configure(t)
	p.generate(t)
	p.startController(t)
	p.startEnvoys(t, 3)
	labtest.NewEnvoy(t, labtest.EnvoyConfig{Config: "testdata/generated/http3.yaml", Admin: "127.0.0.1:8445"})
	p.awaitLimits(t)
	await(t, "the limits of the BackendTrafficPolicy", func() error {
		if loaded := get(t, "http://127.0.0.1:6070/policies"); !strings.Contains(loaded, "default/edge/http") {
			return errors.New(loaded)
		}
		return nil
	})
	return p
}

func (p *patched) startReplicas(t *testing.T) {
	t.Helper()
	p.replicas = nil
	for _, host := range []string{"127.0.0.11", "127.0.0.12"} {
		p.replicas = append(p.replicas, kit.Service(p.t, host+":9081", p.policies, p.redis))
	}
}

// generate applies the output of ratelimit generate.
func (p *patched) generate(t *testing.T, flags ...string) {
	t.Helper()
	resources := p.dir + "/resources/"
	patch := kit.Output(t, serviceProgram(t), append([]string{
		"generate", "envoy-gateway", "--policies", p.policies, "--service", "ratelimit.test:9081", "--timeout", envoyTimeout.String(),
		"--envoy-version", kit.EnvoyVersion(t),
		resources + "gateway.yaml", resources + "edge.yaml", resources + "merged.yaml", p.dir + "/envoy-gateway.yaml",
	}, flags...)...)
	kit.Write(t, resources+"patch.yaml", patch)
}

// entry is a way into a Gateway.
type entry struct {
	port  int
	host  string // also the server name of TLS
	isTLS bool
	// from is the client's address, and proxied the one that it names with the PROXY protocol.
	from, proxied string
}

var (
	edge    = entry{port: 8001}
	entries = map[string]entry{
		"HTTP": edge, "another listener on that port": {port: 8001, host: "named.test"},
		"HTTPS": {port: 8443, isTLS: true}, "another filter chain": {port: 8443, host: "named.test", isTLS: true},
		"HTTP/3": {port: 8444}, "PROXY protocol": {port: 8002, proxied: "192.0.2.1"}, "behind a proxy": {port: 8003},
		"another Gateway": {port: 8888}, "first merged Gateway": {port: 8010, host: "named.test"},
		"second merged Gateway": {port: 8010}, "its own port": {port: 8011},
	}
)

// reply is a response whose connection stays open until Close.
type reply struct {
	io.Closer
	// summary is the status, and x-ratelimit-remaining if there is one, as in "200 9". Or it is an error.
	summary string
	header  http.Header
	body    string
}

// open sends a request. It reads the body unless the backend is asked to hold it back.
func (e entry) open(path string, headers ...string) reply {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(e.from)}}
	conn, err := dialer.Dial("tcp", fmt.Sprint("127.0.0.1:", e.port))
	if err != nil {
		return reply{Closer: io.NopCloser(nil), summary: err.Error()}
	}
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	if e.host == "" {
		e.host = "localhost"
	}
	if e.proxied != "" {
		fmt.Fprintf(conn, "PROXY TCP4 %s 127.0.0.1 1234 %d\r\n", e.proxied, e.port)
	}
	if e.isTLS {
		conn = tls.Client(conn, &tls.Config{ServerName: e.host, InsecureSkipVerify: true})
	}
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\n%s\r\n\r\n", path, strings.Join(append(headers, "host: "+e.host), "\r\n"))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return reply{Closer: conn, summary: err.Error()}
	}
	var body []byte
	if !slices.Contains(headers, hold) {
		body, _ = io.ReadAll(response.Body)
	}
	summary := append([]string{strconv.Itoa(response.StatusCode)}, response.Header.Values("x-ratelimit-remaining")...)
	return reply{Closer: conn, summary: strings.Join(summary, " "), header: response.Header, body: string(body)}
}

const hold = "x-hold: yes"

func (e entry) send(path string, headers ...string) reply {
	r := e.open(path, headers...)
	r.Close()
	return r
}

// try sends a request once for each of the summaries, like "200 1, 200 0, 429 0", and returns the last reply.
func (e entry) try(want, path string, headers ...string) (last reply, err error) {
	var got []string
	for range strings.SplitSeq(want, ", ") {
		last = e.send(path, headers...)
		got = append(got, last.summary)
	}
	if got := strings.Join(got, ", "); got != want {
		err = fmt.Errorf("%+v %s %.60q: got %s, want %s", e, path, headers, got, want)
	}
	return last, err
}

func (e entry) want(t *testing.T, want, path string, headers ...string) reply {
	t.Helper()
	last, err := e.try(want, path, headers...)
	if err != nil {
		t.Error(err)
	}
	return last
}

// await repeats that until it holds.
func (e entry) await(t *testing.T, want, path string, headers ...string) {
	t.Helper()
	await(t, path, func() error {
		_, err := e.try(want, path, headers...)
		return err
	})
}

const twice = "200 1, 200 0, 429 0"

func newUser() string { return fmt.Sprint("x-user: ", time.Now().UnixNano()) }

// awaitLimits waits until every listener counts.
func (p *patched) awaitLimits(t *testing.T) {
	t.Helper()
	for name, e := range entries {
		await(t, "limits on "+name, func() error {
			_, err := e.try(twice, "/limited", newUser())
			return err
		})
	}
}

// Each request counts once, and all Gateways and replicas share the bucket.
func (p *patched) testListeners(t *testing.T) {
	for _, e := range entries {
		user := newUser()
		edge.want(t, "200 1", "/limited", user)
		e.want(t, "200 0, 429 0", "/limited", user)
		e.want(t, "200", "/free")
		e.want(t, "402", "/paid")
	}
	for _, replica := range p.replicas {
		await(t, "calls to "+replica.GRPC, func() error {
			edge.send("/limited", newUser())
			if !regexp.MustCompile(`ratelimit_decisions_total{answer="ok".*"limited".*} [1-9]`).MatchString(get(t, "http://"+replica.Admin+"/metrics")) {
				return errors.New("it has decided nothing")
			}
			return nil
		})
	}
}

func testMaxDelay(t *testing.T) {
	gateways := []entry{edge, entries["another Gateway"]}
	kit.SendBurst(200, func(i int) http.Header { return gateways[i%2].send("/mail").header }).WantPaced(t, 20*time.Millisecond)
}

// A patch for a name that no listener has would make the policy's status say that it is not programmed.
func (p *patched) testNames(t *testing.T) {
	found := func(expression string, files ...string) (names []string) {
		for _, file := range files {
			for _, parts := range regexp.MustCompile(expression).FindAllStringSubmatch(kit.Read(t, file), -1) {
				names = append(names, parts[1])
			}
		}
		return slices.Compact(slices.Sorted(slices.Values(names)))
	}
	patches := found(`v3\.Listener\s+name: "(.+)"`, p.dir+"/resources/patch.yaml")
	listeners := found(`"name": "((?:default/|tcp-|udp-).+)",\s+"active_state"`, p.dumps(t)...)
	if diff := cmp.Diff(listeners, patches); diff != "" || len(listeners) != 8 {
		t.Errorf("of %d listeners (-listeners +patches):\n%s", len(listeners), diff)
	}
}

func (p *patched) lint(t *testing.T) (report string, err error) {
	t.Helper()
	out, err := exec.Command(serviceProgram(t), append([]string{"lint", "--policies", p.policies}, p.dumps(t)...)...).CombinedOutput()
	return string(out), err
}

// The only warnings are about the limit of a BackendTrafficPolicy, and two listeners with the default HTTP/2 windows.
// One has no ClientTrafficPolicy. The other is on an HTTP port of two merged Gateways, where Envoy Gateway rejects it.
func (p *patched) testLintPasses(t *testing.T) {
	report, err := p.lint(t)
	window := regexp.MustCompile(`delay +(listener default/(eg/http|first/shared)[,:] ){2}` +
		`the HTTP/2 connection window is 1 MiB, but 100 streams need 13 MiB`)
	if err != nil || !strings.Contains(report, "2 warn, 0 fail") || !strings.Contains(report, "no-fallback") || !window.MatchString(report) {
		t.Errorf("%v\n%s", err, report)
	}
}

func (p *patched) testLintFails(t *testing.T) {
	file := p.dir + "/resources/merged.yaml"
	kit.Write(t, file, strings.Replace(kit.Read(t, file), "port: 8011}", "port: 8011}, {name: new, protocol: HTTP, port: 8012}", 1))
	entry{port: 8012}.await(t, "200", "/blocked")
	report, err := p.lint(t)
	if err == nil || !strings.Contains(report, " 1 fail") || !regexp.MustCompile(`FAIL +patch +listener tcp-8012:`).MatchString(report) {
		t.Errorf("%v\n%s", err, report)
	}
}

func (p *patched) testProxies(t *testing.T) {
	await(t, "current proxies", func() error {
		state := get(t, "http://"+p.replicas[0].Admin+"/state")
		if !regexp.MustCompile(`"current": *[1-9],\s*"stale": *(null|\[\])`).MatchString(state) {
			return errors.New(state)
		}
		return nil
	})
}

func testAddress(t *testing.T) {
	forged := func(i int) string { return fmt.Sprint("x-forwarded-for: 198.51.100.", i) }
	for i, want := range strings.Split(twice, ", ") {
		for client := range 2 {
			entry{port: 8001, from: fmt.Sprint("127.0.1.", 1+client)}.want(t, want, "/address", forged(i))
			entry{port: 8002, proxied: fmt.Sprint("192.0.2.", 1+client)}.want(t, want, "/address", forged(i))
			entry{port: 8003}.want(t, want, "/address", fmt.Sprint(forged(i), ", 203.0.113.", 1+client))
		}
	}
}

// bearer returns the header with a JWT of one of the providers in jwt.yaml.
func (p *patched) bearer(t *testing.T, provider string, claims map[string]any) string {
	t.Helper()
	claims["iss"] = "https://" + provider + ".test"
	token, err := p.issuer.Sign(claims)
	if err != nil {
		t.Fatal(err)
	}
	return "authorization: Bearer " + token
}

func org(id any) map[string]any { return map[string]any{"org": map[string]any{"id": id}} }

func (p *patched) testClaims(t *testing.T) {
	edge.want(t, twice, "/jwt", p.bearer(t, "staff", org("acme")))
	edge.want(t, twice, "/jwt", p.bearer(t, "customers", org(12345678)))
	edge.want(t, twice, "/jwt", p.bearer(t, "customers", org(12345679)))
	admin := org("acme")
	admin[`rôles "x"`] = []string{"reader", "admin"}
	edge.want(t, "200", "/jwt", p.bearer(t, "staff", admin))
	edge.want(t, "429", "/jwt", p.bearer(t, "staff", map[string]any{}))
	edge.want(t, "403", "/jwt", p.bearer(t, "customers", map[string]any{"sub": "banned"}))
	if got := edge.want(t, "401", "/jwt"); got.body != "log in" {
		t.Errorf("the user's reply mapper has lost its effect: %q", got.body)
	}
}

func testAPIKey(t *testing.T) {
	edge.want(t, twice, "/key", "x-api-key: ann")
	edge.want(t, twice, "/key", "x-api-key: bob")
}

func (p *patched) testBeforeAuth(t *testing.T) {
	const origin = "https://app.test"
	denial := edge.want(t, "401 1, 401 0, 429 0", "/login", "authorization: Bearer wrong", "origin: "+origin)
	if got := denial.header.Values("access-control-allow-origin"); !slices.Equal(got, []string{origin}) {
		t.Errorf("the 429 allows the origins %q", got)
	}
	other := entry{port: 8001, from: "127.0.1.1"}
	allowed := other.want(t, "200 1", "/login", p.bearer(t, "staff", org("acme")), "origin: "+origin)
	if got := allowed.header.Values("access-control-allow-origin"); !slices.Equal(got, []string{origin}) {
		t.Errorf("the 200 allows the origins %q", got)
	}
}

// The route has bodyToExtAuth, and the requestBuffer of the page. Generate has seen neither.
func testSizeLimit(t *testing.T) {
	for size, want := range map[int]int{4096: http.StatusOK, 4097: http.StatusRequestEntityTooLarge, 30000: http.StatusRequestEntityTooLarge} {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", edge.port))
		kit.Check(t, err)
		if got := kit.Upload(t, conn, "/orders", size); got != want {
			t.Errorf("a body of %d bytes gets %d, want %d", size, got, want)
		}
	}
}

// Only one listener has that filter, and the others get the same patches.
func (p *patched) testBandwidthLimit(t *testing.T) {
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", edge.port))
	kit.Check(t, err)
	got := kit.UploadInParts(t, conn, "/upload", strings.Repeat("a", 30999), func() {}, "a")
	if size := got.Header.Get("x-size"); got.Status != http.StatusOK || size != "31000" {
		t.Errorf("got %d, and the backend has %s of 31000 bytes", got.Status, size)
	}
	throttled := 0
	for _, file := range p.admins {
		throttled += kit.Stat(t, strings.TrimSpace(kit.Read(t, file)), ".*http_bandwidth_limit.request_enabled")
	}
	if throttled != 1 {
		t.Errorf("a filter has throttled a request %d times, want once", throttled)
	}
}

func testRunning(t *testing.T) {
	first := edge.open("/running", hold)
	defer first.Close()
	if !strings.HasPrefix(first.summary, "200") {
		t.Fatalf("the first request gets %s", first.summary)
	}
	entries["another Gateway"].want(t, "429", "/running")
	first.Close()
	edge.await(t, first.summary, "/running")
}

func testExport(t *testing.T) {
	edge.want(t, "200 2", "/users/1?format=pdf", "cookie: sid=a", "x-usage: 2")
	edge.await(t, "429 0", "/users/1?format=pdf", "cookie: sid=a", "x-usage: 0")
	edge.want(t, "200 2", "/users/1?format=pdf", "cookie: sid=b", "x-usage: 0")
}

// Envoy Gateway allows 5 requests of all users, and the policy 2 of each. The headers are those of the tighter limit.
func testBesideOwnLimits(t *testing.T) {
	for _, path := range []string{"/global", "/local"} {
		if got := edge.want(t, twice, path, newUser()).header.Values("x-ratelimit-limit"); len(got) != 1 || got[0][0] != '2' {
			t.Errorf("%s: x-ratelimit-limit is %q, want that of the policy", path, got)
		}
		edge.want(t, "200 1", path, newUser())
		if got := edge.want(t, "200 0", path, newUser()).header.Values("x-ratelimit-limit"); len(got) != 1 || got[0][0] != '5' {
			t.Errorf("%s: x-ratelimit-limit is %q, want that of Envoy Gateway", path, got)
		}
		edge.want(t, "429 0", path, newUser())
	}
}

// processor reports the number in the body of a response as Envoy AI Gateway 1.1 reports tokens: as dynamic metadata in
// its answer to the last part of the body.
type processor struct{}

func startProcessor(t *testing.T) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:3001")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	extprocv3.RegisterExternalProcessorServer(server, processor{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
}

func (processor) Process(stream extprocv3.ExternalProcessor_ProcessServer) error {
	var body []byte
	for {
		part, err := stream.Recv()
		if err != nil {
			return err
		}
		answer := &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_ResponseBody{}}
		if part.GetResponseHeaders() != nil {
			answer.Response = &extprocv3.ProcessingResponse_ResponseHeaders{}
		}
		if body = append(body, part.GetResponseBody().GetBody()...); part.GetResponseBody().GetEndOfStream() {
			tokens, _ := strconv.Atoi(string(body))
			answer.DynamicMetadata, _ = structpb.NewStruct(map[string]any{
				"io.envoy.ai_gateway": map[string]any{"llm_total_token": tokens},
			})
		}
		if err := stream.Send(answer); err != nil {
			return err
		}
	}
}

// The budget is a million tokens, and the estimate 1,000.
func (p *patched) testBudget(t *testing.T) {
	const path = "/v1/chat/completions"
	ann, bob := p.bearer(t, "staff", map[string]any{"sub": "ann"}), p.bearer(t, "staff", map[string]any{"sub": "bob"})
	edge.want(t, "200 999000", path, ann, "x-usage: 600000")
	edge.await(t, "200 399000", path, ann, "x-usage: 0")
	edge.await(t, "200 399000", path, ann, "x-usage: 0") // The estimate is refunded.
	edge.send(path, ann, "x-usage: 400000")
	edge.await(t, "429 0", path, ann, "x-usage: 0")
	edge.want(t, "200 999000", path, bob, "x-usage: 0")
}

func (p *patched) testReload(t *testing.T) {
	edge.want(t, "200", "/new")
	before := kit.Read(t, p.policies)
	kit.Write(t, p.policies, strings.Replace(before, "{path: /blocked}", "[{path: /blocked}, {path: /new}]", 1))
	edge.await(t, "429, 429, 429, 429", "/new")
	kit.Write(t, p.policies, before)
	edge.await(t, "200, 200, 200, 200", "/new")
}

// wantUnavailable checks the 503 of fail_closed, which a responseOverride takes for one.
func wantUnavailable(t *testing.T) {
	t.Helper()
	for name, e := range entries {
		if got := e.want(t, "503", "/limited", newUser()); !strings.Contains(got.body, `"rate limiter unavailable"`) {
			t.Errorf("%s: the body is %q", name, got.body)
		}
		e.want(t, "200", "/free")
	}
	if got := edge.want(t, "503", "/limited/override", newUser()); got.body != "come back later" {
		t.Errorf("with a responseOverride, the body is %q", got.body)
	}
	edge.want(t, "503", "/login")
}

func (p *patched) testRedisDown(t *testing.T) {
	if got := edge.want(t, "200 1, 200 0, 429", "/limited/override", newUser()); got.body != "slow down" {
		t.Errorf("with a responseOverride, the body of the 429 is %q", got.body)
	}
	p.redis.Kill()
	defer p.awaitLimits(t)
	defer p.redis.Restart()
	wantUnavailable(t)
	statuses, user := map[string]int{}, newUser()
	for range 10 {
		statuses[edge.send("/open", user).summary[:3]]++
	}
	if passed := statuses["200"]; passed < 1 || passed > 2*len(p.replicas) || passed+statuses["429"] != 10 {
		t.Errorf("fail_open: got %v, want at most the limit from each replica, and then 429", statuses)
	}
	p.awaitStat(t, "membership_degraded", 2*len(p.admins))
	for range 20 { // The end of each request returns to the replica that holds its slot.
		calls := p.stat(t, "upstream_rq_200")
		if got := edge.send("/one").summary; !strings.HasPrefix(got, "200") {
			t.Fatalf("a sequential client gets %s", got)
		}
		p.awaitStat(t, "upstream_rq_200", calls+3) // before and after authentication, and at the end
	}
}

// stat adds up a statistic of the service's cluster in all Envoys.
func (p *patched) stat(t *testing.T, name string) (sum int) {
	for _, file := range p.admins {
		sum += kit.Stat(t, strings.TrimSpace(kit.Read(t, file)), "cluster.ratelimit_generated."+name)
	}
	return sum
}

func (p *patched) awaitStat(t *testing.T, name string, want int) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprint(name, " to be ", want), func() bool { return p.stat(t, name) == want })
}

func tryCountedOnce() error {
	for range 3 {
		if _, err := edge.try("200 1, 200 0, 429 0", "/limited", newUser()); err != nil {
			return err
		}
	}
	return nil
}

func (p *patched) testReplicaWithoutRedis(t *testing.T) {
	restartWith := func(redis *labtest.Server) {
		kit.Check(t, p.replicas[0].Kill())
		p.replicas[0] = kit.Service(p.t, p.replicas[0].GRPC, p.policies, redis)
	}
	p.awaitStat(t, "membership_degraded", 0)
	gone := kit.Redis(t)
	gone.Kill()
	restartWith(gone)
	p.awaitStat(t, "membership_degraded", len(p.admins))
	if err := tryCountedOnce(); err != nil {
		t.Error(err)
	}
	restartWith(p.redis)
	p.awaitStat(t, "membership_healthy", 2*len(p.admins))
}

func (p *patched) testReplicaDown(t *testing.T) {
	kit.Check(t, p.replicas[0].Kill())
	for _, file := range p.admins { // Until Envoy has seen its connections close, a call on one of them is not repeated.
		kit.AwaitPage(t, strings.TrimSpace(kit.Read(t, file)), "/clusters", "::"+p.replicas[0].GRPC+"::cx_active::0")
	}
	const gaveUp = "upstream_rq_retry_limit_exceeded"
	before := p.stat(t, gaveUp)
	err := tryCountedOnce() // The health checks have not failed yet.
	// Each of the 11 tries picks one of two replicas, so one call in 2,048 meets only the dead one.
	if err != nil && p.stat(t, gaveUp) == before+1 {
		err = tryCountedOnce()
	}
	if err != nil {
		t.Error(err)
	}
	p.awaitLimits(t)
}

func (p *patched) testServiceDown(t *testing.T) {
	for _, replica := range p.replicas {
		_ = replica.Kill() // One may have ended.
	}
	wantUnavailable(t)
	if got := edge.want(t, "200, 200, 429", "/open", newUser()); got.header.Get("retry-after") != "60" {
		t.Errorf("the outage rules answer with %v, want retry-after", got.header)
	}
	edge.want(t, "200, 200, 429", "/jwt", p.bearer(t, "staff", org("acme")))
	edge.want(t, "200", "/jwt", p.bearer(t, "customers", org("other")))
	p.startReplicas(t)
	p.awaitLimits(t)
}

// With patches for both schemes, no request passes while Envoy Gateway renames the listeners.
func (p *patched) testNameScheme(t *testing.T) {
	if err := p.controller.Stop(); err != nil {
		t.Fatal(err)
	}
	p.generate(t, "--name-scheme", "both")
	p.flags = "XDSNameSchemeV2"
	p.startController(t)
	await(t, "the new names", func() error {
		if got := edge.send("/blocked"); got.summary == "200" {
			t.Error("a request has passed")
		}
		for _, dump := range p.dumps(t) {
			if !strings.Contains(kit.Read(t, dump), `"name": "tcp-`) {
				return errors.New("an Envoy has the old ones")
			}
		}
		return nil
	})
	p.awaitLimits(t)

	p.generate(t) // The scheme is that of the configuration.
	p.testNames(t)
}
