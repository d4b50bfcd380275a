//go:build slow

package generate_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Each request has 10 pages. A backend that reports says that it has used 7 tokens, and left 4 pages unread.
const pages, reportedTokens, unreadPages, estimatedTokens = 10, 7, 4, 20

// costKinds has a policy for each kind of cost. All of them cover every request.
var costKinds = map[string]string{
	"plain":              "1",
	"header":             "{header: x-pages}",
	"refund":             "{header: x-pages, refund_header: x-unread}",
	"usage":              "{response_header: x-used}",
	"usage.estimated":    "{response_header: x-used, estimate: 20}",
	"metadata":           "{response_metadata: 'llm:used'}",
	"metadata.estimated": "{response_metadata: 'llm:used', estimate: 20}",
	"status":             "{response_status: [101, 2xx]}",
	"status.estimated":   "{response_status: [101, 2xx], estimate: 20}",
}

// price is a cost without and with an estimate.
type price struct{ bare, estimated int64 }

func exactly(tokens int64) price { return price{tokens, tokens} }

// bill is a row of the table "Requests that fail or are cancelled" in docs/reference/cost.md.
type bill struct {
	usage, metadata, status price
	pages                   int64
}

var (
	theEstimate = price{0, estimatedTokens}
	asReported  = exactly(reportedTokens)

	served      = bill{asReported, asReported, exactly(1), pages - unreadPages}
	unreported  = bill{theEstimate, theEstimate, exactly(0), pages}
	unreached   = bill{}
	rejected    = bill{pages: pages}
	leftEarly   = bill{status: theEstimate, pages: pages}
	leftWaiting = bill{theEstimate, theEstimate, theEstimate, pages}
	cutOff      = bill{asReported, price{reportedTokens, estimatedTokens}, exactly(1), pages - unreadPages}
	// The first response reports nothing, so its estimate stays.
	redirected = bill{
		price{reportedTokens, estimatedTokens + reportedTokens},
		price{reportedTokens, estimatedTokens + reportedTokens},
		exactly(1), pages,
	}
)

// byPolicy returns what each policy has charged in the end, when the slot is free.
func (b bill) byPolicy() map[string]int64 {
	return map[string]int64{
		"running": 0, "plain": 1, "header": pages, "refund": b.pages,
		"usage": b.usage.bare, "usage.estimated": b.usage.estimated,
		"metadata": b.metadata.bare, "metadata.estimated": b.metadata.estimated,
		"status": b.status.bare, "status.estimated": b.status.estimated,
	}
}

// ending is a way in which a request ends.
type ending struct {
	name string
	// path chooses a route of testdata/endings.yaml, and headers are added to the request.
	path, headers string
	// proxiesInterim chooses the listener that passes on the interim responses of the backend.
	proxiesInterim bool
	// endpoints are those of the cluster, by priority: up, down or mute. The default is up.
	endpoints string
	// cluster has more fields of the cluster.
	cluster string
	// auth is ext_authz, and backend has a handler for each request that the backend must receive.
	auth    http.HandlerFunc
	backend []http.HandlerFunc
	// body says when the client ends its body.
	body bodyEnd
	// statuses are those that the client reads.
	statuses []int
	// hangsUp is true if the client then closes its connection, instead of reading to the end.
	hangsUp bool
	bill    bill
}

type bodyEnd int

const (
	atOnce bodyEnd = iota
	// afterArrival starts the timeouts of the route only when the backend has the request.
	afterArrival
	never
	noBody
)

func answerWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func redirectWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "http://localhost/target", status) }
}

func reportUsage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("X-Used", fmt.Sprint(reportedTokens))
	w.Header().Set("X-Unread", fmt.Sprint(unreadPages))
	fmt.Fprint(w, "event")
	_ = http.NewResponseController(w).Flush()
}

