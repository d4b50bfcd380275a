package generate_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// pacedFile has a policy for each pace. The turns of slow are so far apart that no test gets to the next one.
const pacedFile = `domain: shop
policies:
- {endpoint_id: fast, match: {path_prefix: /fast}, per: &tenant {tenant: {header: x-tenant}}, token_bucket: {rate: 50/s, burst: 1},
   max_delay: 5s, fail_mode: fail_closed}
- {endpoint_id: slow, match: {path_prefix: /slow}, per: *tenant, token_bucket: {rate: 3/min, burst: 1}, max_delay: 20s, fail_mode: fail_open}
- {endpoint_id: daily, match: {path: /fast/daily}, sliding_window: {limit: 3, window: 1d}, fail_mode: fail_closed}
`

const delayLog = `- name: file
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
    path: %s
    log_format: {text_format_source: {inline_string: "%%DURATION%% %%DYNAMIC_METADATA(envoy.filters.http.ratelimit:delay_ms)%%\n"}}`

func (s *stack) burst(n int, request string, headers ...string) kit.Burst {
	return kit.SendBurst(n, func(int) http.Header {
		reply, _ := kit.Client{URL: "http://" + s.addr}.Try(s.t.Context(), request, headers...) // The burst counts a failure.
		return reply.Header
	})
}

// leaveWaiting sends a request that has to wait, and returns when Envoy holds it.
func (s *stack) leaveWaiting(request string, headers ...string) {
	before := kit.Stat(s.t, s.envoy, `.*fault\.active_faults`)
	go s.burst(1, request, headers...)
	labtest.Eventually(s.t, "a request that waits", func() bool {
		return kit.Stat(s.t, s.envoy, `.*fault\.active_faults`) > before
	})
}

func TestMaxDelay_PacesABurst(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "access.log")
	s := setup{log: fmt.Sprintf(delayLog, log)}.start(t, pacedFile)
	// A busy Envoy ends timers early, so the burst is repeated. A filter that does not wait would show in each one.
	sent := 0
	labtest.Eventually(t, "a burst in which three of four requests wait for their whole delay", func() bool {
		s.burst(200, "/fast", fmt.Sprint("x-tenant: ", sent), "x-envoy-fault-delay-request-percentage: 0",
			"x-envoy-fault-delay-request: 0", "x-envoy-downstream-service-cluster: batch").WantPaced(t, 20*time.Millisecond)
		sent += 200
		labtest.Eventually(t, "the access log", func() bool { return strings.Count(kit.Read(t, log), "\n") == sent })
		var delayed, early int
		for _, line := range strings.Split(kit.Read(t, log), "\n")[sent-200:] {
			var took, delay int
			if n, _ := fmt.Sscan(line, &took, &delay); n == 2 {
				delayed++
			}
			if took < delay-3 { // Each of the three timers can end in its last millisecond.
				early++
			}
		}
		t.Logf("the access log has %d requests with delay_ms, and %d have taken less than that", delayed, early)
		return delayed > 0 && early <= delayed/4
	})
	s.awaitMetric(fmt.Sprintf(`ratelimit_policy_delay_seconds_count\{domain="shop",endpoint_id="fast"\} %d`, sent))
	kit.AwaitPage(t, s.service.Admin, "/", "waited, on average for")

	if b := s.burst(20, "/fast/daily", "x-tenant: b"); len(b.Arrivals) != 3 {
		t.Errorf("beside a daily limit of 3: %v", b)
	}
	s.awaitMetric(fmt.Sprintf(`ratelimit_policy_tokens_total\{domain="shop",endpoint_id="fast"\} %d`, sent+3))
}

func TestMaxDelay_ShowsTheBackendNoHeader(t *testing.T) {
	t.Parallel()
	s := start(t, pacedFile)
	got := make([]string, 20)
	kit.SendBurst(len(got), func(i int) http.Header {
		reply, _ := kit.Client{URL: "http://" + s.addr}.Try(t.Context(), "/fast", "x-tenant: a")
		got[i] = reply.Header.Get("X-Got")
		return reply.Header
	})
	free := kit.Client{URL: "http://" + s.addr}.Send(t, "/free", "x-tenant: a").Header.Get("X-Got")
	for _, text := range got {
		if want := strings.Replace(free, "/free", "/fast", 1); text != want {
			t.Fatalf("the backend got %q, want %q", text, want)
		}
	}
}

