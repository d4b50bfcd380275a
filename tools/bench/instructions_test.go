package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// BenchmarkEnvoy_Instructions counts what the worker of Envoy 1.40 executes for a request, which does not depend on
// what else the machine does. It can differ between machines, so each bound is a multiple of the count for a request
// that the same Envoy proxies without limits.
func BenchmarkEnvoy_Instructions(b *testing.B) {
	at := newAddresses(b)
	unlimited := startCountedEnvoy(b, at, at.fill(edgeConfig)).count(b, ruleSet{}.sendAllowed)
	for _, c := range []struct {
		name   string
		rules  ruleSet
		bounds map[string]float64 // A request without a bound is only reported.
	}{
		{
			"one_rule",
			ruleSet{count: 1, denies: true},
			map[string]float64{"allowed": 2.78, "denied": 2.32, "no_route": 0.86},
		},
		{"ten_fail_open_rules", ruleSet{count: 10, failOpen: true, denies: true}, map[string]float64{"allowed": 3.08}},
	} {
		b.Run(c.name, func(b *testing.B) {
			envoy := startLimitedEnvoy(b, c.rules, edgeConfig)
			measure := func(name string, send sender) {
				b.Run(name, func(b *testing.B) {
					var got float64
					for b.Loop() {
						got = envoy.count(b, send)
					}
					b.ReportMetric(got, "instructions/request")
					b.ReportMetric(got/unlimited, "ratio")
					b.ReportMetric(0, "ns/op")
					if bound, ok := c.bounds[name]; ok && got/unlimited > bound {
						b.Errorf("%.0f instructions for a request, want at most %.2f times %.0f", got, bound, unlimited)
					}
				})
			}
			measure("allowed", c.rules.sendAllowed)
			measure("denied", c.rules.sendDenied)
			measure("no_route", func(ctx context.Context, client *http.Client, edge string) error {
				return c.rules.send(ctx, client, edge+"/unknown", "t1", http.StatusNotFound)
			})
		})
	}
}

// BenchmarkEnvoy_SideEffects counts what it costs to prevent side effects, beside the same listener without that.
func BenchmarkEnvoy_SideEffects(b *testing.B) {
	const (
		types   = `"@type": type.googleapis.com/envoy.extensions.filters.http.`
		rbac    = "- {name: rbac, typed_config: {" + types + "rbac.v3.RBAC}}\n          "
		limiter = "- {name: own, typed_config: {" + types + "local_ratelimit.v3.LocalRateLimit, stat_prefix: own}}\n          "
		chosen  = "{cluster: backend}}, {match: {path: /chosen}, route: {cluster_header: x}}"
	)
	rules := ruleSet{count: 1, denies: true}
	for name, edit := range map[string][]string{
		"neither":             {"# FILTER", limiter + rbac},
		"keeps_other_headers": {"# FILTER", rbac + limiter},
		"guards_the_clusters": {"# FILTER", limiter + rbac, "{cluster: backend}}", chosen},
	} {
		b.Run(name, func(b *testing.B) {
			envoy := startLimitedEnvoy(b, rules, strings.NewReplacer(edit...).Replace(edgeConfig), "--deny-before-auth")
			for b.Loop() {
				b.ReportMetric(envoy.count(b, rules.sendAllowed), "instructions/allowed")
				b.ReportMetric(envoy.count(b, rules.sendDenied), "instructions/denied")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// countedEnvoy is an Envoy under callgrind. It is slow to start, so one serves several measurements.
type countedEnvoy struct {
	pid   int
	edge  string
	out   string // the prefix of callgrind's files
	dumps int
}

func newAddresses(b *testing.B) addresses {
	return addresses{
		edge: kit.Address(b), admin: kit.Address(b),
		backend: kit.Backend(b, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})),
	}
}

// startLimitedEnvoy adds the generated filters to base, and starts a service for them.
func startLimitedEnvoy(b *testing.B, rules ruleSet, base string, flags ...string) *countedEnvoy {
	policyFile := kit.TempFile(b, "policies.yaml", rules.policies())
	service := kit.Service(b, kit.Address(b), policyFile, kit.Redis(b), "--log-level=error")
	at := newAddresses(b)
	base = strings.Replace(at.fill(base), "{prefix: /}", "{prefix: /api}", 1)
	config := kit.Generate(b, kit.Binary(b), policyFile, service.GRPC, base, append(flags, "--envoy-version", "1.40")...)
	return startCountedEnvoy(b, at, config)
}

func startCountedEnvoy(b *testing.B, at addresses, config string) *countedEnvoy {
	out := filepath.Join(b.TempDir(), "out")
	process := kit.Start(b, lab.Command{Name: "envoy", Path: "valgrind", Args: []string{
		"--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--callgrind-out-file=" + out,
		kit.EnvoyBinary(b), "--disable-hot-restart", "--concurrency", "1", "--log-level", "error",
		"-c", kit.TempFile(b, "envoy.yaml", config),
	}})
	kit.AwaitReady(b, process, lab.HTTPOK("http://"+at.admin+"/ready"))
	e := &countedEnvoy{pid: process.PID(), edge: at.edge, out: out}
	e.tell(b, "instrumentation", "on")
	b.Cleanup(func() { kit.Check(b, process.Kill()) }) // A graceful shutdown takes seconds under callgrind.
	return e
}

func (e *countedEnvoy) tell(b *testing.B, words ...string) {
	kit.Output(b, "vgdb", append([]string{fmt.Sprint("--pid=", e.pid)}, words...)...)
}

// count returns the instructions of the busiest thread, which is the worker, for one request.
func (e *countedEnvoy) count(b *testing.B, send sender) float64 {
	const warmUp, requests = 20, 200
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	for i := range warmUp + requests {
		if i == warmUp {
			e.tell(b, "zero")
		}
		kit.Check(b, send(b.Context(), client, e.edge))
	}
	e.tell(b, "dump")
	e.dumps++
	threads, err := filepath.Glob(fmt.Sprintf("%s.%d-*", e.out, e.dumps))
	kit.Check(b, err)
	busiest := 0
	for _, path := range threads {
		dump, err := os.ReadFile(path)
		kit.Check(b, err)
		if total := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(dump); total != nil {
			n, _ := strconv.Atoi(string(total[1]))
			busiest = max(busiest, n)
		}
	}
	if busiest == 0 {
		b.Fatalf("callgrind has counted nothing in %v", threads)
	}
	return float64(busiest) / requests
}
