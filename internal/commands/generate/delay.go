package generate

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// delayFilters returns the filters that make a request wait as long as the service has said, if a policy needs them.
// A fault filter could take the delay from a header, but a client could then skip it with a header of its own.
func (c *chain) delayFilters() []string {
	if !c.uses(match.KeyCanWait) {
		return nil
	}
	var digits, filters []string
	for _, d := range match.DelayDigits {
		digits = append(digits, note(d.Key).write("%DYNAMIC_METADATA("+answers+":"+d.Key+")%"))
		filters = append(filters, digitFilter(d))
	}
	return append([]string{noting(".delay", "Notes how long the request must wait, digit by digit.", digits)}, filters...)
}

// digitFilter returns the filter that waits for one digit. Istio's proxy has FilterStateInput in a matcher, because
// waypoints use it there.
func digitFilter(d match.DelayDigit) string {
	var actions strings.Builder
	for value := 1; value < match.DelayBase; value++ {
		fmt.Fprintf(&actions, "\n          \"%d\": {action: %s}", value, waitAction(time.Duration(value)*d.Unit))
	}
	return fmt.Sprintf(`name: %s.%s # Waits %s for each unit of this digit.
typed_config:
  "@type": %[4]scommon.matching.v3.ExtensionWithMatcher
  extension_config: {name: composite, typed_config: {"@type": %[4]sfilters.http.composite.v3.Composite}}
  xds_matcher:
    matcher_tree:
      input: {name: digit, typed_config: {"@type": %[4]smatching.common_inputs.network.v3.FilterStateInput, key: %s}}
      exact_match_map:
        map:%s`, Name, d.Key, d.Unit, extensions, note(d.Key).name, &actions)
}

// waitAction returns the action that runs a fault filter.
func waitAction(delay time.Duration) string {
	return fmt.Sprintf(`{name: wait, typed_config: {"@type": %[1]sfilters.http.composite.v3.ExecuteFilterAction, `+
		`typed_config: {name: %[2]s.wait, typed_config: {"@type": %[1]sfilters.http.fault.v3.HTTPFault, `+
		`delay: {fixed_delay: %[3]s, percentage: {numerator: 100}}, disable_downstream_cluster_stats: true, `+
		`delay_percent_runtime: %[4]spercent, delay_duration_runtime: %[4]sms, max_active_faults_runtime: %[4]smax}}}}`,
		extensions, Name, seconds(delay), envoyconf.WaitRuntime)
}

// warnOfTimeouts names the timeouts of a connection manager and its routes that end a request while it waits.
func (g *Generator) warnOfTimeouts(l *listener, m *manager) {
	check := func(t manifest.Timeout, n *yaml.Node, path ...string) {
		t.Name, t.Length = path[len(path)-1]+t.Name, durationOf(get(n, path...))
		g.warnOfTimeout(l, t)
	}
	check(manifest.Timeout{}, m.config, "stream_idle_timeout")
	check(manifest.Timeout{}, m.config, "request_timeout")
	check(manifest.Timeout{}, m.config, "common_http_protocol_options", "max_stream_duration")
	for _, host := range findAll(m.config, "virtual_hosts") {
		t := manifest.Timeout{Name: " of a route"}
		for _, domain := range envoyconf.Items(get(host, "domains")) {
			t.Domains = append(t.Domains, domain.Value)
		}
		for _, route := range envoyconf.Items(get(host, "routes")) {
			t.Path = getText(route, "match", "path")
			t.Prefix = cmp.Or(getText(route, "match", "prefix"), getText(route, "match", "path_separated_prefix"))
			check(t, route, "route", "idle_timeout")
			check(t, route, "route", "max_stream_duration", "max_stream_duration")
		}
	}
}

// durationOf reads a duration in both forms that Envoy accepts. It is 0 if there is none.
func durationOf(n *yaml.Node) time.Duration {
	seconds, _ := time.ParseDuration(getText(n, "seconds") + "s")
	nanos, _ := time.ParseDuration(getText(n, "nanos") + "ns")
	text, _ := time.ParseDuration(getText(n))
	return text + seconds + nanos
}

// warnOfGatewayTimeouts names the timeouts in Envoy Gateway's traffic policies that end a request while it waits.
func (g *Generator) warnOfGatewayTimeouts(m *Manifests) {
	for _, p := range append(m.ofKind("ClientTrafficPolicy"), m.ofKind("BackendTrafficPolicy")...) {
		for _, name := range []string{"requestReceivedTimeout", "streamIdleTimeout", "maxStreamDuration"} {
			g.warnOfTimeout(p, manifest.Timeout{Name: name, Length: durationOf(get(&p.Spec.Timeout, "http", name))})
		}
	}
}

func (g *Generator) warnOfTimeout(where fmt.Stringer, t manifest.Timeout) {
	if problem := t.Problem(g.rules); problem != "" {
		g.warn("%v: %s: %s", where, problem, manifest.TimeoutRemedy)
	}
}

// warnOfWindows tells if waiting uploads can stall an HTTP/2 connection of a connection manager.
func (g *Generator) warnOfWindows(l *listener, m *manager) {
	if codec := strings.ToUpper(getText(m.config, "codec_type")); codec == "HTTP1" || codec == "HTTP3" {
		return
	}
	option := func(name string) uint32 {
		n := get(m.config, "http2_protocol_options", name)
		return quantity(cmp.Or(getText(n, "value"), getText(n)))
	}
	w := manifest.Windows{
		Stream: option("initial_stream_window_size"), Connection: option("initial_connection_window_size"),
		MaxStreams: option("max_concurrent_streams"),
	}
	if problem := w.Problem(g.rules); problem != "" {
		g.warn("%v: %s: %s", l, problem, manifest.WindowRemedy)
	}
}

// warnOfGatewayWindows does the same for a listener of a Gateway. The oldest of its ClientTrafficPolicies applies.
func (g *Generator) warnOfGatewayWindows(gateway *object, clientPolicies []*object) {
	where, w := gateway.String(), manifest.Windows{}
	if len(clientPolicies) > 0 {
		p := clientPolicies[0]
		where += " with " + p.String()
		w.Stream, w.Connection = quantity(p.Spec.HTTP2.StreamWindow), quantity(p.Spec.HTTP2.ConnectionWindow)
		w.MaxStreams = quantity(p.Spec.HTTP2.MaxStreams)
	}
	if problem := w.InEnvoyGateway().Problem(g.rules); problem != "" {
		g.warn("%s: %s: %s", where, problem, manifest.GatewayWindowRemedy)
	}
}

// quantity reads a number that can have a suffix of Kubernetes, such as 16Mi. It is 0 if the text is no such number.
func quantity(text string) uint32 {
	units := map[string]float64{"": 1, "k": 1e3, "M": 1e6, "G": 1e9, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}
	digits := strings.TrimRight(text, "kKMGi")
	number, _ := strconv.ParseFloat(digits, 64)
	if number *= units[text[len(digits):]]; number > 0 && number <= math.MaxUint32 {
		return uint32(number)
	}
	return 0
}

// warnOfRuntime names the runtime keys of a bootstrap that change the wait.
func (g *Generator) warnOfRuntime(f *envoyFile) {
	var runtime any
	if n := get(f.Root, "layered_runtime"); n == nil || !g.newChain().uses(match.KeyCanWait) || n.Decode(&runtime) != nil {
		return
	}
	for _, key := range envoyconf.WaitKeys(runtime) {
		g.warn("the runtime key %s can switch off the wait of max_delay, so that requests exceed the rate: remove it", key)
	}
}
