//go:build timed

// Package diagnosis breaks each link and each setting of a real deployment, and compares what clients get with what the
// console and the alerts say.
package diagnosis

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	red, amber = summary.Failure, summary.Warning
	noAnswer   = "RatelimitEnvoyGetsNoAnswer"

	// namedWithin is the promise, from the first harm on.
	namedWithin = time.Minute
	// calmFor is longer than any signal and any paging alert needs.
	calmFor = 75 * time.Second
	// patience is for what has no promised time.
	patience = 4 * time.Minute
)

// fault is a way to break a deployment.
type fault struct {
	setup
	begin, repair func(*deployment)
	// kind and severity are those of the problem on the page, and cause is a text in it. Only Envoy knows a fault without one.
	kind     string
	severity summary.Severity
	cause    string
	// envoyAlert is the alert on Envoy's statistics that must fire, if any.
	envoyAlert string
	// isLatent is true if the clients of Envoy notice nothing.
	isLatent bool
}

func eachLink(do func(*labtest.Proxy)) func(*deployment) {
	return func(d *deployment) {
		for _, link := range d.proxies[0].links {
			do(link)
		}
	}
}

func delay(by time.Duration) func(*deployment) {
	return eachLink(func(l *labtest.Proxy) { l.Delay(by) })
}

func editing(old, replacement string) func(*deployment) {
	return func(d *deployment) {
		d.editPolicies(old, replacement)
		d.restartProxy(0, nil)
	}
}

// replacing edits the current policies, and leaves Envoy as it is.
func replacing(old, replacement string) func(*deployment) {
	return func(d *deployment) {
		kit.Write(d, d.policyFile, strings.Replace(kit.Read(d, d.policyFile), old, replacement, 1))
	}
}

// addPolicy adds a policy for the path of its name, which all clients share.
func (d *deployment) addPolicy(name, limits string) {
	editing("policies:", fmt.Sprintf("policies:\n  - {endpoint_id: %s, match: {path: /%[1]s}, %s, fail_mode: fail_open}", name, limits))(d)
	for _, r := range d.replicas {
		kit.AwaitPage(d, r.admin, "/policies", `"`+name+`"`)
	}
}

// visit sends a request of a new tenant.
func (d *deployment) visit(ctx context.Context, path string) {
	// A failure shows in the diagnosis.
	_, _ = kit.Client{URL: "http://" + d.proxies[0].edge}.Try(ctx, path, "x-tenant: "+rand.Text())
}

// editingProxy changes the generated configuration by hand.
func editingProxy(old, replacement string) func(*deployment) {
	return func(d *deployment) { d.runProxy(0, strings.Replace(d.generate(0), old, replacement, 1)) }
}

var (
	heal        = eachLink((*labtest.Proxy).Heal)
	regenerate  = editing("", "")
	doesNothing = func(*deployment) {}
)

