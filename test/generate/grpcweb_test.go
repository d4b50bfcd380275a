package generate_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const grpcWeb = `- {name: web, typed_config: {"@type": $TYPE.filters.http.grpc_web.v3.GrpcWeb}}`

// grpcStatuses makes a call, and returns grpc-status, the code in the details if there are any, and grpc-message.
func grpcStatuses(c client, path, contentType string) string {
	reply := kit.Client{URL: "http://" + c.addr}.Send(c.t, "POST "+path, "content-type: "+contentType)
	got := strings.Join(reply.Header.Values("Grpc-Status"), ",")
	if encoded := reply.Header.Get("Grpc-Status-Details-Bin"); encoded != "" {
		var details status.Status
		kit.Check(c.t, proto.Unmarshal(must(base64.RawStdEncoding.DecodeString(encoded)), &details))
		got += fmt.Sprint(" ", details.GetCode())
	}
	return got + " " + reply.Header.Get("Grpc-Message")
}

func TestAGRPCDenialHasOneStatusWithEveryFilter(t *testing.T) {
	t.Parallel()
	oneIn := func(id, more string) string {
		return "endpoint_id: " + id + ", match: {path: /" + id + "}, token_bucket: {rate: 1/59s, burst: 1}" + failOpen + more
	}
	s := setup{filters: grpcWeb}.start(t, file(oneIn("bare", ""), oneIn("paid", ", response: {status: 402, body: 'no 100%'}")))
	// This Envoy has the default settings of the ratelimit filter, which make UNAVAILABLE of a denial.
	at := kit.Addresses(t, 2)
	plain := strings.Replace(kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend))), "http_filters:\n",
		"http_filters:\n          "+grpcWeb+`
          - {name: limits, typed_config: {"@type": $TYPE.filters.http.ratelimit.v3.RateLimit, domain: mesh, timeout: 30s,
            rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: limits}}},
            rate_limits: [{actions: [{generic_key: {descriptor_key: ratelimit.request, descriptor_value: plain}},
              {request_headers: {header_name: ":path", descriptor_key: path}},
              {request_headers: {header_name: content-type, descriptor_key: header.content-type}}]}]}}
`, 1) + `  - {name: limits, http2_protocol_options: {}, load_assignment: {cluster_name: limits,
    endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: ` + kit.SocketAddress(s.service.GRPC) + "}}}]}]}}\n"
	kit.Envoy(t, at[0], strings.ReplaceAll(plain, "$TYPE", "type.googleapis.com/envoy.extensions"))

	// The first call of each loop takes the token, if there is one.
	denial := func(c client, path, contentType string) string {
		grpcStatuses(c, path, contentType)
		return grpcStatuses(c, path, contentType)
	}
	for name, c := range map[string]client{"generated": s.client, "plain": {t: t, addr: at[1]}} {
		for _, contentType := range []string{"application/grpc", "application/grpc-web+proto", "application/grpc-web-text"} {
			for path, want := range map[string]string{"/bare": "8 8 ", "/paid": "8 8 no 100%25"} {
				if got := denial(c, path, contentType); strings.ReplaceAll(got, "%20", " ") != want {
					t.Errorf("%s, %s of %s: got %q, want %q", name, path, contentType, got, want)
				}
			}
		}
	}
	s.killService()
	for contentType, want := range map[string]string{
		"application/grpc+proto": "8 8 local_rate_limited", "application/grpc-web+proto": "14 local_rate_limited",
	} {
		if got := denial(s.client, "/bare", contentType); got != want {
			t.Errorf("%s while the service is down: got %q, want %q", contentType, got, want)
		}
	}
}

func TestThePastedMapperAnswersOnlyAGRPCWebDenialWith200(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: rate, match: {path: /rate}, "+daily(1),
		"endpoint_id: paid, match: {path: /paid}, response: {status: 402}, "+daily(1)))
	mapper := inFlowStyle(t, excerpt.GRPCWebMapper.Text(t))
	s.serve(bootstrapOf("", httpListener{filters: httpFilter("grpc_web.v3.GrpcWeb", ""), manager: mapper}))
	web := []string{"content-type: application/grpc-web+proto", "x-grpc-web: 1"}
	if got := s.statuses("200 200", "POST /rate", web...).header.Get("Grpc-Status"); got != "8" {
		t.Errorf("the denial has the gRPC status %q", got)
	}
	s.statuses("429", "/rate")
	s.statuses("200 402", "POST /paid", web...)
	s.killService()
	s.statuses("503", "POST /rate", web...)
}
