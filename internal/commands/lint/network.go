package lint

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// networkLimit is a ratelimit filter for TCP connections or Thrift calls.
type networkLimit struct {
	listener *listener
	// fields is nil if the configuration comes by ECDS.
	fields map[string]any
}

func isNetworkLimit(typeURL string) bool {
	return strings.Contains(typeURL, ".filters.network.") && strings.HasSuffix(typeURL, ".ratelimit.v3.RateLimit")
}

// addNetworkLimits finds those in a network filter, at any depth.
func (c *config) addNetworkLimits(of *listener, f *listenerv3.Filter) {
	if slices.ContainsFunc(f.GetConfigDiscovery().GetTypeUrls(), isNetworkLimit) {
		c.networkLimits = append(c.networkLimits, networkLimit{listener: of})
	}
	if !strings.Contains(string(f.GetTypedConfig().GetValue())+f.GetTypedConfig().GetTypeUrl(), ".ratelimit.v3.") {
		return
	}
	var decoded any
	text, _ := protojson.Marshal(f.GetTypedConfig()) // Types that are not linked in have become Structs.
	_ = json.Unmarshal(text, &decoded)
	for _, fields := range networkLimitsBelow(decoded) {
		c.networkLimits = append(c.networkLimits, networkLimit{of, fields})
	}
}

func networkLimitsBelow(v any) (found []map[string]any) {
	for _, element := range listOf(v) {
		fields, _ := element.(map[string]any)
		if isNetworkLimit(fmt.Sprint(fields["@type"])) {
			found = append(found, fields)
		} else if value, ok := fields["value"].(map[string]any); ok && isNetworkLimit(fmt.Sprint(fields["type_url"])) {
			found = append(found, value)
		}
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			found = append(found, networkLimitsBelow(fields[name])...)
		}
	}
	return found
}

// network checks the ratelimit filters for TCP and Thrift. Beside HTTP filters, their findings are notes: they may call
// another service, which the policies say nothing about.
func (l *linter) network(isBesideHTTP bool) {
	others := l.results
	l.results = nil
	for _, n := range l.networkLimits {
		l.networkLimit(n)
	}
	found := l.results
	l.results = others
	for _, r := range found {
		isRepeated := slices.ContainsFunc(others, func(o report.Result) bool {
			return o.Reason == r.Reason && slices.Equal(o.Where, r.Where)
		})
		if isBesideHTTP && r.Status >= report.Warn {
			r.Status = report.Pass
		}
		if !isRepeated {
			l.results.Add(r)
		}
	}
}

func (l *linter) networkLimit(n networkLimit) {
	// The HTTP filter has the same settings, and a call has the same descriptors.
	config, call, where := &ratelimitv3.RateLimit{}, &rlsv3.RateLimitRequest{}, n.listener.name
	if n.fields == nil || cmp.Or(istioDialect.decode(n.fields, config), istioDialect.decode(n.fields, call)) != nil {
		l.add(report.Skip, "network", where, "its ratelimit filter for TCP or Thrift comes by ECDS or is invalid, "+
			"and was not checked")
		return
	}
	q := question{config: config, domain: config.GetDomain()}
	l.timeout("ratelimit filter of "+where, q)
	l.cluster(&route{listener: n.listener}, config.GetRateLimitService().GetGrpcService())
	if len(call.GetDescriptors()) == 0 {
		l.add(report.Skip, "network", where, "the descriptors of its Thrift routes were not compared with the policies")
	}
	if l.set == nil {
		return
	}
	domain := l.set.Domain(q.domain)
	if domain == nil {
		l.fail("no-policy", where, "no policy has the domain "+q.domain+": its traffic passes without a limit")
		return
	}
	for _, p := range domain.Policies() {
		l.mayBeSent[p] = l.mayBeSent[p] || len(call.GetDescriptors()) == 0 && p.Spec == nil
	}
	for _, d := range call.GetDescriptors() {
		var entries []entry
		for _, e := range d.GetEntries() {
			entries = append(entries, entry{key: e.GetKey(), value: fixed(e.GetValue())})
		}
		l.connectionLimit(where, q, entries, d.GetLimit() != nil)
	}
}

// connectionLimit compares a descriptor of a TCP filter with the policies.
func (l *linter) connectionLimit(where string, q question, entries []entry, hasOwnLimit bool) {
	found := governing(l.set.Domain(q.domain), entries)
	if found == nil && !hasOwnLimit {
		l.noPolicy(where, q.domain, entries)
	}
	for _, p := range found {
		l.mayBeSent[p] = true
		if p.IsRunning() || p.Running != nil {
			l.warn("running/network", where, "a closed connection keeps its slot in policy "+p.Endpoint.ID)
		}
		if p.Endpoint.FailMode == limit.FailClosed && isEnforced(p) && !q.denies() {
			l.fail("fail-mode/network", where, "policy "+p.Endpoint.ID+" fails closed, but Envoy accepts its connections "+
				"while Redis or the service is down")
		}
	}
}

// unlimitedBesideNetwork is for files in which no HTTP listener has a ratelimit filter. That would be an error, if
// there were none for TCP or Thrift either.
func (l *linter) unlimitedBesideNetwork() {
	if l.set == nil || l.networkLimits == nil {
		return
	}
	isForHTTP := func(domain string) bool { return len(manifest.Matched(l.set.Domain(domain))) > 0 }
	if !slices.ContainsFunc(l.set.Domains(), isForHTTP) {
		return
	}
	for _, listener := range l.listeners {
		l.note("no-limit/http", listener.name, "it has no ratelimit filter, so the policies with match or per limit nothing")
	}
}
