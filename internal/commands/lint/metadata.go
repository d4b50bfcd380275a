package lint

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// A filter that is in neither of these lists may write any dynamic metadata.
var (
	// ownNamespaceOnly are the filters that write nothing, or only the namespace envoy.filters.http.KIND.
	ownNamespaceOnly = []string{
		"adaptive_concurrency", "admission_control", "alpn", "api_key_auth", "aws_lambda", "aws_request_signing",
		"bandwidth_limit", "basic_auth", "buffer", "cache", "cache_v2", "cdn_loop", "compressor", "connect_grpc_bridge",
		"cors", "credential_injector", "csrf", "custom_response", "decompressor", "dynamic_forward_proxy", "fault",
		"gcp_authn", "grpc_field_extraction", "grpc_http1_bridge", "grpc_http1_reverse_bridge", "grpc_json_transcoder",
		"grpc_stats", "grpc_web", "header_mutation", "health_check", "ip_tagging", "jwt_authn", "local_ratelimit", "mcp",
		"oauth2", "on_demand", "peer_metadata", "rate_limit_quota", "ratelimit", "rbac", "router", "set_filter_state",
		"stateful_session", "stats", "tap",
	}
	// writingByRules are the filters whose configuration names each key that they write.
	writingByRules = []string{"header_to_metadata", "json_to_metadata", "set_metadata", "sse_to_metadata"}
)

var (
	// filterKind finds the kind in the type or the usual name of a filter of Envoy or Istio.
	filterKind = regexp.MustCompile(`^(?:type\.googleapis\.com/)?(?:envoy\.(?:extensions\.)?filters\.http\.|` +
		`istio\.envoy\.config\.filter\.http\.|io\.istio\.http\.)?(\w+)`)
	// externalLua matches a Lua filter that has code elsewhere.
	externalLua = regexp.MustCompile(`filename|\b(require|dofile|loadfile)\b`)
	// computedNamespace matches a Lua script that computes the namespace that it writes.
	computedNamespace = regexp.MustCompile(`:set\s*\(\s*([^"'\s]|["'][^"']*["']\s*\.\.)`)
)

// unlessComputed ends a finding, because the keys that a script puts together do not show in its text.
const unlessComputed = ", unless a script computes that key"

// wanted is dynamic metadata that a ratelimit filter sends.
type wanted struct {
	namespace string
	// key is the first of the path. If it is empty, any key will do.
	key string
	// atEnd is true if it is read when the request has ended, so that it may come from the response.
	atEnd bool
}

func wantedFor(a match.Attribute) (w wanted, isMetadata bool) {
	namespace, path, _ := strings.Cut(a.Field, ":")
	key, _, _ := strings.Cut(path, ":")
	w = wanted{namespace: namespace, key: key, atEnd: a.Source == match.ResponseMetadata}
	return w, w.atEnd || a.Source == match.Metadata || a.Source == match.MetadataValues
}

// unwrittenMetadata finds metadata of requests that the generated filters send, and that no route of a listener gets.
// One route is enough, because the policy may be only for that one. It leaves that of responses to unwrittenUsage.
func (l *linter) unwrittenMetadata(listener *listener, routes []*route) {
	type reading struct {
		stage     string
		attribute match.Attribute
	}
	seen := map[reading]bool{}
	for _, r := range routes {
		for _, s := range r.stages() {
			for _, a := range s.attributes() {
				w, isMetadata := wantedFor(a)
				if !isMetadata || seen[reading{s.filter, a}] {
					continue
				}
				seen[reading{s.filter, a}] = true
				mayGet := func(r *route) bool { return r.mayGet(w, s.filter) }
				switch isWritten := listener.partial || slices.ContainsFunc(routes, mayGet); {
				case w.atEnd:
					isWritten = isWritten || l.hasUpstreamFilters(listener)
					l.usages = append(l.usages, usage{listener.name, a.Field, isWritten})
				case !isWritten:
					l.add(r.statusOfUnwritten(a, s), "metadata/unwritten", listener.name, "no enabled filter in front of "+
						s.filter+" seems to write the metadata "+a.Field+", so every request lacks it"+unlessComputed)
				}
			}
		}
	}
}

// statusOfUnwritten is a warning for a condition on a namespace that no filter of the user's ahead of the stage names,
// not even a disabled one. Any other metadata that seems to be missing is only advice.
func (r *route) statusOfUnwritten(a match.Attribute, s stage) report.Status {
	all := r.listener.filters
	ahead := slices.Clone(all[:slices.Index(all, r.filters[s.position])])
	namespace, _, _ := strings.Cut(a.Field, ":")
	if a.Source == match.MetadataValues && r.namerOf(namespace, slices.DeleteFunc(ahead, isOurs)) == nil {
		return report.Warn
	}
	return report.Pass
}

// usage is metadata that a listener reports for a cost at the end of a request.
type usage struct {
	listener, field string
	isWritten       bool
}

// unwrittenUsage finds metadata of a cost that no listener gets. Often only one of them leads to the backend that
// reports it.
func (l *linter) unwrittenUsage() {
	isWritten := map[string]bool{}
	for _, u := range l.usages {
		isWritten[u.field] = isWritten[u.field] || u.isWritten
	}
	for _, u := range l.usages {
		if !isWritten[u.field] {
			l.note("metadata/unwritten", u.listener, "no enabled filter seems to write the metadata "+u.field+
				", so it is missing from the cost of every response"+unlessComputed)
		}
	}
}

