package lint_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestRun_NamesTheFiltersThatTheLimitsOvertake(t *testing.T) {
	filter := func(kind, fields string) string {
		name, _, _ := strings.Cut(kind, ".")
		return "{name: " + name + ", typed_config: {" + httpType + kind + ", " + fields + "}}, "
	}
	processor := func(mode, more string) string {
		return filter("ext_proc.v3.ExternalProcessor", "processing_mode: {request_body_mode: "+mode+"}, "+more)
	}
	var (
		buffer   = filter("buffer.v3.Buffer", "max_request_bytes: 4096")
		firewall = filter("wasm.v3.Wasm", "config: {name: Coraza}")
		throttle = filter("bandwidth_limit.v3.BandwidthLimit", "stat_prefix: a, enable_mode: REQUEST")
		cors     = filter("cors.v3.Cors", "")
	)
	const skip = ", request_header_mode: SKIP"
	const setting = `{"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, `
	set := load(t, "{domain: mesh, policies: [{endpoint_id: a, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}")
	// Want has what generate prints, the status in lint, and after a colon a part of the remedy.
	for name, c := range map[string]struct{ filters, onHost, want string }{
		"a firewall":          {firewall, "", "mistake fail: put a buffer filter"},
		"other Wasm":          {filter("wasm.v3.Wasm", ""), "", "note pass"},
		"a buffer ahead":      {buffer + firewall, "", ""},
		"a buffer behind":     {firewall + buffer, "", "mistake fail"},
		"the buffer is off":   {buffer + firewall, "buffer: " + setting + "disabled: true}", "mistake fail: turn it off where the buffer is off"},
		"the firewall is off": {firewall, "wasm: " + setting + "disabled: true}", ""},
		"a streamed body":     {processor("STREAMED", ""), "", "mistake fail"},
		"a buffer for that":   {buffer + processor("STREAMED", ""), "", ""},
		"an observer":         {processor("STREAMED", "observability_mode: true"), "", ""},
		"only headers":        {processor("NONE", ""), "", ""},
		"a route streams":     {processor("NONE", ""), `ext_proc: {"@type": x.Y, overrides: {processing_mode: {request_body_mode: STREAMED}}}`, "mistake fail"},
		"no headers":          {buffer + processor("STREAMED"+skip, ""), "", "mistake fail: request_header_mode to SEND"},
		"a part":              {processor("BUFFERED_PARTIAL", ""), "", ""},
		"a part, no headers":  {buffer + processor("BUFFERED_PARTIAL"+skip, ""), "", "mistake fail: request_header_mode to SEND"},
		"all, no headers":     {processor("BUFFERED"+skip, ""), "", ""},
		"unbuffered duplex":   {processor("FULL_DUPLEX_STREAMED", ""), "", "mistake fail: with --listener"},
		"duplex, no headers":  {buffer + processor("FULL_DUPLEX_STREAMED"+skip, ""), "", "mistake fail"},
		"full duplex":         {buffer + processor("FULL_DUPLEX_STREAMED", ""), "", "warning pass"},
		"a throttle last":     {cors + throttle, "", ""},
		"a throttle earlier":  {buffer + throttle + cors, "", "mistake fail"},
		"a route enables it":  {throttle + cors, "bandwidth_limit: " + setting + "is_optional: true}", "mistake fail"},
		"only responses":      {throttle + cors, `bandwidth_limit: {"@type": x.Y, stat_prefix: a, enable_mode: RESPONSE}`, ""},
	} {
		g, _ := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		file, err := g.Into([]byte(edited(t, sound, "{name: limits, "+limiter+"}, ", c.filters,
			"routes: [", "typed_per_filter_config: {"+c.onHost+"}, routes: [")), nil)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for word, texts := range map[string][]string{"mistake": g.Mistakes, "warning": g.Warnings, "note": g.Notes} {
			if strings.Contains(strings.Join(texts, "\n"), "ahead of the limits, where parts") {
				got = append(got, word)
			}
		}
		found, err := run(t, set, file)
		for _, r := range found.Results {
			got = append(got, r.Status.String())
		}
		want, remedy, _ := strings.Cut(c.want, ": ")
		if err != nil || strings.Join(got, " ") != want || !strings.Contains(fmt.Sprint(found.Results), remedy) {
			t.Errorf("%s: got %q, want %q: %v %+v", name, got, c.want, err, found.Results)
		}
	}
}
