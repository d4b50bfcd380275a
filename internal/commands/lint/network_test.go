package lint_test

import (
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

func TestRun_ChecksFiltersForTCPAndThrift(t *testing.T) {
	const (
		network  = `"@type": type.googleapis.com/envoy.extensions.filters.network.`
		settings = "ratelimit.v3.RateLimit, domain: db, timeout: 1s, " +
			"rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: limits}}}"
		connections = network + settings + `, descriptors: [{entries: [{key: peer, value: "%DOWNSTREAM_REMOTE_ADDRESS%"}]}]`
		calls       = network + "thrift_proxy.v3.ThriftProxy, thrift_filters: [{typed_config: {" + network +
			"thrift_proxy.filters." + settings + "}}]"
		tcp = "static_resources: {clusters: [{name: limits, http2_protocol_options: {}}], " +
			"listeners: [{name: db, filter_chains: [{filters: [{typed_config: {" + connections + "}}]}]}]}"
		policies = "domain: db\npolicies: [{endpoint_id: a, descriptor: [{key: peer}], " +
			"sliding_window: {limit: 3, window: 1h}, fail_mode: fail_open}]"
	)
	set := load(t, policies)
	for name, c := range map[string]struct{ file, want string }{
		"a sound filter":  {tcp, ""},
		"another key":     {edited(t, tcp, "key: peer", "key: other"), "no-policy"},
		"another domain":  {edited(t, tcp, "domain: db", "domain: other"), "no-policy"},
		"no cluster":      {edited(t, tcp, "{name: limits", "{name: other"), "cluster"},
		"a short timeout": {edited(t, tcp, "1s", "0.001s"), "timeout"},
		"Thrift":          {edited(t, tcp, connections, calls), "network"},
	} {
		finds(t, name, set, c.file, c.want)
	}
	finds(t, "fail_closed", load(t, edited(t, policies, "fail_open", "fail_closed")), tcp, "fail-mode")
	notes(t, "beside HTTP", nil, sound+"\n---\n"+edited(t, tcp, "1s", "0.001s"), "timeout")

	both := edited(t, tcp, "listeners: [", "listeners: [{name: web, filter_chains: [{filters: [{typed_config: {"+network+
		"http_connection_manager.v3.HttpConnectionManager}}]}]}, ")
	finds(t, "an HTTP listener that no policy is for", set, both, "")
	forHTTP := load(t, edited(t, policies, "policies: [", "policies: [{endpoint_id: web, match: {path: /}, always: deny}, "))
	got, err := run(t, forHTTP, both)
	isNote := func(r report.Result) bool {
		return r.Check == "no-limit" && r.Status == report.Pass && r.Where[0] == "listener web"
	}
	if err != nil || !slices.ContainsFunc(got.Results, isNote) {
		t.Errorf("an HTTP listener without filters gets no note: %v %+v", err, got.Results)
	}
}
