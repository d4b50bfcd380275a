package lint_test

import "testing"

const delaying = bothModes + `- {endpoint_id: mail, match: {path: /mail}, token_bucket: {rate: 50/s}, max_delay: 5s, fail_mode: fail_closed}
`

func TestRun_FindsWhatEndsOrSkipsAWait(t *testing.T) {
	set := load(t, delaying)
	files := generated(t, set)
	for kind, file := range files {
		finds(t, kind, set, file, "")
		for _, suffix := range []string{".delay", ".delay_2", ".delay_0"} {
			finds(t, kind+" without "+suffix, set, rearranged(t, file, suffix, remove), "generated")
		}
	}
	for kind, file := range generated(t, load(t, edited(t, delaying, "max_delay: 5s, ", ""))) {
		finds(t, kind+" that cannot wait", set, file, "stale")
	}
	edge := files["edge"]
	inManager := func(fields string) string {
		return edited(t, edge, "use_remote_address: true,", fields+", use_remote_address: true,")
	}
	finds(t, "request_timeout", set, inManager("request_timeout: 5s"), "delay")
	finds(t, "a longer one", set, inManager("request_timeout: 6s"), "")
	finds(t, "max_stream_duration", set, inManager("common_http_protocol_options: {max_stream_duration: 1s}"), "delay")
	finds(t, "stream_idle_timeout", set, inManager("stream_idle_timeout: 1s"), "delay")
	finds(t, "a route without it", set, edited(t, inManager("stream_idle_timeout: 1s"), "cluster: app", "idle_timeout: 0s, cluster: app"), "")
	finds(t, "idle_timeout", set, edited(t, edge, "cluster: app", "idle_timeout: 1s, cluster: app"), "delay")
	finds(t, "the timeout of a route", set, edited(t, edge, "cluster: app", "timeout: 1s, cluster: app"), "")
	const small = "http2_protocol_options: {initial_stream_window_size: 65536"
	finds(t, "many small streams", set, inManager(small+"}"), "delay")
	finds(t, "few small streams", set, inManager(small+", max_concurrent_streams: 100}"), "")
	finds(t, "a large connection window", set, inManager(small+", initial_connection_window_size: 134217728}"), "")
	finds(t, "no HTTP/2", set, inManager(small+"}, codec_type: HTTP1"), "")
	finds(t, "a runtime key", set, edge+"layered_runtime: {layers: [{name: a, static_layer: {ratelimit.wait.ms: 0}}]}\n", "delay")
}
