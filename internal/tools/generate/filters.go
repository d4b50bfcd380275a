package generate

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Name is that of the generated filter and cluster, and begins the name of everything else that is generated.
const Name = "ratelimit.generated"

const (
	extensions = "type.googleapis.com/envoy.extensions."
	// answers is the namespace of the dynamic metadata that the service returns.
	answers = "envoy.filters.http.ratelimit"
	// These headers carry facts of the connection to matchers and actions. They do not reach the backend.
	addressHeader = "x-ratelimit-peer-address"
	peerHeader    = "x-ratelimit-peer-identity"
)

// chain writes the configuration of one HTTP connection manager.
type chain struct {
	*Generator
	rules   []*rule
	cluster string
	// payloads are the values of payload_in_metadata in the jwt_authn filter.
	payloads []string
	// directAddress takes the client address from the connection, because Envoy would believe x-forwarded-for.
	directAddress bool
	// gateways are the mTLS identities of callers that have counted their requests, except by mtls_identity.
	gateways []string
}

func (g *Generator) newChain() *chain {
	return &chain{Generator: g, rules: g.rules, cluster: Name, payloads: []string{"payload"}}
}

func (c *chain) uses(source policy.KeySource) bool {
	return slices.ContainsFunc(c.rules, func(r *rule) bool { return r.uses(source) })
}

func (c *chain) failing(mode limit.FailMode) []*rule {
	return slices.DeleteFunc(slices.Clone(c.rules), func(r *rule) bool { return !r.fails(mode) })
}

// deniesOnError tells whether every request that Envoy asks about fails closed, so that failure_mode_deny fits.
func (c *chain) deniesOnError() bool { return len(c.failing(limit.FailClosed)) == len(c.rules) }

// conditionsOf returns the conditions of a rule in this chain.
func (c *chain) conditionsOf(r *rule) []condition {
	all := slices.Clone(r.conditions)
	for i := range all {
		for _, gateway := range c.gateways {
			if !r.uses(policy.FromMTLS) && len(r.Limits) > 0 {
				all[i] = append(slices.Clip(all[i]), matcher{header: peerHeader, kind: exact, text: gateway, invert: true})
			}
		}
	}
	return all
}

// filters returns the HTTP filters that go before the router, each a YAML mapping.
func (c *chain) filters() []string {
	all := []string{c.rateLimit()}
	if closed := c.failing(limit.FailClosed); len(closed) > 0 && !c.deniesOnError() {
		all = append(all, c.failClosed(closed))
	}
	if open := c.failing(limit.FailOpen); len(open) > 0 {
		all = append(all, c.failOpen(open))
	}
	var set, remove []string
	add := func(header, format string) {
		remove = append(remove, "remove: "+header)
		set = append(set, fmt.Sprintf("append: {header: {key: %s, value: %q}}", header, format))
	}
	if c.directAddress && c.uses(policy.FromClientAddress) {
		add(addressHeader, "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%")
	}
	if len(c.gateways) > 0 {
		add(peerHeader, "%DOWNSTREAM_PEER_URI_SAN%")
	}
	if set == nil {
		return all
	}
	mutation := func(name, comment string, mutations []string) []string {
		return []string{filter(name, comment, "header_mutation.v3.HeaderMutation",
			"mutations:\n  request_mutations:"+indent(list(mutations)))}
	}
	return slices.Concat(mutation(".peer", "Notes who has connected.", slices.Concat(remove, set)), all,
		mutation(".cleanup", "Hides that from the backend.", remove))
}

func filter(name, comment, kind, config string) string {
	return fmt.Sprintf("name: %s%s # %s\ntyped_config:\n  \"@type\": %sfilters.http.%s\n  %s",
		Name, name, comment, extensions, kind, indent(config))
}