func TestMaxDelay_DeniesBeyondTheQueue(t *testing.T) {
	t.Parallel()
	s := start(t, pacedFile)
	s.want("200 0", "/slow", "x-tenant: a")
	s.leaveWaiting("/slow", "x-tenant: a")
	if wait, _ := strconv.Atoi(s.want("429", "/slow", "x-tenant: a").header.Get("retry-after")); wait < 1 || wait > 20 {
		t.Errorf("retry-after is %d, want the time until the first turn is over", wait)
	}
	s.want("200 0", "/slow", "x-tenant: b")

	kit.Check(t, s.redis.Stop())
	s.want("200", "/slow", "x-tenant: c")
	s.leaveWaiting("/slow", "x-tenant: c")
	s.want("429", "/slow", "x-tenant: c")
	s.want("503", "/fast", "x-tenant: c")
}

func TestMaxDelay_OutlastsTheService(t *testing.T) {
	t.Parallel()
	s := start(t, pacedFile)
	done := make(chan kit.Burst)
	go func() { done <- s.burst(100, "/fast", "x-tenant: a") }()
	labtest.Eventually(t, "Envoy to have all answers", func() bool { return kit.Stat(t, s.envoy, `cluster\.backend\.ratelimit\.ok`) == 100 })
	s.killService()
	(<-done).WantPaced(t, 20*time.Millisecond)
	s.want("503", "/fast", "x-tenant: b")
}

func TestMaxDelay_AProxyThatCannotWaitKeepsTheRateAndIsStale(t *testing.T) {
	t.Parallel()
	s := start(t, strings.NewReplacer("max_delay: 5s, ", "", "max_delay: 20s, ", "").Replace(pacedFile))
	if strings.Contains(s.config, "HTTPFault") || strings.Contains(s.config, "can_wait") {
		t.Error("policies without max_delay have got its filters")
	}
	s.reload(pacedFile)
	s.want("200 0, 429", "/slow", "x-tenant: a")
	s.awaitProxies("shop", "cannot_enforce", 1)
	s.shows("cannot make a request wait")
}

// startDespiteLint runs pacedFile behind an Envoy whose configuration was edited, and checks that lint finds that.
func startDespiteLint(t *testing.T, finding string, edit *strings.Replacer) (c client, delays func() int) {
	policies := kit.TempFile(t, "policies.yaml", pacedFile)
	at, service := kit.Addresses(t, 2), kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	base := edit.Replace(kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend))))
	config := kit.Generate(t, kit.Binary(t), policies, service.GRPC, base)
	lint := exec.CommandContext(t.Context(), kit.Binary(t), "lint", "--strict", "--policies", policies, kit.TempFile(t, "envoy.yaml", config))
	if out, err := lint.Output(); err == nil || !strings.Contains(string(out), finding) {
		t.Errorf("lint ends with %v and says:\n%s", err, out)
	}
	kit.Envoy(t, at[0], config)
	return client{t: t, addr: at[1]}, func() int { return kit.Stat(t, at[0], `.*fault\.delays_injected`) }
}

func TestMaxDelay_ATimeoutEndsTheWaitAsLintSays(t *testing.T) {
	t.Parallel()
	c, delays := startDespiteLint(t, "stream_idle_timeout is 500ms",
		strings.NewReplacer("stat_prefix: ", "stream_idle_timeout: 0.5s\n          stat_prefix: "))
	labtest.Eventually(t, "a request that times out while it waits", func() bool {
		before := delays()
		return c.send("/slow", "x-tenant: a").status == http.StatusGatewayTimeout && delays() > before
	})
}

func TestMaxDelay_ARuntimeKeySkipsTheWaitAsLintSays(t *testing.T) {
	t.Parallel()
	c, delays := startDespiteLint(t, "the key ratelimit.wait.percent", strings.NewReplacer("static_resources:",
		"layered_runtime: {layers: [{name: a, static_layer: {ratelimit.wait.percent: 0}}]}\nstatic_resources:"))
	c.want("200 0, 200 0", "/slow", "x-tenant: a")
	if n := delays(); n != 0 {
		t.Errorf("Envoy has waited %d times", n)
	}
}
