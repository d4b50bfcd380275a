package preflight

import (
	"strings"
	"testing"
)

const inChart = "shop-redis-0.shop-redis.limits.svc.cluster.local:6379"

func TestChart_IsKnownOnlyByItsOwnNames(t *testing.T) {
	for address, want := range map[string]bool{
		inChart: true, "a-redis-2.a-redis.b.svc.corp.example:6379": true,
		"10.0.0.1:6379": false, "shop-redis-0.shop-redis.limits.svc.cluster.local:26379": false,
		"shop-redis-0.shop-redis-headless.limits.svc.cluster.local:6379": false,
	} {
		if got := (&server{address: address}).isInChart(); got != want {
			t.Errorf("%s: got %t, want %t", address, got, want)
		}
	}
}

func TestChart_NeedsNoPromotionAndNoStartOfAWaitingRedis(t *testing.T) {
	d := healthySentinel()
	for _, s := range []*server{d.nodes[1], d.sentinels[0], d.sentinels[1]} {
		s.err = "cannot be reached: refused"
	}
	d.nodes[0].address, d.nodes[0].err, d.nodes[0].cause = inChart, errWaiting.Error(), errWaiting
	var remedies strings.Builder
	for _, r := range runChecks(d) {
		remedies.WriteString(r.Remedy + "\n")
	}
	got := remedies.String()
	if strings.Contains(got, "before you start any server") || !strings.Contains(got, "--namespace limits shop-redis-0 ") {
		t.Errorf("want the pod's log, and no promotion:\n%s", got)
	}
}