func (c *chain) rateLimit() string {
	onError := "failure_mode_deny: false # The filters below apply each policy's fail_mode."
	if c.deniesOnError() {
		onError = "failure_mode_deny: true\nstatus_on_error: {code: ServiceUnavailable}"
	}
	var entries []string
	for _, r := range c.rules {
		for _, condition := range c.conditionsOf(r) {
			entries = append(entries, "actions:"+list(append(selects(r.Endpoint.ID, condition), c.keys(r)...))+cost(r))
		}
		entries = append(entries, atStreamEnd(r)...)
	}
	return filter("", "Generated from the policies: do not edit.", "ratelimit.v3.RateLimit", fmt.Sprintf(`domain: %s
timeout: %s
%s
enable_x_ratelimit_headers: DRAFT_VERSION_03
rate_limit_service:
  transport_api_version: V3
  grpc_service: {envoy_grpc: {cluster_name: %s, authority: ratelimit}}
rate_limits:%s`, quote(c.domain), seconds(c.cfg.Timeout), onError, quote(c.cluster), list(entries)))
}

// selects returns the action that begins a descriptor for the requests that meet a condition.
func selects(id string, c condition) []string {
	if len(c) == 0 {
		return []string{fmt.Sprintf("generic_key: {descriptor_key: %s, descriptor_value: %s}", policy.RouteKey, quote(id))}
	}
	return []string{fmt.Sprintf("header_value_match:\n  descriptor_key: %s\n  descriptor_value: %s\n  headers:%s",
		policy.RouteKey, quote(id), indent(list(c)))}
}

// keys returns the actions for per. A missing value is sent as an empty one, because Envoy would otherwise drop the
// descriptor and let the request pass.
func (c *chain) keys(r *rule) (actions []string) {
	for _, k := range r.Route.Keys {
		actions = append(actions, expression(k.Name, c.valueOf(k)))
	}
	return actions
}

func (c *chain) valueOf(k policy.Key) (cel string) {
	header := func(name string) string {
		return fmt.Sprintf("%s in request.headers ? request.headers[%[1]s] : ''", celString(name))
	}
	switch k.Source {
	case policy.FromHeader:
		return header(k.Field)
	case policy.FromClientAddress:
		if c.directAddress {
			return header(addressHeader)
		}
		return "source.address"
	case policy.FromMTLS:
		for _, field := range []string{"uri_san", "dns_san", "subject"} {
			cel += fmt.Sprintf("has(connection.%s_peer_certificate) ? connection.%[1]s_peer_certificate : ", field)
		}
	case policy.FromClaim:
		for _, payload := range c.payloads {
			claim, has := "metadata.filter_metadata", []string{}
			for _, step := range []string{"envoy.filters.http.jwt_authn", payload, k.Field} {
				has, claim = append(has, celString(step)+" in "+claim), claim+"["+celString(step)+"]"
			}
			// Envoy would print a number with six digits, and so give different tenants one bucket. From 2^53 on, it has
			// lost digits already. An overflow in int would drop the descriptor.
			cel += fmt.Sprintf("%s ? (type(%s) == string ? %[2]s : "+
				"type(%[2]s) == double && %[2]s * %[2]s < 8.1e31 ? int(%[2]s) : '') : ",
				strings.Join(has, " && "), claim)
		}
	}
	return cel + "''"
}

func expression(key, cel string) string {
	return fmt.Sprintf(`extension:
  name: expr
  typed_config:
    "@type": %srate_limit_descriptors.expr.v3.Descriptor
    descriptor_key: %s
    text: %s`, extensions, quote(key), quote(cel))
}

// cost returns the hits_addend before the response.
func cost(r *rule) string {
	switch c := r.Route.Cost; {
	case c.IsReported():
		return "\nhits_addend: {number: 0}"
	case c.Header != "":
		return headerCost(c.Header, 0, 0) // The service applies the bounds.
	default:
		return ""
	}
}

