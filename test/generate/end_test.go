package generate_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// endings is Envoy with ext_authz, and a backend that speaks HTTP/2. The query says what each of them does.
const endings = `admin: {address: {socket_address: {address: 127.0.0.1, port_value: $ADMIN}}}
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: $EDGE}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - {match: {prefix: /}, route: {cluster: backend, timeout: 0s}}
          http_filters:
          - name: auth
            typed_config:
              "@type": $TYPE.filters.http.ext_authz.v3.ExtAuthz
              http_service: {server_uri: {uri: "http://auth", cluster: backend, timeout: 60s}, path_prefix: /auth}
          - name: jwt
            typed_config:
              "@type": $TYPE.filters.http.jwt_authn.v3.JwtAuthentication
              providers: {down: {remote_jwks: {http_uri: {uri: "http://down/", cluster: down, timeout: 60s}}}}
              rules: [{match: {path: /login/jwt}, requires: {provider_name: down}}]
          - name: page
            typed_config:
              "@type": $TYPE.filters.http.fault.v3.HTTPFault
              abort: {http_status: 200, percentage: {numerator: 100}}
              headers: [{name: ":path", string_match: {suffix: /page}}]
          - name: usage
            typed_config:
              "@type": $TYPE.filters.http.header_to_metadata.v3.Config
              response_rules:
              - {header: x-in, on_header_present: {metadata_namespace: llm, key: in, type: NUMBER}}
              - {header: x-out, on_header_present: {metadata_namespace: llm, key: out, type: NUMBER}}
          - name: done
            typed_config:
              "@type": $TYPE.filters.http.lua.v3.Lua
              default_source_code:
                inline_string: |
                  function envoy_on_response(r)
                    local value = ({zero = 0, negative = -1, empty = "", no = false, map = {a = 1}})[r:headers():get("x-done") or ""]
                    if value ~= nil then r:streamInfo():dynamicMetadata():set("llm", "done", value) end
                  end
          - name: router
            typed_config: {"@type": $TYPE.filters.http.router.v3.Router}
  clusters:
  - name: backend
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": $TYPE.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: $BACKEND}}}}]}]
  - name: down
    load_assignment:
      cluster_name: down
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: $DOWN}}}}]}]
`

// endingBackend answers as the query says.
func endingBackend(w http.ResponseWriter, r *http.Request) {
	q, statusKey := r.URL.Query(), "status"
	if strings.HasPrefix(r.URL.Path, "/auth") {
		q, statusKey = map[string][]string{"auth": q["auth"]}, "auth"
	}
	w.Header()["X-In"], w.Header()["X-Out"], w.Header()["X-Done"] = q["in"], q["out"], q["done"]
	if q.Has("grpc") {
		w.Header().Set("Content-Type", "application/grpc")
		defer w.Header().Set(http.TrailerPrefix+"Grpc-Status", q.Get("grpc"))
	}
	if status, err := strconv.Atoi(q.Get(statusKey)); err == nil {
		w.WriteHeader(status)
	}
	fmt.Fprint(w, q.Get("body"))
	_ = http.NewResponseController(w).Flush()
	if q.Has("cancel") {
		<-r.Context().Done()
	}
}

