package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// BenchmarkGrowth reports the CPU time of a command as a ratio to that for a tenth of the input, and its peak memory.
func BenchmarkGrowth(b *testing.B) {
	const mistake = "cost: {response_status: 401}, "
	generate := func(policies, into string) []string {
		return []string{
			"generate", "envoy", "--despite-mistakes", "--policies", policies, "--service", "127.0.0.1:8081", "--into", into,
		}
	}
	lint := func(n int, config string) []string {
		policies := manyPolicies(b, n, "")
		generated := measure(b, os.Args[0], generate(policies, config)...).out
		return []string{"lint", "--policies", policies, kit.TempFile(b, "envoy.yaml", generated)}
	}
	for _, c := range []struct {
		name string
		size int
		args func(size int) []string
	}{
		{"check", 3000, func(n int) []string { return []string{"check", manyPolicies(b, n, "")} }},
		{"check with mistakes", 3000, func(n int) []string {
			return []string{"check", "--despite-mistakes", manyPolicies(b, n, mistake)}
		}},
		{"generate", 3000, func(n int) []string { return generate(manyPolicies(b, n, ""), manyHosts(b, n, 1)) }},
		{"generate with mistakes", 3000, func(n int) []string {
			return generate(manyPolicies(b, n, mistake), manyHosts(b, n, 1))
		}},
		{"generate for routes", 6000, func(n int) []string { return generate(manyPolicies(b, 40, ""), manyHosts(b, 1, n)) }},
		{"lint", 6000, func(n int) []string { return lint(40, manyHosts(b, n, 1)) }},
		{"lint of routes", 6000, func(n int) []string { return lint(40, manyHosts(b, 1, n)) }},
		{"lint of policies", 3000, func(n int) []string { return lint(n, manyHosts(b, n, 1)) }},
		{"replay by header", 1000, func(n int) []string {
			const line = `{"start_time": "2026-03-01T10:00:00Z", "method": "GET", "path": "/", "header.x-tenant": "t7"}` + "\n"
			return []string{"replay", "--policies", manyTenants(b, n), kit.TempFile(b, "log", strings.Repeat(line, 100_000))}
		}},
	} {
		b.Run(c.name, func(b *testing.B) {
			tenth, whole := measure(b, os.Args[0], c.args(c.size/10)...), measure(b, os.Args[0], c.args(c.size)...)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(whole.cpuSeconds, "CPU-s")
			b.ReportMetric(whole.cpuSeconds/tenth.cpuSeconds, "times-a-tenth")
			b.ReportMetric(whole.mebibytes, "peak-MiB")
		})
	}
}

// BenchmarkGrowth_Serve reports the time of a request under 1,000 policies by header, as a ratio to that under 100.
func BenchmarkGrowth_Serve(b *testing.B) {
	const check = `{"domain": "shop", "request": {"method": "GET", "url": "/", "headers": {"x-tenant": "t7"}}}`
	var (
		urls []string
		took [2]time.Duration
	)
	for _, n := range []int{100, 1000} {
		api := kit.Address(b)
		kit.Service(b, kit.Address(b), manyTenants(b, n), kit.Redis(b), "--http", api)
		urls = append(urls, "http://"+api+"/v1/check")
	}
	for b.Loop() {
		for i, url := range urls {
			began := time.Now()
			reply, err := http.Post(url, "application/json", strings.NewReader(check)) //nolint:noctx // It ends with the service.
			kit.Check(b, err)
			body, err := io.ReadAll(reply.Body)
			kit.Check(b, errors.Join(err, reply.Body.Close()))
			took[i] += time.Since(began)
			if reply.StatusCode != http.StatusOK || !strings.Contains(string(body), `"p7"`) {
				b.Fatalf("%s: %s", reply.Status, body)
			}
		}
	}
	b.ReportMetric(float64(took[1])/float64(took[0]), "times-a-tenth")
}

type measurement struct {
	out                   string
	cpuSeconds, mebibytes float64
}

// measure runs a command of ratelimit. The binary can be that of the tests.
func measure(b *testing.B, binary string, args ...string) measurement {
	var errOut strings.Builder
	cmd := exec.CommandContext(b.Context(), binary, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), program()...), &errOut
	out, err := cmd.Output()
	if err != nil {
		b.Fatalf("%s: %v\n%.2000s%.2000s", args[0], err, &errOut, out)
	}
	state := cmd.ProcessState
	return measurement{
		string(out), (state.UserTime() + state.SystemTime()).Seconds(),
		float64(state.SysUsage().(*syscall.Rusage).Maxrss) / 1024,
	}
}

// manyPolicies returns a file with a policy for each of n hosts.
func manyPolicies(b *testing.B, n int, fields string) string {
	var text strings.Builder
	text.WriteString("domain: shop\npolicies:\n")
	for i := range n {
		fmt.Fprintf(&text, "- {endpoint_id: p%d, match: {hosts: [h%[1]d.test], path_prefix: /api}, per: {c: client_address}, "+
			"%ssliding_window: {limit: 100, window: 1m}, fail_mode: fail_open}\n", i, fields)
	}
	return kit.TempFile(b, "policies.yaml", text.String())
}

// manyTenants returns a file with a policy for each of n values of a header.
func manyTenants(b *testing.B, n int) string {
	var text strings.Builder
	text.WriteString("domain: shop\npolicies:\n")
	for i := range n {
		fmt.Fprintf(&text, "- {endpoint_id: p%d, match: {headers: {x-tenant: t%[1]d}}, per: {}, "+
			"fixed_window: {limit: 1000000, window: 1m}, fail_mode: fail_open}\n", i)
	}
	return kit.TempFile(b, "policies.yaml", text.String())
}

// manyHosts returns a bootstrap with virtual hosts, which have so many routes each.
func manyHosts(b *testing.B, hosts, routes int) string {
	var text strings.Builder
	text.WriteString(`static_resources:
  clusters:
  - name: app
    load_assignment:
      cluster_name: app
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8080}}}}]}]
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: 10000}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          use_remote_address: true
          http_filters:
          - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
          route_config:
            virtual_hosts:
`)
	for host := range hosts {
		fmt.Fprintf(&text, "            - name: h%d\n              domains: [h%[1]d.test]\n              routes:\n", host)
		for route := range routes - 1 {
			fmt.Fprintf(&text, "              - {match: {prefix: /api/r%d/}, route: {cluster: app}}\n", route)
		}
		text.WriteString("              - {match: {prefix: /}, route: {cluster: app}}\n")
	}
	return kit.TempFile(b, "envoy.yaml", text.String())
}