// headerCost returns the hits_addend for a request header, with bounds unless they are 0. Envoy drops a descriptor
// whose cost is no number up to a billion. A backend may read any number from "+5", "1e3" or a repeated header, so
// everything but digits costs that billion.
func headerCost(name string, minCost, maxCost int64) string {
	value := "request.headers[" + celString(name) + "]"
	isValid := value + ".matches('^[0-9]{1,9}$')"
	if maxCost > 0 {
		isValid += fmt.Sprintf(" && int(%s) <= %d", value, maxCost)
	}
	if minCost > 0 {
		value = fmt.Sprintf("(int(%s) < %d ? '%[2]d' : %[1]s)", value, minCost)
	}
	return "\nhits_addend:\n  format: " + quote(fmt.Sprintf(
		"%%CEL(%s in request.headers ? (%s ? %s : '1000000000') : '%d')%%", celString(name), isValid, value, max(1, minCost)))
}

// atStreamEnd returns the entries for usage reports, refunds and releases. They repeat the descriptor that the service
// has returned for an allowed request, so they reach its bucket whatever the route has done to the request since.
func atStreamEnd(r *rule) (entries []string) {
	var actions []string
	for _, m := range r.Pattern {
		actions = append(actions, fmt.Sprintf(
			"metadata:\n  descriptor_key: %s\n  metadata_key: {key: %s, path: [{key: charged}, {key: %s}, {key: %[1]s}]}",
			quote(m.Key()), answers, quote(r.Endpoint.ID)))
	}
	add := func(command, argument, more string) {
		if argument != "" {
			entries = append(entries, fmt.Sprintf("apply_on_stream_done: true\nactions:%s\nhits_addend: {format: %s%s}",
				list(actions), quote("%"+command+"("+argument+")%"), more))
		}
	}
	const negative = ", is_negative_hits: true"
	add("RESP", r.Route.Cost.ResponseHeader, "")
	add("DYNAMIC_METADATA", r.Route.Cost.ResponseMetadata, "")
	add("RESP", r.Route.Cost.RefundHeader, negative)
	if r.releases {
		add("DYNAMIC_METADATA", answers+":metadata:running", negative)
	}
	return entries
}

// replacing returns the conditions under which a rule is replaced.
func (c *chain) replacing(r *rule) (all []condition) {
	for _, by := range r.replacedBy {
		if slices.Contains(c.rules, by) {
			all = append(all, c.conditionsOf(by)...)
		}
	}
	return all
}

// failClosed denies the requests of some rules that the service did not decide. Redirects and direct responses have no
// cluster, and Envoy never asks about them.
func (c *chain) failClosed(rules []*rule) string {
	permission := func(matchers condition, more ...string) string {
		for _, m := range slices.Backward(matchers) {
			more = slices.Insert(more, 0, "header: "+m.String())
		}
		switch len(more) {
		case 0:
			return "any: true"
		case 1:
			return more[0]
		}
		return "and_rules:\n  rules:" + indent(list(more))
	}
	var permissions []string
	for _, r := range rules {
		var exceptions []string
		for _, condition := range c.replacing(r) {
			exceptions = append(exceptions, "not_rule:\n  "+indent(permission(condition)))
		}
		for _, condition := range c.conditionsOf(r) {
			permissions = append(permissions, permission(condition, slices.Clone(exceptions)...))
		}
	}
	return filter(".fail_closed", "Denies these requests if the service gave no decision.", "rbac.v3.RBAC",
		fmt.Sprintf(`rules_stat_prefix: ratelimit
rules:
  action: DENY
  policies:
    %s:
      permissions:%s
      principals:
      - not_id:
          sourced_metadata:
            metadata_matcher: {filter: %s, path: [{key: decision}], value: {present_match: true}}
      condition: {select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}`,
			Name, indent(indent(indent(list(permissions)))), answers))
}