func stall(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

func abort(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// awaitClient returns when the client has read the statuses of its ending.
func awaitClient(_ http.ResponseWriter, r *http.Request) {
	select {
	case <-r.Context().Value(rowKey{}).(*row).hasRead:
	case <-r.Context().Done():
	}
}

func inOrder(steps ...http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for _, step := range steps {
			step(w, r)
		}
	}
}

func allEndings() []ending {
	type does = []http.HandlerFunc
	const expect, upgrade = "expect: 100-continue\r\n", "connection: upgrade\r\nupgrade: websocket\r\n"
	return []ending{
		{name: "success", backend: does{reportUsage}, statuses: []int{200}, bill: served},
		{name: "error", backend: does{answerWith(500)}, statuses: []int{500}, bill: unreported},
		{name: "timeout", path: "timeout", backend: does{stall}, body: afterArrival, statuses: []int{504}, bill: unreported},
		{name: "timeout_of_a_try", path: "try", backend: does{stall}, body: afterArrival, statuses: []int{504}, bill: unreported},
		{name: "timeout_while_connecting", path: "timeout", endpoints: "mute", statuses: []int{504}, bill: unreached},
		{name: "reset", backend: does{abort}, statuses: []int{503}, bill: unreported},
		{name: "reset_in_the_body", backend: does{inOrder(reportUsage, awaitClient, abort)}, statuses: []int{200}, bill: cutOff},

		{name: "connection_refused", endpoints: "down", statuses: []int{503}, bill: unreached},
		{name: "connect_timeout", endpoints: "mute", cluster: "connect_timeout: 0.05s", statuses: []int{503}, bill: unreached},
		{name: "no_endpoint", endpoints: " ", statuses: []int{503}, bill: unreached},
		{name: "circuit_breaker", cluster: "circuit_breakers: {thresholds: [{max_requests: 0}]}", statuses: []int{503}, bill: unreached},

		{name: "filter_rejects", path: "guarded", auth: answerWith(401), statuses: []int{401}, bill: rejected},
		{name: "filter_fails", path: "guarded", auth: answerWith(500), statuses: []int{403}, bill: unreached},
		{name: "another_limit_denies", path: "denied", statuses: []int{429}, bill: rejected},

		{name: "continue", headers: expect, backend: does{reportUsage}, statuses: []int{100, 200}, bill: served},
		{name: "continue_and_no_connection", headers: expect, endpoints: "down", statuses: []int{100, 503}, bill: unreached},
		{name: "continue_and_hang-up", headers: expect, backend: does{stall}, statuses: []int{100}, hangsUp: true, bill: leftWaiting},
		{
			name: "continue_of_the_backend_and_hang-up", headers: expect, proxiesInterim: true,
			backend: does{stall}, body: never, statuses: []int{100}, hangsUp: true, bill: leftWaiting,
		},
		{
			name: "early_hints", proxiesInterim: true,
			backend: does{inOrder(answerWith(103), reportUsage)}, statuses: []int{103, 200}, bill: served,
		},
		{
			name: "early_hints_and_hang-up", proxiesInterim: true,
			backend: does{inOrder(answerWith(103), stall)}, statuses: []int{103}, hangsUp: true, bill: leftWaiting,
		},
		{
			name: "upgrade", headers: upgrade, backend: does{backend}, body: noBody, statuses: []int{101}, hangsUp: true,
			bill: bill{theEstimate, theEstimate, exactly(1), pages},
		},

		{name: "redirect", backend: does{redirectWith(302)}, statuses: []int{302}, bill: unreported},
		{name: "internal_redirect", backend: does{redirectWith(303), reportUsage}, statuses: []int{200}, bill: redirected},
		{
			name: "two_internal_redirects", backend: does{redirectWith(303), redirectWith(303), reportUsage},
			statuses: []int{200}, bill: redirected,
		},
		{name: "internal_redirect_and_hang-up", backend: does{redirectWith(303), stall}, hangsUp: true, bill: leftWaiting},

		{name: "hang-up_in_a_filter", path: "guarded", auth: stall, hangsUp: true, bill: leftEarly},
		{name: "hang-up_while_connecting", endpoints: "mute", hangsUp: true, bill: leftEarly},
		{name: "hang-up_in_the_upload", backend: does{stall}, body: never, hangsUp: true, bill: leftWaiting},
		{name: "hang-up_before_the_status", backend: does{stall}, hangsUp: true, bill: leftWaiting},
		{name: "hang-up_in_the_body", backend: does{inOrder(reportUsage, stall)}, statuses: []int{200}, hangsUp: true, bill: cutOff},
	}
}

// retriedEndings have two attempts. The second goes to the second endpoint, if there is one.
func retriedEndings() []ending {
	type does = []http.HandlerFunc
	return []ending{
		{name: "retry", path: "retry", backend: does{answerWith(500), reportUsage}, statuses: []int{200}, bill: served},
		{
			name: "retry_without_a_connection", path: "retry", endpoints: "up down",
			backend: does{answerWith(500)}, statuses: []int{503}, bill: unreported,
		},
		{
			name: "reset_and_refused", path: "retry", endpoints: "up down",
			backend: does{abort}, statuses: []int{503}, bill: unreported,
		},
		{
			name: "refused_and_reset", path: "retry", endpoints: "down up",
			backend: does{abort}, statuses: []int{503}, bill: unreported,
		},
		{
			name: "refused_and_hang-up_before_the_status", path: "retry", endpoints: "down up",
			backend: does{stall}, hangsUp: true, bill: leftWaiting,
		},
		{
			name: "hedge_refused", path: "hedge", endpoints: "up down",
			backend: does{stall}, body: afterArrival, statuses: []int{504}, bill: unreported,
		},

		{name: "refused_twice", path: "retry", endpoints: "down", statuses: []int{503}, bill: unreached},
		{
			name: "two_connect_timeouts", path: "retry", endpoints: "mute", cluster: "connect_timeout: 0.05s",
			statuses: []int{503}, bill: unreached,
		},
		{name: "refused_and_hang-up_while_connecting", path: "retry", endpoints: "down mute", hangsUp: true, bill: leftEarly},
	}
}

// row is one request: an ending over a transport.
type row struct {
	ending
	transport, id string
	// received counts what the backend has got.
	received atomic.Int64
	// The last handler, of the backend or else of ext_authz, closes arrived and waits for proceed.
	arrived, proceed, hasRead chan struct{}
}

type rowKey struct{}

// rows is the backend and ext_authz of all rows, by their ids.
type rows map[string]*row

func (all rows) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	row := all[r.Header.Get("X-Row")]
	handler, isLast := row.auth, true
	if !strings.HasPrefix(r.URL.Path, "/auth") {
		n := int(row.received.Add(1))
		if n > len(row.backend) {
			return
		}
		handler, isLast = row.backend[n-1], n == len(row.backend)
	}
	if isLast {
		close(row.arrived)
		<-row.proceed
	}
	if row.body == atOnce { // Go's server would close the connection on a body that it has not read.
		_, _ = io.Copy(io.Discard, r.Body)
	}
	handler(w, r.WithContext(context.WithValue(r.Context(), rowKey{}, row)))
}

