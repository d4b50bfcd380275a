package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestRun_FindsABufferBehindALimitOnContentLength(t *testing.T) {
	const (
		policies = "{domain: mesh, policies: [{endpoint_id: a, match: {path_prefix: /upload}, " +
			"cost: {header: content-length}, sliding_window: {limit: 9000, window: 1h}, fail_mode: fail_closed}]}"
		bootstrap = `static_resources:
  listeners:
  - name: edge
    address: {socket_address: {address: 127.0.0.1, port_value: 10000}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - {match: {prefix: /upload/big}, route: {cluster: backend}, name: big}
              - {match: {prefix: /images}, route: {cluster: backend}, name: images}
              - {match: {prefix: /}, route: {cluster: backend}, name: rest}
          http_filters:
          - {name: router, typed_config: {` + httpType + `router.v3.Router}}
  clusters:
  - {name: backend}
`
		hops   = "xff_num_trusted_hops: 1\n          "
		router = "- {name: router,"
		buffer = "- {name: buffer, typed_config: {" + httpType + "buffer.v3.Buffer}}\n          "
		enable = `, typed_per_filter_config: {buffer: ` +
			`{"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}}`
		disable = "\n              typed_per_filter_config: {buffer: {" +
			httpType + "buffer.v3.BufferPerRoute, disabled: true}}"
	)
	only := func(route string) []string {
		return []string{"{name: buffer,", "{name: buffer, disabled: true,", route, route + enable}
	}
	for name, c := range map[string]struct {
		policy, file []string // edits
		isAhead      bool
		want         string
	}{
		"behind":                 {want: "fail"},
		"ahead":                  {isAhead: true},
		"on a route of uploads":  {file: only("name: big"), want: "fail"},
		"on another route":       {file: only("name: images"), isAhead: true, want: "fail"},
		"disabled by its config": {file: []string{`domains: ["*"]`, `domains: ["*"]` + disable}, isAhead: true, want: "fail"},
		"another cost":           {policy: []string{"content-length", "x-size"}},
		"before_auth":            {policy: []string{"cost:", "before_auth: true, cost:"}, want: "fail"},
		"a condition":            {policy: []string{"/upload}", "/upload, headers: {x-kind: a}}"}, want: "fail"},
		"behind a proxy":         {file: []string{": edge\n          ", ": edge\n          " + hops}, want: "pass"},
	} {
		set, file := load(t, edited(t, policies, c.policy...)), bootstrap
		g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		kit.Check(t, err)
		if c.isAhead {
			file = edited(t, file, router, buffer+router)
		}
		file, err = g.Into([]byte(file), nil)
		kit.Check(t, err)
		if !c.isAhead {
			file = edited(t, file, router, buffer+router)
		}
		report, err := run(t, set, edited(t, file, c.file...))
		kit.Check(t, err)
		got := ""
		for _, r := range report.Results {
			if strings.Contains(r.Reason, "without content-length") && r.Remedy != "" {
				got += r.Status.String()
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q: %+v", name, got, c.want, report.Results)
		}
	}
}