// failOpen limits the requests of some rules that the service did not decide, in each Envoy.
func (c *chain) failOpen(rules []*rule) string {
	var entries, descriptors []string
	for _, r := range rules {
		actions := []string{
			"metadata:\n  descriptor_key: decision\n  default_value: none\n  metadata_key: {key: " + answers +
				", path: [{key: decision}]}",
			expression("proxied", "has(xds.cluster_name)"),
		}
		values := `{key: decision, value: none}, {key: proxied, value: "true"}`
		for _, condition := range c.replacing(r) {
			if len(condition) == 0 {
				condition = []matcher{{header: ":method", kind: regex, text: ".*"}}
			}
			actions = append(actions, "header_value_match:\n  descriptor_key: replaced\n  descriptor_value: \"false\"\n"+
				"  expect_match: false\n  headers:"+indent(list(condition)))
			values += `, {key: replaced, value: "false"}`
		}
		limits, isOwn := fallback(r)
		for _, k := range r.Route.Keys {
			if k.IfMissing == policy.MissingSkip {
				actions = append(actions, expression("skipped", "("+c.valueOf(k)+") in ['']"))
				values += `, {key: skipped, value: "false"}`
			}
			if isOwn && !k.Shared {
				more, keys := c.fallbackKey(k)
				actions, values = append(actions, more...), values+", "+keys
			}
		}
		for i, l := range limits {
			id, addend := r.Endpoint.ID, ""
			if i > 0 {
				id += "/" + strconv.Itoa(1+i)
			}
			if l.Tokens() == 0 { // Before 1.39, Envoy rejects an empty bucket.
				l, addend = limit.NewFixedWindow(1, time.Second), "\nhits_addend: {number: 2} # never fits"
			} else if isOwn && !l.CountsRequests {
				addend = fallbackCost(r)
			}
			for _, condition := range c.conditionsOf(r) {
				entries = append(entries, "actions:"+list(append(selects(id, condition), actions...))+addend)
			}
			descriptors = append(descriptors, fmt.Sprintf("entries: [{key: %s, value: %s}, %s]\ntoken_bucket: %s",
				policy.RouteKey, quote(id), values, tokenBucket(l)))
		}
	}
	return filter(".fail_open", "Limits these requests in this Envoy if the service gave no decision.",
		"local_ratelimit.v3.LocalRateLimit", fmt.Sprintf(`stat_prefix: ratelimit_fallback
filter_enabled: {default_value: {numerator: 100}}
filter_enforced: {default_value: {numerator: 100}}
max_dynamic_descriptors: 10000
rate_limits:%s
descriptors:%s`, list(entries), list(descriptors)))
}

// fallbackKey returns the actions for a key that no service normalizes, and the entries that match any of their values.
func (c *chain) fallbackKey(k policy.Key) (actions []string, entries string) {
	if k.Source != policy.FromClientAddress || c.directAddress {
		return []string{expression(k.Name, c.valueOf(k))}, "{key: " + quote(k.Name) + "}"
	}
	// In CEL, the address has a port, which is 0 if it comes from x-forwarded-for. All IPv4-mapped ones are in one /64.
	return []string{
		"masked_remote_address: {v4_prefix_mask_len: 32, v6_prefix_mask_len: 64}",
		expression("mapped", "source.port == 0 && source.address.startsWith('[::ffff:') ? source.address : ''"),
	}, "{key: masked_remote_address}, {key: mapped}"
}

// fallbackCost returns the hits_addend with the bounds that the service would apply.
func fallbackCost(r *rule) string {
	switch {
	case r.Route.Cost.Header != "":
		return headerCost(r.Route.Cost.Header, r.MinCost, r.MaxCost)
	case r.MinCost > 1:
		return fmt.Sprintf("\nhits_addend: {number: %d}", r.MinCost)
	default:
		return ""
	}
}

// fallback returns the limits of a rule without the service, and whether they are its own, with a bucket for each key.
func fallback(r *rule) (limits []limit.Limit, isOwn bool) {
	isZero := func(l limit.Limit) bool { return l.Tokens() == 0 }
	if rate := r.Endpoint.Fallback; rate.Period > 0 && !slices.ContainsFunc(r.Limits, isZero) {
		return []limit.Limit{limit.NewTokenBucket(max(1, rate.Micro/rate.Period)*limit.Micro, rate)}, false
	}
	if r.IsRunning() { // Envoy cannot count concurrent requests, so it allows as many per second.
		return []limit.Limit{limit.NewFixedWindow(r.Limits[0].Capacity, time.Second)}, true
	}
	return r.Limits, true
}

