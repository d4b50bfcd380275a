package problems

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

func TestOfService_OneIdleReplicaPagesNobody(t *testing.T) {
	red, amber := summary.Failure, summary.Warning
	type replica struct {
		severity summary.Severity
		requests []int64
	}
	busy, avoided := []int64{9, 9, 9, 9}, []int64{9, 0, 0, 0}
	for name, c := range map[string]struct {
		kind     string
		replicas []replica
		want     summary.Severity
	}{
		"Envoy avoids a replica without Redis":  {"without_redis", []replica{{red, avoided}, {"", busy}}, amber},
		"it still gets requests":                {"without_redis", []replica{{red, []int64{1, 0, 0}}, {"", busy}}, red},
		"Redis is down at night":                {"without_redis", []replica{{red, nil}, {red, nil}}, red},
		"the only replica lacks Redis":          {"without_redis", []replica{{red, nil}}, red},
		"a balancer probes an idle replica":     {"failed_handshakes", []replica{{red, nil}, {amber, busy}}, amber},
		"no caller gets through anywhere":       {"failed_handshakes", []replica{{red, nil}, {red, nil}}, red},
		"a new replica waits for policies":      {"no_policies", []replica{{red, nil}, {"", busy}}, amber},
		"one certificate has expired":           {"certificate", []replica{{red, nil}, {"", busy}}, amber},
		"proxies have moved behind a ClusterIP": {"proxies_gone", []replica{{amber, nil}, {"", busy}}, ""},
		"proxies are cut off":                   {"proxies_gone", []replica{{amber, nil}, {amber, nil}}, amber},
		"a kind of a newer release":             {"new", []replica{{red, nil}, {"", busy}}, red},
	} {
		var answers []summary.Answer[*summary.Summary]
		for i, r := range c.replicas {
			s := &summary.Summary{Trend: summary.Trend{Requests: r.requests}}
			s.Replica.ID, s.Store.Servers = fmt.Sprint(i), []summary.Server{{}}
			if r.severity != "" {
				s.Problems = []summary.Problem{{Kind: c.kind, Severity: r.severity}}
			}
			answers = append(answers, summary.Answer[*summary.Summary]{Value: s})
		}
		if got := append(OfService(answers).Problems, summary.Problem{})[0]; got.Severity != c.want {
			t.Errorf("%s: got %+v, want the severity %q", name, got, c.want)
		}
	}
}

func TestOfService_NamesAReplicaThatLacksAHealthyRedis(t *testing.T) {
	well := &summary.Summary{Replica: summary.Replica{ID: "a"}, Store: summary.Store{Servers: []summary.Server{{}}}}
	sick := &summary.Summary{Replica: summary.Replica{ID: "b", Host: "pod-b"}, Store: well.Store}
	sick.Store.Severity = summary.Failure
	sick.Problems = []summary.Problem{{Kind: "without_redis", Severity: summary.Failure, Remedy: "Repair Redis."}}
	got := OfService([]summary.Answer[*summary.Summary]{{Value: well}, {Value: sick}}).Problems
	if len(got) != 1 || !slices.Equal(got[0].Replicas, []string{"pod-b"}) || !strings.Contains(got[0].Remedy, "network") {
		t.Errorf("got %+v", got)
	}
}

func TestOfService_ANewReplicaDoesNotHideLostProxies(t *testing.T) {
	var answers []summary.Answer[*summary.Summary]
	for _, kind := range []string{"unused_domains", "proxies_gone"} {
		s := &summary.Summary{Problems: []summary.Problem{{Kind: kind, Severity: summary.Warning}}}
		s.Replica.ID, s.Store.Servers = kind, []summary.Server{{}}
		answers = append(answers, summary.Answer[*summary.Summary]{Value: s})
	}
	if got := OfService(answers).Problems; len(got) != 1 || got[0].Kind != "proxies_gone" {
		t.Errorf("got %+v, want only proxies_gone", got)
	}
}