// places has Envoy's address of each kind of endpoint: up, down, and mute, which never finishes a TLS handshake.
type places map[string]string

func socketAt(address string) string { return "socket_address: " + kit.SocketAddress(address) }

// serveTransports returns the places of each transport.
func serveTransports(t *testing.T, handler http.Handler, down string) map[string]places {
	dir := must(os.MkdirTemp("", "ends")) //nolint:usetesting // a socket's path must be short
	t.Cleanup(func() { os.RemoveAll(dir) })
	listen := func(network, address string) net.Listener {
		listener := must(net.Listen(network, address))
		t.Cleanup(func() { listener.Close() })
		return listener
	}
	server := &http.Server{Handler: handler, Protocols: new(http.Protocols), ReadHeaderTimeout: labtest.Timeout, ErrorLog: log.New(io.Discard, "", 0)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(func() { server.Close() })
	certificates := labtest.NewCertificates(t)
	pair := must(tls.LoadX509KeyPair(certificates.ServerCertFile, certificates.ServerKeyFile))
	plain, unix := listen("tcp", "127.0.0.1:0"), listen("unix", filepath.Join(dir, "up"))
	secure := tls.NewListener(listen("tcp", "127.0.0.1:0"), &tls.Config{Certificates: []tls.Certificate{pair}})
	for _, listener := range []net.Listener{plain, unix, secure} {
		go func() { _ = server.Serve(listener) }()
	}
	listen("unix", filepath.Join(dir, "mute"))
	mute := socketAt(listen("tcp", "127.0.0.1:0").Addr().String())

	tcp := places{"up": socketAt(plain.Addr().String()), "down": socketAt(down), "mute": mute}
	all := map[string]places{
		"http1": tcp, "http2": tcp, "unix": {}, "internal": {},
		"tls": {"up": socketAt(secure.Addr().String()), "down": socketAt(down), "mute": mute},
	}
	for kind := range tcp {
		all["unix"][kind] = fmt.Sprintf("pipe: {path: %q}", filepath.Join(dir, kind))
		all["internal"][kind] = "envoy_internal_address: {server_listener_name: " + kind + "}"
	}
	return all
}

// clusterYAML returns an item of clusters. It has a priority for each address.
func clusterYAML(name string, addresses []string, fields ...string) string {
	var endpoints []string
	for i, address := range addresses {
		endpoints = append(endpoints, fmt.Sprintf("{priority: %d, lb_endpoints: [{endpoint: {address: {%s}}}]}", i, address))
	}
	fields = append(fields, fmt.Sprintf("load_assignment: {cluster_name: %s, endpoints: [%s]}", name, strings.Join(endpoints, ", ")))
	return fmt.Sprintf("  - name: %s\n    %s\n", name, strings.Join(fields, "\n    "))
}

func (r *row) clusterYAML(at places, bridge string) string {
	var addresses []string
	for kind := range strings.FieldsSeq(cmp.Or(r.endpoints, "up")) {
		addresses = append(addresses, at[kind])
	}
	fields := []string{cmp.Or(r.cluster, "connect_timeout: 60s")}
	if r.transport == "tls" || strings.Contains(r.endpoints, "mute") {
		fields = append(fields, `transport_socket: {name: tls, typed_config: {"@type": $TYPE.transport_sockets.tls.v3.UpstreamTlsContext}}`)
	}
	if r.transport == "http2" {
		fields = append(fields, `typed_extension_protocol_options: {envoy.extensions.upstreams.http.v3.HttpProtocolOptions: `+
			`{"@type": $TYPE.upstreams.http.v3.HttpProtocolOptions, explicit_http_config: {http2_protocol_options: {allow_connect: true}}}}`)
		if r.name == "upgrade" {
			addresses = []string{socketAt(bridge)}
		}
	}
	return clusterYAML(r.id, addresses, fields...)
}

// endingsStack has the addresses that a row needs.
type endingsStack struct{ edge, interim, admin, api string }

func startEndings(t *testing.T, all rows, transports map[string]places) endingsStack {
	addrs := kit.Addresses(t, 5)
	s, bridge := endingsStack{edge: addrs[0], interim: addrs[1], admin: addrs[2], api: addrs[3]}, addrs[4]
	const common = "before_auth: true, per: {row: {header: x-row}}, "
	policies := []string{
		"endpoint_id: running, " + common + "running: {limit: 1, for_at_most: 1h}",
		"endpoint_id: denied, match: {path: /denied}, always: deny",
	}
	for id, cost := range costKinds {
		policies = append(policies, fmt.Sprintf("endpoint_id: %s, %scost: %s, sliding_window: {limit: 100, window: 1h}", id, common, cost))
	}
	path := kit.TempFile(t, "policies.yaml", file(policies...))
	service := kit.Service(t, kit.Address(t), path, kit.Redis(t), "--http", s.api)

	config := kit.Read(t, "testdata/endings.yaml") + clusterYAML("backend", []string{transports["http1"]["up"]}) +
		clusterYAML("mute", []string{transports["http1"]["mute"]})
	for _, r := range all {
		config += r.clusterYAML(transports[r.transport], bridge)
	}
	kit.Envoy(t, s.admin, kit.Generate(t, kit.Binary(t), path, service.GRPC, strings.NewReplacer(
		"$EDGE", kit.Port(s.edge), "$INTERIM", kit.Port(s.interim), "$BRIDGE", kit.Port(bridge), "$ADMIN", kit.Port(s.admin),
		"$TYPE", "type.googleapis.com/envoy.extensions",
	).Replace(config), "--listener", "edge,interim"))
	return s
}

// charges returns what each policy has charged a row. It is nil if the service has throttled the call.
func (s endingsStack) charges(t *testing.T, r *row) map[string]int64 {
	response := must(http.Post("http://"+s.api+"/v1/usage", "application/json", strings.NewReader(fmt.Sprintf(
		`{"domain": "mesh", "request": {"method": "POST", "url": "/", "headers": {"x-row": %q}}}`, r.id))))
	defer response.Body.Close()
	if response.StatusCode == http.StatusServiceUnavailable {
		return nil
	}
	var usage struct {
		Descriptors []struct {
			Policies []struct {
				ID     string `json:"policy"`
				Limits []struct{ Limit, Remaining, Debt int64 }
			}
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&usage); err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("/v1/usage: %s, %v", response.Status, err)
	}
	charges := map[string]int64{}
	for _, d := range usage.Descriptors {
		for _, p := range d.Policies {
			charges[p.ID] = p.Limits[0].Limit - p.Limits[0].Remaining + p.Limits[0].Debt
		}
	}
	return charges
}

// awaitSlots returns the charges of a row, once it has been counted and holds so many slots. One script call releases
// a slot and settles the costs. But /v1/usage reads the buckets one by one, so only a later read is sure to show both.
func (s endingsStack) awaitSlots(t *testing.T, r *row, slots int64) (charges map[string]int64) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("the request to hold %d slots", slots), func() bool {
		for range 2 {
			if charges = s.charges(t, r); charges["plain"] == 0 || charges["running"] != slots {
				return false
			}
		}
		return true
	})
	return charges
}