// tokenBucket writes a limit as a TokenBucket of Envoy, whose interval is at least 50 ms.
func tokenBucket(l limit.Limit) string {
	tokens, interval := l.Tokens(), l.Window()
	for ; interval < 50*time.Millisecond; interval *= 10 {
		tokens = min(10*tokens, limit.MaxCapacity)
	}
	return fmt.Sprintf("{max_tokens: %d, tokens_per_fill: %d, fill_interval: %s}",
		l.Tokens(), tokens, seconds((interval + time.Millisecond - 1).Truncate(time.Millisecond)))
}

// pathSettings returns the fields of the connection manager without which other spellings of a path would miss its
// policy. It is empty if no policy has a path.
func (c *chain) pathSettings() string {
	if !slices.ContainsFunc(c.rules, func(r *rule) bool { return r.Route.Path != "" }) {
		return ""
	}
	return "normalize_path: true\nmerge_slashes: true\npath_with_escaped_slashes_action: REJECT_REQUEST\n"
}

// mapper returns the local reply mapper that makes the JSON 503.
func (c *chain) mapper() string {
	details := "rbac_access_denied_matched_policy[" + Name + "]"
	if c.deniesOnError() {
		details = "rate_limiter_error"
	}
	return fmt.Sprintf(`filter:
  extension_filter:
    name: %s
    typed_config:
      "@type": %saccess_loggers.filters.cel.v3.ExpressionFilter
      expression: "response.code_details == '%s'"
status_code: 503
body_format_override: {json_format: {detail: rate limiter unavailable}}`, Name, extensions, details)
}

// serviceCluster returns the cluster of the service. It uses no replica that is down, and does not wait if all are.
func (g *Generator) serviceCluster() string {
	discovery := "STRICT_DNS\ndns_lookup_family: V4_PREFERRED"
	if _, err := netip.ParseAddr(g.cfg.Host); err == nil {
		discovery = "STATIC"
	}
	return fmt.Sprintf(`name: %s
type: %s
connect_timeout: %[7]s
load_assignment:
  cluster_name: %[1]s
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: %[3]s, port_value: %d}}}
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    "@type": %supstreams.http.v3.HttpProtocolOptions
    explicit_http_config: {http2_protocol_options: {connection_keepalive: {interval: 10s, timeout: %[8]s}}}
health_checks:
- timeout: %[6]s
  interval: 1s
  no_traffic_interval: 1s
  unhealthy_threshold: 2
  healthy_threshold: 1
  grpc_health_check: {authority: ratelimit}
common_lb_config: {healthy_panic_threshold: {value: 0}}`,
		Name, discovery, quote(g.cfg.Host), g.cfg.Port, extensions, seconds(max(g.cfg.Timeout, time.Second/2)),
		seconds(max(g.cfg.Timeout, time.Second)), seconds(max(g.cfg.Timeout, 2*time.Second)))
}

// list writes a YAML block sequence that follows a key.
func list[T any](items []T) string {
	var text strings.Builder
	for _, item := range items {
		text.WriteString("\n- " + indent(fmt.Sprint(item)))
	}
	return text.String()
}

// indent indents all lines but the first.
func indent(text string) string { return strings.ReplaceAll(text, "\n", "\n  ") }

// quote writes text as a YAML string. The escapes of Go are also those of YAML.
func quote(text string) string { return strconv.Quote(text) }

var unsafeInCEL = regexp.MustCompile(`[^\w.:/-]`)

// celString writes text as a CEL string without any character that means something to CEL or to a format string.
func celString(text string) string {
	return "'" + unsafeInCEL.ReplaceAllStringFunc(text, func(c string) string {
		return fmt.Sprintf(`\U%08x`, []rune(c)[0])
	}) + "'"
}

func seconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) + "s" }