var faults = map[string]fault{
	"all proxies are cut off": {
		setup: setup{timeout: time.Second}, begin: eachLink((*labtest.Proxy).Blackhole), repair: heal,
		kind: "proxies_gone", severity: amber, cause: "shop", envoyAlert: noAnswer,
	},
	"one of two proxies is cut off": {
		setup: setup{timeout: time.Second}, repair: heal, envoyAlert: noAnswer,
		begin: func(d *deployment) {
			d.restartProxy(1, nil)
			eachLink((*labtest.Proxy).Blackhole)(d)
		},
	},
	"the circuit breaker of Envoy overflows": {
		repair: regenerate, envoyAlert: noAnswer,
		begin: func(d *deployment) {
			d.restartProxy(0, func(c object) { c["circuit_breakers"] = d.parse(`{thresholds: [{max_requests: 0}]}`) })
		},
	},
	"answers come after the timeout": {
		setup: setup{timeout: 200 * time.Millisecond}, begin: delay(250 * time.Millisecond), repair: heal,
		kind: "late_answers", severity: red, envoyAlert: noAnswer,
	},
	"health checks time out": {
		setup: setup{timeout: time.Second}, begin: delay(2 * time.Second), repair: heal,
		kind: "avoided", severity: amber, envoyAlert: noAnswer,
	},
	"Envoy has a certificate of another CA": {
		setup: setup{hasTLS: true}, repair: regenerate,
		begin: func(d *deployment) { d.restartProxy(0, d.presenting(labtest.NewCertificates(d))) },
		kind:  "failed_handshakes", severity: red, cause: "unknown authority",
	},
	"Envoy uses no TLS": {
		setup: setup{hasTLS: true}, repair: regenerate,
		begin: func(d *deployment) { d.restartProxy(0, func(c object) { delete(c, "transport_socket") }) },
		kind:  "failed_handshakes", severity: red, cause: "uses no TLS",
	},
	"only Envoy uses TLS": {
		begin: func(d *deployment) { d.restartProxy(0, d.presenting(labtest.NewCertificates(d))) }, repair: regenerate,
		kind: "failed_handshakes", severity: red, cause: "no --grpc-cert",
	},
	"the certificate of the service expires": {
		setup: setup{hasTLS: true}, kind: "certificate", severity: red, cause: "expired",
		begin: func(d *deployment) {
			labtest.ExpireServer(d, d.certificates)
			regenerate(d)
		},
		repair: func(d *deployment) { // The client's certificate is valid for a server too.
			kit.Write(d, d.certificates.ServerKeyFile, kit.Read(d, d.certificates.ClientKeyFile))
			kit.Write(d, d.certificates.ServerCertFile, kit.Read(d, d.certificates.ClientCertFile))
		},
	},
	"a header in per is misspelt": {
		begin: editing("x-tenant", "x-tennant"), repair: regenerate,
		kind: "missing_keys", severity: amber, cause: "header x-tennant, so they are denied",
	},
	"an optional key in per is misspelt": {
		begin: editing("header: x-tenant", "header: x-tennant, if_missing: skip"), repair: regenerate,
		kind: "missing_keys", severity: amber, cause: "tennant, so the policy does not apply",
	},
	"the domain is renamed": {
		begin: func(d *deployment) { d.editPolicies("shop", "store") }, repair: func(d *deployment) { d.editPolicies("", "") },
		kind: "stale_proxies", severity: red, cause: "not configured", envoyAlert: noAnswer,
	},
	"Envoy describes no requests": {
		begin: func(d *deployment) {
			d.runHandWritten("shop", "tenant")
			d.restartReplica(0)
		},
		repair: regenerate, kind: "undescribed_requests", severity: amber, cause: "shop",
	},
	"a hand-written filter misspells the domain": {
		begin: func(d *deployment) { d.runHandWritten("shopp", "tenant") }, repair: regenerate,
		kind: "unmatched", severity: amber, cause: "shopp",
	},
	"Envoy loses its filters": {
		repair: regenerate, envoyAlert: "RatelimitEnvoyStoppedCalling",
		begin: func(d *deployment) {
			d.await("Prometheus to see calls", patience, func() bool {
				d.harm()
				return strings.Contains(kit.Page(d, d.prometheus, "/api/v1/query?query=ratelimit:envoy_calls:ratio%3E0.5"), "instance")
			})
			d.runWithoutFilters()
		},
	},
	"Envoy has never had the filters": {
		repair: regenerate, kind: "no_callers", severity: amber,
		begin: func(d *deployment) {
			d.runWithoutFilters()
			d.restartReplica(0)
			d.restartReplica(1)
		},
	},
	"all clients have the address of a load balancer": {
		begin: editing("header: x-tenant", "client_address: true"), repair: regenerate,
		kind: "private_addresses", severity: amber, cause: "api in shop",
	},
	"a proxy gives all clients the same key": {
		repair: regenerate, kind: "same_key", severity: amber, cause: "api in shop",
		begin: editingProxy("http_filters:\n", `http_filters:
          - {name: login, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation,
              mutations: {request_mutations: [{append: {header: {key: x-tenant, value: a}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}}]}}}
`),
	},
	"Envoy is killed while requests run": {
		kind: "stuck_slots", severity: amber, cause: "slow in shop", isLatent: true,
		begin: func(d *deployment) {
			d.addPolicy("slow", "running: {limit: 1, for_at_most: 1h}")
			d.repeat(200*time.Millisecond, func(ctx context.Context) { d.visit(ctx, "/slow") })
			<-d.slowRequests
			kit.Check(d, d.proxies[0].Kill())
			d.proxies[0].Process = nil
			d.restartProxy(0, nil)
		},
		repair: regenerate,
	},
	"an allowlist covers the load balancer": {
		repair: regenerate, kind: "all_exempt", severity: amber, cause: "shop",
		begin: func(d *deployment) { // The list is there from the start, and the traffic is more than a monitor's.
			editing("policies:", "overrides: [{when: {client_address: [127.0.0.0/8]}, always: admit}]\npolicies:")(d)
			d.restartReplica(0)
			d.restartReplica(1)
			d.repeat(100*time.Millisecond, func(ctx context.Context) { d.visit(ctx, "/") })
		},
	},
	"a limit is lowered by mistake": {
		repair: replacing("1/h", "1000/s"), kind: "fewer_allowed", severity: amber, cause: "search in shop", isLatent: true,
		begin: func(d *deployment) {
			d.addPolicy("search", "token_bucket: {rate: 1000/s}")
			d.repeat(50*time.Millisecond, func(ctx context.Context) { d.visit(ctx, "/search") })
			from := d.summary().Steps
			d.await("a minute of traffic", patience, func() bool { return d.summary().Steps > from+summary.MinuteSteps })
			replacing("1000/s", "1/h")(d)
		},
	},
	"Envoy does not enforce denials": {
		begin: func(d *deployment) {
			d.editPolicies("fail_closed", "fail_open")
			editingProxy("filter_enforced: {default_value: {numerator: 100}}", "filter_enforced: {default_value: {numerator: 0}}")(d)
		},
		repair: regenerate, envoyAlert: "RatelimitEnvoyIgnoresDenials",
	},
	"a path in match is misspelt": {
		repair: regenerate, kind: "quiet_policies", severity: amber, cause: "api in shop",
		begin: func(d *deployment) {
			d.await("steady traffic", patience, d.hasSteadyTraffic)
			editing("per:", "match: {path_prefix: /ipa}, per:")(d)
		},
	},
	"a policy is lost from its file": {
		repair: func(d *deployment) { d.editPolicies("", "") }, kind: "removed_policies", severity: amber, cause: "api in shop",
		begin: func(d *deployment) {
			d.await("steady traffic", patience, d.hasSteadyTraffic)
			d.editPolicies("endpoint_id: api,", "endpoint_id: other, match: {path: /other},")
		},
	},
	"an application has an old token": {
		kind: "rejected_calls", severity: amber, cause: "unauthorized", isLatent: true,
		begin: func(d *deployment) {
			api := kit.Address(d)
			d.restartReplica(0, "--http", api, "--http-token-file", kit.TempFile(d, "tokens", "the-new-token-0123456789\n"))
			d.repeat(time.Second, func(ctx context.Context) {
				_, _ = kit.Client{URL: "http://" + api}.Try(ctx, "POST /v1/check", "Authorization: Bearer old") // It gets 401.
			})
		},
		repair: func(d *deployment) { d.restartReplica(0) },
	},
	"one replica uses a promoted copy of Redis": {
		repair: func(d *deployment) { d.restartReplica(1) }, kind: "other_stores", severity: red, cause: "copies of one Redis",
		begin: func(d *deployment) {
			copied := kit.Redis(d)
			kit.Check(d, copied.Client().Do(d.Context(), "replicaof", "127.0.0.1", kit.Port(d.redis.Addr())).Err())
			d.await("the copy", patience, func() bool { return copied.Client().Exists(d.Context(), "rl:store-id").Val() == 1 })
			kit.Check(d, copied.Client().Do(d.Context(), "replicaof", "no", "one").Err())
			d.restartReplica(1, "--redis", copied.URL())
		},
	},
	"the replicas use two Redis servers": {
		begin:  func(d *deployment) { d.restartReplica(1, "--redis", kit.Redis(d).URL()) },
		repair: func(d *deployment) { d.restartReplica(1) },
		kind:   "other_stores", severity: red,
	},
	"Redis is down": {
		begin: func(d *deployment) { d.redis.Kill() }, repair: func(d *deployment) { d.redis.Restart() },
		kind: "without_redis", severity: red, cause: "refused",
	},
	"Redis evicts": {
		begin: func(d *deployment) { // Each value needs all the memory, and then expires.
			d.configureRedis("maxmemory-policy", "volatile-ttl", "maxmemory", "8mb")
			d.repeat(time.Second, func(ctx context.Context) {
				d.redis.Client().Do(ctx, "eval", `redis.call("setrange", KEYS[1], 9e6, "x") redis.call("pexpire", KEYS[1], 864e5 * 2)`, 1, "large")
			})
		},
		repair: func(d *deployment) { d.configureRedis("maxmemory", "0") },
		kind:   "redis_evictions", severity: amber,
	},
	"Redis is flushed": {
		begin: func(d *deployment) { kit.Check(d, d.redis.Client().FlushAll(d.Context()).Err()) }, repair: doesNothing,
		kind: "redis_lost_data", severity: amber,
	},
	"no Redis replica can be promoted": {
		setup: setup{hasSentinel: true}, begin: prioritize("0"), repair: prioritize("100"),
		kind: "no_failover", severity: amber, cause: "replica-priority", isLatent: true,
	},
}

