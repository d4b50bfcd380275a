package generate_test

import (
	"slices"
	"strings"
	"testing"
)

const delaying = "match: {hosts: [mail.test], path_prefix: /send}, max_delay: 5s, fail_mode: fail_closed"

func TestInto_WarnsOfWhatEndsOrSkipsAWait(t *testing.T) {
	plain := bootstrapWith("", httpAt("edge", "80", "app"))
	inManager := func(fields string) string {
		return strings.Replace(plain, "http_filters:", fields+", http_filters:", 1)
	}
	inRoute := func(domain, match, fields string) string {
		return strings.Replace(plain, "{routes: [{route: {", "{domains: ["+domain+"], routes: [{match: "+match+", route: {"+fields+", ", 1)
	}
	inRuntime := func(keys string) string {
		return plain + "layered_runtime: {layers: [{name: a, static_layer: {" + keys + "}}]}\n"
	}
	const small = "http2_protocol_options: {max_concurrent_streams: 100, initial_stream_window_size: 65536, initial_connection_window_size: "
	for _, c := range []struct{ file, want string }{
		{inManager("stream_idle_timeout: 3s"), "listener edge: stream_idle_timeout is 3s, but a request of policy a can wait for 5s"},
		{inManager("requestTimeout: {seconds: 4, nanos: 500000000}"), "request_timeout is 4.5s"},
		{inManager("common_http_protocol_options: {max_stream_duration: 5s}"), "max_stream_duration is 5s"},
		{inManager("stream_idle_timeout: 0s, request_timeout: 6s"), ""},
		{inRoute(`"*"`, "{prefix: /}", "idle_timeout: 1s"), "idle_timeout of a route is 1s"},
		{inRoute("'mail.test:80'", "{path: /send/a}", "max_stream_duration: {max_stream_duration: 1s}"), "max_stream_duration of a route"},
		{inRoute(`"*"`, "{prefix: /}", "timeout: 1s"), ""},
		{inRoute(`"*"`, "{prefix: /other}", "idle_timeout: 1s"), ""},
		{inRoute(`"*"`, "{path_separated_prefix: /other}", "idle_timeout: 1s"), ""},
		{inRoute("other.test", "{prefix: /}", "idle_timeout: 1s"), ""},
		{inManager(small + "1048576}"), "listener edge: the HTTP/2 connection window is 1 MiB, but 100 streams need 13 MiB"},
		{inManager(small + "13107199}"), "raise initial_connection_window_size"},
		{inManager(small + "13107200}"), ""},
		{inManager(small + "1048576}, codec_type: HTTP1"), ""},
		{inManager("http2ProtocolOptions: {initialStreamWindowSize: {value: 65536}}"), "is 24 MiB, but 1024 streams need 128 MiB"},
		{inManager("http2_protocol_options: {initial_connection_window_size: 1048576}"), ""},
		{inRuntime("fault.http.batch.delay.fixed_delay_percent: 0"), "runtime key fault.http.batch.delay.fixed_delay_percent"},
		{inRuntime("ratelimit: {wait: {percent: {numerator: 0}}}"), "runtime key ratelimit.wait.percent"},
		{inRuntime("fault.http.delay.fixed_delay_percent: 0, fault.http.max_active_faults: 1"), ""},
	} {
		out, warnings := intoRun{fields: delaying}.on(t, c.file)
		wantWarning(t, c.file, warnings, c.want)
		if again, _ := (intoRun{fields: delaying}).on(t, out); again != out {
			t.Errorf("a second run changes the file:\n%s", again)
		}
		out, warnings = intoRun{fields: quietly}.on(t, out)
		if wantWarning(t, "without max_delay", warnings, ""); strings.Contains(out, "HTTPFault") {
			t.Errorf("the filters stay without max_delay:\n%s", out)
		}
	}
}

func TestEnvoyGateway_WarnsOfTimeoutsThatEndAWait(t *testing.T) {
	_, warnings, err := gatewayRun{
		policies: "{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, " + delaying + "}]}",
		manifests: strings.Join([]string{
			gateway("edge", "{name: http, protocol: HTTP, port: 80}"),
			clientPolicy("short", "timeout: {http: {requestReceivedTimeout: 2s, streamIdleTimeout: 1h}}"),
			ownPolicy("BackendTrafficPolicy", "stream", "timeout: {http: {maxStreamDuration: 500ms, requestTimeout: 1s}}"),
		}, "---\n"),
	}.run(t)
	text := strings.Join(warnings, "\n")
	if err != nil || strings.Count(text, "can wait for 5s") != 2 {
		t.Errorf("%v, with the warnings:\n%s", err, text)
	}
	wantWarning(t, "client", text, "ClientTrafficPolicy n/short: requestReceivedTimeout is 2s")
	wantWarning(t, "backend", text, "BackendTrafficPolicy n/stream: maxStreamDuration is 500ms")
}

func TestEnvoyGateway_WarnsOfAWindowThatWaitingUploadsUseUp(t *testing.T) {
	attached := func(name, target, http2 string) string {
		return "---\n" + clientPolicy(name, "targetRefs: [{kind: Gateway, name: "+target+"}], http2: {"+http2+"}")
	}
	const large = "initialConnectionWindowSize: 13Mi"
	for _, c := range []struct{ name, fields, clientPolicies, want string }{
		{"the defaults", delaying, "", "Gateway n/edge: the HTTP/2 connection window is 1 MiB, but 100 streams need 13 MiB"},
		{"without max_delay", quietly, "", ""},
		{"a large window", delaying, attached("a", "edge", large), ""},
		{"in bytes", delaying, attached("a", "edge", "initialConnectionWindowSize: 16777216"), ""},
		{"a decimal unit", delaying, attached("a", "edge", "initialConnectionWindowSize: 13M"), "is 12.4 MiB"},
		{"few streams", delaying, attached("a", "edge", "maxConcurrentStreams: 8"), ""},
		{"large streams", delaying, attached("a", "edge", large+", initialStreamWindowSize: 0.5Mi"), "need 100 MiB"},
		{"another Gateway", delaying, attached("a", "other", large), "raise http2.initialConnectionWindowSize"},
		{"two that conflict", delaying, attached("b", "edge", large) + attached("a", "edge", ""), "ClientTrafficPolicy n/a"},
		{"a listener's own", delaying, attached("a", "edge", large) + attached("b", "edge, sectionName: http", ""), "ClientTrafficPolicy n/b"},
	} {
		_, warnings, err := gatewayRun{
			policies:  "{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, " + c.fields + "}]}",
			manifests: gateway("edge", "{name: http, protocol: HTTP, port: 80}") + c.clientPolicies,
		}.run(t)
		if err != nil {
			t.Fatal(err)
		}
		warnings = slices.DeleteFunc(warnings, func(w string) bool { return !strings.Contains(w, "HTTP/2") })
		wantWarning(t, c.name, strings.Join(warnings, "\n"), c.want)
	}
}