// play is the client of a row.
func (s endingsStack) play(t *testing.T, r *row) {
	const chunk, lastChunk = "4\r\nscan\r\n", "0\r\n\r\n"
	address := s.edge
	if r.proxiesInterim {
		address = s.interim
	}
	conn := must(net.Dial("tcp", address))
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
	method, rest := http.MethodPost, "transfer-encoding: chunked\r\n\r\n"+chunk
	switch r.body {
	case atOnce:
		rest += lastChunk
	case noBody:
		method, rest = http.MethodGet, "\r\n"
	case afterArrival, never:
	}
	fmt.Fprintf(conn, "%s /%s HTTP/1.1\r\nhost: localhost\r\nx-row: %s\r\nx-pages: %d\r\n%s%s", method, r.path, r.id, pages, r.headers, rest)

	proceed := sync.OnceFunc(func() { close(r.proceed) })
	defer proceed()
	switch {
	case r.backend != nil || r.auth != nil:
		select {
		case <-r.arrived:
		case <-time.After(labtest.Timeout):
			t.Fatalf("the backend has received %d of %d requests", r.received.Load(), len(r.backend))
		}
		s.awaitSlots(t, r, 1)
	case r.hangsUp:
		labtest.Eventually(t, "Envoy to connect", func() bool {
			pending := `cluster\.` + r.id + `\.upstream_rq_pending_`
			isLastAttempt := kit.Stat(t, s.admin, pending+"total") == len(strings.Fields(r.endpoints))
			return isLastAttempt && kit.Stat(t, s.admin, pending+"active") == 1
		})
		s.awaitSlots(t, r, 1)
	}
	proceed()
	if r.body == afterArrival {
		fmt.Fprint(conn, lastChunk)
	}

	in, body := bufio.NewReader(conn), io.Reader(http.NoBody)
	for _, want := range r.statuses {
		response, err := http.ReadResponse(in, nil)
		if err != nil || response.StatusCode != want {
			t.Fatalf("got %+v, %v, want the status %d", response, err, want)
		}
		body = response.Body
	}
	if r.hangsUp && r.statuses != nil {
		s.awaitSlots(t, r, 1)
	}
	close(r.hasRead)
	if !r.hangsUp {
		_, _ = io.Copy(io.Discard, body) // A reset in the body is an error.
	}
}