// This test is about what a response says: gRPC statuses, reset_status and sums. endings_test.go has the ways to end.
func TestTheEndOfARequestDecidesItsCost(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("needs Envoy and Redis")
	}
	policy := func(id, cost string) string {
		return fmt.Sprintf("endpoint_id: %s, match: {path_prefix: /%[1]s}, before_auth: true, cost: {%s}, max_cost: 50, %s",
			id, cost, daily(1000))
	}
	addrs := kit.Addresses(t, 3)
	s := &stack{client: client{t: t, addr: addrs[0]}, redis: kit.Redis(t), policies: kit.TempFile(t, "policies.yaml", file(
		"endpoint_id: witness, match: {path_prefix: /}, before_auth: true, running: {limit: 9, for_at_most: 1h}", // It counts the ends.
		policy("login", "response_status: [4xx], reset_status: [!!str 200, 404], estimate: 30"),
		policy("chat", "response_metadata: {'llm:in': 0.5, 'llm:out': 1.5}, estimate: 20"),
		policy("stream", "response_metadata: {'llm:in': 2, 'llm:out': 0}, included: {'llm:out': 'llm:in'}, final: 'llm:done', estimate: 20"),
		policy("draft", "response_header: {x-in: 1, x-out: 2}, estimate: 20"),
	))}
	s.service = kit.Service(t, kit.Address(t), s.policies, s.redis)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	server := httptest.NewUnstartedServer(http.HandlerFunc(endingBackend))
	server.Config.Protocols = transport.Protocols
	server.Start()
	t.Cleanup(server.Close)
	kit.Envoy(t, addrs[1], kit.Generate(t, kit.Binary(t), s.policies, s.service.GRPC, strings.NewReplacer(
		"$EDGE", kit.Port(addrs[0]), "$ADMIN", kit.Port(addrs[1]), "$DOWN", kit.Port(addrs[2]),
		"$BACKEND", kit.Port(server.Listener.Addr().String()), "$TYPE", "type.googleapis.com/envoy.extensions",
	).Replace(endings)))

	const reset = -1
	used, jwt := map[string]int{}, must(kit.Issuer(t, t.TempDir()).Sign(map[string]any{"sub": "ann"}))
	for i, c := range []struct {
		request string
		cost    int
	}{
		{"/login?status=401", 1},
		{"/login?auth=401", 1},
		{"/login?auth=500", 0},
		{"/login/jwt", 0},
		{"/login?grpc=16", 1},
		{"/login?grpc=16&body=message", 1},
		{"/login?grpc=0&cancel", 30},
		{"/login?grpc=0&body=message&cancel", 0},
		{"/login/page", 0},
		{"OPTIONS /login", 0},
		{"/login", reset},
		{"/login?status=418", 1},
		{"/login?status=404", reset},
		{"/login?status=418", 1},
		{"/login?grpc=0&body=message", reset},

		{"/chat?in=3&out=3", 6},
		{"/chat?out=3", 5},
		{"/chat", 20},
		{"/chat?in=0", 0},
		{"/chat?in=60&body=event&cancel", 30},
		{"/draft?in=1&out=2", 5},

		{"/stream?in=5&out=2", 6},
		{"/stream?in=1&body=event&cancel", 20},
		{"/stream?in=1&body=event&cancel&done=zero", 2},
		{"/stream?in=1&body=event&cancel&done=negative", 2},
		{"/stream?in=1&body=event&cancel&done=empty", 2},
		{"/stream?in=1&body=event&cancel&done=no", 2},
		{"/stream?in=1&body=event&cancel&done=map", 2},
	} {
		method, _, path := split(c.request)
		ctx, cancel := context.WithCancel(t.Context())
		r := must(http.NewRequestWithContext(ctx, method, "http://"+s.addr+path, nil))
		r.Header.Set("Authorization", "Bearer "+jwt)
		client := http.DefaultTransport
		if strings.Contains(path, "grpc") {
			client = transport
		}
		if response, err := client.RoundTrip(r); err == nil {
			if !strings.Contains(path, "cancel") {
				_, _ = io.Copy(io.Discard, response.Body)
			} else if strings.Contains(path, "body") {
				_, _ = response.Body.Read(make([]byte, 1))
			}
			response.Body.Close()
		}
		cancel()
		s.awaitMetric(fmt.Sprint(`ratelimit_decisions_total{answer="ok".*"witness".*} `, 2*(i+1)))

		id := strings.FieldsFunc(path, func(r rune) bool { return r == '/' || r == '?' })[0]
		if used[id] += c.cost; c.cost == reset {
			used[id] = 0
		}
		if out, _, err := s.run("bucket", "--redis", s.redis.URL(), "endpoint_id="+id); !strings.Contains(out, fmt.Sprintf(" %d of 1000", 1000-used[id])) {
			t.Fatalf("after %s: got %s, %v, want %d used", c.request, out, err, used[id])
		}
	}
}