func prioritize(priority string) func(*deployment) {
	return func(d *deployment) {
		for _, node := range d.sentinel.Data() {
			kit.Check(d, node.Client().ConfigSet(d.Context(), "replica-priority", priority).Err())
		}
	}
}

func (d *deployment) configureRedis(pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		kit.Check(d, d.redis.Client().ConfigSet(d.Context(), pair[0], pair[1]).Err())
	}
}

// event is something ordinary, which must page no one.
type event struct {
	setup
	begin func(*deployment)
	// isQuiet is true if no orderly client calls meanwhile.
	isQuiet bool
	// disturbs is true if the page may show a problem for a while. Otherwise it must never be red.
	disturbs bool
	// warning is the kind of an amber problem that lasts.
	warning, notice string
}

var events = map[string]event{
	"a quiet night": {begin: doesNothing, isQuiet: true},
	"a rollout": {disturbs: true, begin: func(d *deployment) {
		for i := range d.replicas {
			d.restartReplica(i)
			d.await("the new replica to serve", patience, d.isWell)
		}
		regenerate(d)
	}},
	"Envoy avoids a replica without Redis": {disturbs: true, warning: "without_redis", begin: func(d *deployment) {
		d.redis.SetUser("second", "secret", "~*", "+@all")
		d.redisURL = strings.Replace(d.redisURL, "://", "://second:secret@", 1)
		d.restartReplica(1)
		d.await("the replicas to know the ID of Redis", patience, d.knowsStore)
		kit.Check(d, d.redis.Client().Do(d.Context(), "acl", "deluser", "second").Err())
	}},
	"a shadow policy reads a new header": {warning: "stale_proxies", begin: replacing("policies:", `policies:
  - {endpoint_id: new, shadow: true, per: {org: {header: x-org}}, token_bucket: {rate: 9/s}, fail_mode: fail_open}`)},
	"scaling down": {begin: func(d *deployment) {
		d.restartProxy(1, nil)
		kit.AwaitPage(d, d.replicas[0].admin, "/state", `"current": `)
		kit.Check(d, d.proxies[1].Stop())
	}},
	"TCP probes and a port scanner": {setup: setup{hasTLS: true}, begin: func(d *deployment) {
		d.repeat(time.Second, func(context.Context) {
			for _, text := range []string{"", "GET / HTTP/1.1\r\n\r\n"} {
				if conn, err := net.Dial("tcp", d.replicas[0].grpc); err == nil {
					_, _ = conn.Write([]byte(text)) // The replica may have closed it.
					conn.Close()
				}
			}
		})
	}},
	"clients that hang up": {begin: func(d *deployment) {
		delay(300 * time.Millisecond)(d)
		d.repeat(10*time.Millisecond, func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			d.send(ctx, 0, "x-tenant: impatient")
		})
		d.await("Envoy to reset calls", patience, func() bool { return kit.Stat(d, d.proxies[0].admin, ".*ratelimit.*rq_tx_reset") > 5 })
	}},
	"a past failover": {setup: setup{hasSentinel: true}, disturbs: true, begin: func(d *deployment) {
		old, err := d.sentinel.Master(d.Context())
		kit.Check(d, err)
		d.await("a failover", patience, func() bool {
			return d.sentinel.Sentinels()[0].Client().Do(d.Context(), "sentinel", "failover", "mymaster").Err() == nil
		})
		d.await("another master", patience, func() bool {
			master, err := d.sentinel.Master(d.Context())
			return err == nil && master != old
		})
	}},
	"a scanner without keys at night": {isQuiet: true, begin: func(d *deployment) {
		d.repeat(100*time.Millisecond, func(ctx context.Context) { d.send(ctx, 0) })
	}},
	"a flood that is rightly denied": {begin: func(d *deployment) {
		d.repeat(20*time.Millisecond, func(ctx context.Context) { d.send(ctx, 0, "x-tenant: "+d.exhausted) })
	}},
	"the ACL of the first release, without INFO": {
		setup: setup{redisUser: "~rl:* +evalsha +time +get +set +pttl +script|load +ping +role"}, begin: doesNothing, notice: "unchecked",
	},
}