func TestEveryEnding_IsChargedForWhatTheBackendHasReceived(t *testing.T) {
	t.Parallel()
	all := rows{}
	transports := serveTransports(t, all, kit.Address(t))
	for transport := range transports {
		for _, e := range append(allEndings(), retriedEndings()...) {
			r := &row{
				ending: e, transport: transport, id: transport + "_" + e.name,
				arrived: make(chan struct{}), proceed: make(chan struct{}), hasRead: make(chan struct{}),
			}
			all[r.id] = r
		}
	}
	s := startEndings(t, all, transports)
	var running sync.WaitGroup
	turns := make(chan struct{}, 8) // Rows mostly wait, so more of them run at a time than t.Parallel allows.
	for _, r := range all {
		turns <- struct{}{}
		running.Go(func() {
			defer func() { <-turns }()
			t.Run(r.transport+"/"+r.name, func(t *testing.T) { s.check(t, r) })
		})
	}
	running.Wait()
}

func (s endingsStack) check(t *testing.T, r *row) {
	s.play(t, r)
	if diff := gocmp.Diff(r.bill.byPolicy(), s.awaitSlots(t, r, 0)); diff != "" {
		t.Errorf("charges (-want +got):\n%s", diff)
	}
	if got := r.received.Load(); got != int64(len(r.backend)) {
		t.Errorf("the backend has received %d requests, want %d", got, len(r.backend))
	}
}