// attributes returns what a stage sends about a request and about its end.
func (s stage) attributes() (all []match.Attribute) {
	entries := s.request.entries
	if s.receipt != nil {
		entries = slices.Concat(entries, s.receipt.entries)
	}
	for _, e := range entries {
		all = append(all, match.ParseKey(e.key))
	}
	return all
}

// hasUpstreamFilters tells whether the router or a cluster has HTTP filters, which see the response too.
func (c *config) hasUpstreamFilters(listener *listener) bool {
	return c.withFilters != nil || slices.ContainsFunc(listener.filters, func(f *httpFilter) bool {
		return setting(f.GetTypedConfig(), "upstream_http_filters", "upstreamHttpFilters") != nil
	})
}

// mayGet tells whether a request of the route may have the metadata by the time that a ratelimit filter sends it.
func (r *route) mayGet(w wanted, reader string) bool {
	for _, f := range r.listener.filters {
		if f.GetName() == reader && !w.atEnd {
			break
		}
		if (slices.Contains(r.filters, f) || r.hidesConfigOf(f)) && r.mayWrite(f, w) {
			return true
		}
	}
	return false
}

// hidesConfigOf tells whether a filter may be enabled or configured in a place that route.own does not know.
func (r *route) hidesConfigOf(f *httpFilter) bool {
	configures := func(c *routev3.WeightedCluster_ClusterWeight) bool {
		return c.GetTypedPerFilterConfig()[f.GetName()] != nil
	}
	return r.table == nil || r.table.GetVhds() != nil ||
		slices.ContainsFunc(r.action.GetWeightedClusters().GetClusters(), configures)
}

// mayWrite tells whether a filter may write the metadata, if it is enabled.
func (r *route) mayWrite(f *httpFilter, w wanted) bool {
	if isOurs(f) { // These are long, so they are not decoded.
		return w.namespace == envoyconf.Answers && isRateLimit(f.HttpFilter)
	}
	kind := kindOf(f)
	isOwn := w.namespace == "envoy.filters.http."+kind
	awaitsConfig := f.GetConfigDiscovery() != nil && f.GetTypedConfig() == nil
	isHidden := awaitsConfig || r.hidesConfigOf(f)
	switch {
	case kind == "mcp":
		return isOwn && (isHidden || !storesOnlyFilterState(r.inForce(f)))
	case slices.Contains(ownNamespaceOnly, kind):
		return isOwn
	case isHidden:
		return true
	case kind == "lua":
		return r.scriptMayWrite(f, w)
	case slices.Contains(writingByRules, kind):
		isDefault := isOwn || kind == "sse_to_metadata" && strings.HasPrefix(w.namespace, "envoy.content_parsers.")
		own, _ := r.own(f.GetName())
		rules := slices.Concat(w.rulesIn(f.GetTypedConfig()), w.rulesIn(own))
		return (isDefault || hasString(rules, w.namespace)) && (w.key == "" || hasString(rules, w.key))
	default:
		return true
	}
}

// scriptMayWrite is mayWrite for a Lua filter. A script that has the namespace as a literal must name the key too.
func (r *route) scriptMayWrite(f *httpFilter, w wanted) bool {
	own, _ := r.own(f.GetName())
	code := f.text + string(own.GetValue())
	switch {
	case externalLua.MatchString(code):
		return true
	case strings.Contains(code, `"`+w.namespace+`"`), strings.Contains(code, "'"+w.namespace+"'"):
		return w.key == "" || hasWord(code, w.key)
	default:
		return r.mentions(f, strings.ToLower(w.namespace)) || computedNamespace.MatchString(code)
	}
}

// hasWord tells whether a text has a word, and not only as a part of a longer one.
func hasWord(text, word string) bool {
	found, _ := regexp.MatchString(`(^|\W)`+regexp.QuoteMeta(word)+`(\W|$)`, text) // Only invalid UTF-8 fails.
	return found
}

// kindOf returns a word like jwt_authn.
func kindOf(f *httpFilter) string {
	url := cmp.Or(setting(f.GetTypedConfig(), "@type").GetStringValue(), f.GetTypedConfig().GetTypeUrl(),
		strings.Join(f.GetConfigDiscovery().GetTypeUrls(), " "), f.GetName())
	if found := filterKind.FindStringSubmatch(url); found != nil {
		return found[1]
	}
	return ""
}

// setting returns the first of some fields that a configuration has, if dialect.typed has made a Struct of that.
func setting(config *anypb.Any, names ...string) *structpb.Value {
	fields := &structpb.Struct{}
	_ = config.UnmarshalTo(fields) // It stays empty for another type.
	for _, name := range names {
		if value := fields.GetFields()[name]; value != nil {
			return value
		}
	}
	return nil
}

func storesOnlyFilterState(mcp *anypb.Any) bool {
	const filterState = 2 // the number of FILTER_STATE
	mode := setting(mcp, "request_storage_mode", "requestStorageMode")
	return strings.EqualFold(mode.GetStringValue(), "FILTER_STATE") || mode.GetNumberValue() == filterState
}

// rulesIn returns an encoded configuration, without the rules for the response if those come too late.
func (w wanted) rulesIn(config *anypb.Any) []byte {
	fields := &structpb.Struct{}
	if w.atEnd || config.UnmarshalTo(fields) != nil {
		return config.GetValue()
	}
	delete(fields.GetFields(), "response_rules")
	delete(fields.GetFields(), "responseRules")
	encoded, _ := proto.Marshal(fields) // It has just been decoded.
	return encoded
}

// hasString tells whether an encoded message has a text as a whole string, and not only as a part of one.
func hasString(encoded []byte, text string) bool {
	return bytes.Contains(encoded, protowire.AppendString(nil, text))
}