// The rows wait nearly all the time, so many run at once, whatever -parallel says. Thirty would keep two cores busy.
func TestDiagnosis(t *testing.T) {
	kit.Binary(t)
	var rows sync.WaitGroup
	running, starting := make(chan struct{}, 24), make(chan struct{}, 2)
	run := func(name string, s setup, play func(*deployment)) {
		rows.Go(func() {
			running <- struct{}{}
			defer func() { <-running }()
			t.Run(name, func(t *testing.T) {
				starting <- struct{}{}
				started := sync.OnceFunc(func() { <-starting })
				defer started()
				d := deploy(t, s)
				started()
				d.await("a green page", patience, d.isWell)
				d.await("the replicas to know the ID of Redis", patience, d.knowsStore)
				play(d)
			})
		})
	}
	for name, f := range faults {
		run(name, f.setup, f.play)
	}
	for name, e := range events {
		run(name, e.setup, e.play)
	}
	rows.Wait()
}

func (f fault) play(d *deployment) {
	f.begin(d)
	d.await("harm to clients", patience, func() bool { return f.isLatent || d.harm() != "" })
	began := time.Now()
	d.await("the harm to be named", namedWithin, func() bool {
		d.harm()
		if f.kind == "" {
			return d.diagnosis().fires(f.isEnvoyAlert)
		}
		seen := d.diagnosis()
		return seen.has(f.kind, f.severity) && strings.Contains(fmt.Sprint(seen.Problems), f.cause) && !seen.isGreen()
	})
	d.Logf("named after %v", time.Since(began).Round(time.Second))
	d.await("the alerts and the log to say the same", patience, func() bool {
		d.harm()
		seen := d.diagnosis()
		return (f.kind == "" || f.isAlerted(seen) && f.isLogged(d)) && (f.envoyAlert == "" || seen.fires(f.isEnvoyAlert))
	})
	f.repair(d)
	d.await("green to return", patience, func() bool { return d.isWell() && !d.diagnosis().pages() })
}

