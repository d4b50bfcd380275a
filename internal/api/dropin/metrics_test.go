package dropin

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// counter decides as one bucket with a limit does that charges every request.
type counter struct{ used int64 }

func (b *counter) Execute(_ context.Context, p *failure.Plan) failure.Decision {
	c := p.Operations[0]
	if c.Limits[0] == limit.None {
		return failure.Decision{Reason: failure.RateLimited, Cause: failure.CauseBlocked}
	}
	b.used += c.Cost
	left := c.Limits[0].Tokens() - b.used
	c.Result = limit.Result{Allowed: left >= 0, Remaining: left}
	return failure.Decision{Cause: failure.CauseNone, Allowed: left >= 0}
}

// metricsOf returns what Prometheus reads, without the common beginning of the names.
func metricsOf(t *testing.T, m *Metrics) (lines []string) {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		var text strings.Builder
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(text.String()) {
			if rest, found := strings.CutPrefix(line, "ratelimit_service_rate_limit_"); found {
				lines = append(lines, strings.TrimSpace(rest))
			}
		}
	}
	return lines
}

func TestMetrics_CountHitsLikeThePeer(t *testing.T) {
	ten := []limit.Limit{{Algorithm: limit.FixedWindow, Capacity: 10, Period: limit.Micro}}
	for name, c := range map[string]struct {
		costs  []int64
		charge limit.Charge
		want   string
	}{
		"one by one":      {slices.Repeat([]int64{1}, 12), limit.Charge{Op: limit.Spend, Limits: ten}, "near_limit 2, over_limit 2, total_hits 12, within_limit 10"},
		"several at once": {[]int64{7, 7, 7}, limit.Charge{Op: limit.Spend, Limits: ten}, "near_limit 2, over_limit 11, total_hits 21, within_limit 7"},
		"across the mark": {[]int64{9, 1}, limit.Charge{Op: limit.Spend, Limits: ten}, "near_limit 2, total_hits 10, within_limit 10"},
		"more than all":   {[]int64{11}, limit.Charge{Op: limit.Spend, Limits: ten}, "near_limit 2, over_limit 1, total_hits 11"},
		"shadow mode":     {[]int64{9, 3}, limit.Charge{Op: limit.Spend, Limits: ten, Shadow: true}, "near_limit 2, over_limit 2, shadow_mode 2, total_hits 12, within_limit 9"},
		"a limit of 0":    {[]int64{2}, limit.Charge{Op: limit.Spend, Limits: []limit.Limit{limit.None}}, "over_limit 2, total_hits 2"},
		"only asked":      {[]int64{0}, limit.Charge{Op: limit.Spend, Limits: ten}, ""},
	} {
		m := NewMetrics(&counter{}, 0.8)
		for _, cost := range c.costs {
			c.charge.Cost, c.charge.Endpoint = cost, &limit.Endpoint{Alias: "d.k"}
			decide(t, m, []limit.Charge{c.charge})
		}
		got := strings.ReplaceAll(strings.Join(metricsOf(t, m), ", "), `{domain="d",key1="k",key2=""}`, "")
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestMetrics_HaveTheLabelsOfThePeer(t *testing.T) {
	m := NewMetrics(&counter{}, 0.8)
	ask := func(alias string) {
		decide(t, m, []limit.Charge{{
			Op: limit.Spend, Cost: 1, Endpoint: &limit.Endpoint{Alias: alias}, Limits: []limit.Limit{limit.None},
		}})
	}
	configured := &limit.Endpoint{Alias: "ns/gw/http.route_a:b.masked_remote_address_127.0.0.0/8.remote_address"}
	m.Configure([]*limit.Endpoint{configured})
	ask(configured.Alias)
	ask(configured.Alias + ".more") // the fourth part and those after it have no label
	for i := range maxRequested + 5 {
		ask(fmt.Sprintf("d.user_%d", i))
	}
	lines := slices.DeleteFunc(metricsOf(t, m), func(line string) bool {
		return strings.HasPrefix(line, "over") || strings.Contains(line, "user_")
	})
	want := []string{
		`total_hits{domain="ns/gw/http",key1="route_a_b",key2="masked_remote_address_127_0_0_0/8"} 2`,
		`total_hits{domain="other",key1="other",key2=""} 6`,
	}
	if diff := cmp.Diff(want, lines); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestMetrics_GoToStatsd(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	m := NewMetrics(&counter{}, 0.8)
	ask := func() {
		charge := limit.Charge{Op: limit.Spend, Cost: 1, Endpoint: &limit.Endpoint{Alias: "d.k_a:b\n.ip_10.0.0.1"}, Limits: []limit.Limit{limit.None}}
		decide(t, m, []limit.Charge{charge})
	}
	received := func() string {
		conn, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		text, err := io.ReadAll(conn)
		if err != nil {
			t.Error(err)
		}
		return string(text)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that each call sends once
	for _, hits := range []int{2, 1, 0} {
		for range hits {
			ask()
		}
		m.SendTo(ctx, Statsd{"tcp", "127.0.0.1:0", time.Hour}, func(error) {}) // what is lost on the way comes the next time
		m.SendTo(ctx, Statsd{"tcp", listener.Addr().String(), time.Hour}, func(err error) { t.Error(err) })
		want := ""
		if hits > 0 {
			want = fmt.Sprintf("ratelimit.service.rate_limit.d.k_a_b_.ip_10_0_0_1.total_hits:%d|c\n"+
				"ratelimit.service.rate_limit.d.k_a_b_.ip_10_0_0_1.over_limit:%[1]d|c\n", hits)
		}
		if diff := cmp.Diff(want, received()); diff != "" {
			t.Errorf("after %d hits (-want +got):\n%s", hits, diff)
		}
	}
}

func TestMetrics_GoToStatsdInDatagrams(t *testing.T) {
	agent, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()
	if err := agent.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	m := NewMetrics(&counter{}, 0.8)
	const names = 50
	for i := range names {
		alias := fmt.Sprintf("d.k%d", i)
		if i == 0 {
			alias += strings.Repeat("x", maxDatagram)
		}
		charge := limit.Charge{Op: limit.Spend, Cost: 1, Endpoint: &limit.Endpoint{Alias: alias}, Limits: []limit.Limit{limit.None}}
		decide(t, m, []limit.Charge{charge})
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that it sends once
	m.SendTo(ctx, Statsd{"udp", agent.LocalAddr().String(), time.Hour}, func(err error) { t.Error(err) })
	datagram := make([]byte, 1<<16)
	for lines := 0; lines < 2*(names-1); {
		n, _, err := agent.ReadFrom(datagram)
		if err != nil {
			t.Fatalf("after %d lines: %v", lines, err)
		}
		if n > maxDatagram || datagram[n-1] != '\n' {
			t.Errorf("a datagram has %d bytes and ends with %q", n, datagram[n-1])
		}
		lines += strings.Count(string(datagram[:n]), "|c\n")
	}
}

// decide has m execute a plan with these charges.
func decide(t *testing.T, m *Metrics, charges []limit.Charge) {
	var plan failure.Plan
	for _, c := range charges {
		plan.Add(c).CheckCost()
	}
	m.Execute(t.Context(), &plan)
}

func TestMetrics_CountCallsDuringAFlush(t *testing.T) {
	m := &Metrics{requested: map[string]*hits{}}
	m.configured.Store(&map[string]*hits{})
	m.hits("shop.user_ann")
	visits := 0
	m.each(func(string, *hits) {
		visits++
		if !m.mu.TryLock() {
			t.Fatal("a call would wait for the flush")
		}
		m.mu.Unlock()
	})
	if visits != 1 {
		t.Errorf("the flush has seen %d counters, want 1", visits)
	}
}