func (f fault) isEnvoyAlert(a alert) bool {
	return a.Labels.Alertname == f.envoyAlert && (a.Labels.Severity == "page") == (f.envoyAlert == noAnswer)
}

// isAlerted accepts a pending alert for stale proxies, which get minutes to catch up with an edit.
func (f fault) isAlerted(seen diagnosis) bool {
	severity := map[summary.Severity]string{red: "page", amber: "ticket"}[f.severity]
	return slices.ContainsFunc(seen.Alerts, func(a alert) bool {
		return a.Labels.Kind == f.kind && a.Labels.Severity == severity && (a.State == "firing" || f.kind == "stale_proxies")
	})
}

func (f fault) isLogged(d *deployment) bool {
	line := map[string]any{"kind": f.kind, "message": "a problem has begun"}
	return len(d.replicas[0].Lines(line))+len(d.consoleProcess.Lines(line)) > 0
}

func (e event) play(d *deployment) {
	e.begin(d)
	began := time.Now()
	d.await("the time in which an alert would fire", calmFor+patience, func() bool {
		if !e.isQuiet {
			if harm := d.harm(); harm != "" && !e.disturbs {
				d.Fatalf("clients get %s", harm)
			}
		}
		seen := d.diagnosis()
		if seen.pages() || !e.disturbs && slices.ContainsFunc(seen.Problems, isCertainHarm) {
			d.Fatalf("a false alarm: %v", seen)
		}
		return time.Since(began) > calmFor && (e.isQuiet || seen.isGreen() || seen.has(e.warning, amber))
	})
	if e.warning != "" {
		d.await("an alert for the ticket", patience, func() bool {
			return d.harm() == "" && slices.ContainsFunc(d.diagnosis().Alerts, func(a alert) bool {
				return a.Labels.Kind == e.warning && a.Labels.Severity == "ticket"
			})
		})
		return
	}
	d.await("green with orderly clients", patience, d.isWell)
	if seen := d.diagnosis(); e.notice != "" && !seen.has(e.notice, summary.Notice) {
		d.Errorf("no notice %s: %v", e.notice, seen)
	}
}

// isCertainHarm leaves out that no replica answers the console in time, which a busy machine can cause.
func isCertainHarm(p summary.Problem) bool { return p.Severity == red && p.Kind != "silent_replicas" }

func (d *deployment) isWell() bool { return d.harm() == "" && d.diagnosis().isGreen() }

func (d *deployment) knowsStore() bool {
	return !slices.ContainsFunc(d.replicas[:], func(r *replica) bool { return !strings.Contains(kit.Page(d, r.admin, "/state"), "read_at") })
}

func (d *deployment) summary() (s summary.Summary) {
	kit.Check(d, json.Unmarshal([]byte(kit.Page(d, d.replicas[0].admin, "/summary")), &s))
	return s
}

// hasSteadyTraffic sends requests, and tells whether they fill nearly all of the history of the first replica.
func (d *deployment) hasSteadyTraffic() bool {
	d.harm()
	s := d.summary()
	busy := len(slices.DeleteFunc(s.Trend.Requests, func(n int64) bool { return n == 0 }))
	return busy > 6 && 6*busy > 5*s.Steps
}

// await checks a condition every second.
func (d *deployment) await(what string, timeout time.Duration, condition func() bool) {
	d.Helper()
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			d.Fatalf("waited %v for %s. Harm: %q. The diagnosis is %v", timeout, what, d.harm(), d.diagnosis())
		}
	}
}

// repeat calls do after each pause, until the test ends.
func (d *deployment) repeat(pause time.Duration, do func(context.Context)) {
	var running sync.WaitGroup
	d.Cleanup(running.Wait)
	running.Go(func() {
		for ctx := d.Context(); ctx.Err() == nil; time.Sleep(pause) {
			do(ctx)
		}
	})
}
