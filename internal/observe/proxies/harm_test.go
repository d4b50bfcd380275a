package proxies

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const trial = "endpoint_id: trial, shadow: true, match: {path_prefix: /trial}" + perTenant

// request is a call that lacks x-tenant for one of the configured policies.
func (s *service) request(proxy int, m *manifest.Manifest, id string) {
	d := s.set.Domain("mesh")
	e := &evaluator.Evaluation{Request: match.Request{Generated: m.Hash}}
	tenant := match.Attribute{Source: match.Header, Field: "x-tenant"}
	e.Unsent = []evaluator.Unsent{{Policy: d.Policy(id), Attribute: tenant}}
	s.Called(address(proxy), d, e)
}

// missingLimits counts the proxies that cannot enforce some policy, whether or not that has harmed a request.
func missingLimits(s Status) (count int) {
	for c, n := range s.Counts {
		if c.State.MissesLimits() {
			count += n
		}
	}
	return count
}

// wantHarm lets proxy 1 send only health checks, for longer than calls are remembered.
func (s *service) wantHarm(m *manifest.Manifest, stale, harmful int) {
	s.t.Helper()
	for range 2 * callTTL / time.Second {
		s.check(1, m)
		if status := s.Status(); missingLimits(status) != stale || status.Harmful != harmful {
			s.t.Fatalf("%d are stale and %d harmful, want %d and %d", missingLimits(status), status.Harmful, stale, harmful)
		}
		time.Sleep(time.Second)
	}
}

func TestTracker_AProxyIsHarmfulFromItsFirstUnenforcedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, ocr)
		old := gateway(s.set)
		s.call(1, old.Hash)
		s.reload(ocr+perTenant, trial)
		s.wantHarm(old, 1, 0) // It stands by.

		s.call(1, gateway(s.set).Hash) // Its successor has the same address.
		s.call(1, old.Hash)            // No policy covers this request.
		s.request(1, old, "trial")
		s.wantHarm(old, 1, 0)

		s.request(1, old, "ocr")
		s.wantHarm(old, 1, 1)
		s.reload(ocr+perTenant, "endpoint_id: other, match: {path: /other}")
		s.wantHarm(old, 1, 1)

		s.reload(ocr)
		s.wantHarm(old, 0, 0)
		s.reload(ocr + perTenant)
		s.wantHarm(old, 1, 0)
	})
}

func TestTracker_AProxyThatSkipsCallsIsHarmfulWithoutTraffic(t *testing.T) {
	for _, c := range []struct {
		generate func(*policy.Set) *manifest.Manifest
		added    string
		harmful  int
	}{
		{sidecar, "endpoint_id: new, match: {path: /new}", 1},
		{sidecar, "endpoint_id: new, match: {path: /new}" + perTenant, 1},
		{sidecar, "endpoint_id: new, match: {path: /ocr/new}" + perTenant, 0},
		{sidecar, trial, 0},
		{gateway, "endpoint_id: new, match: {path: /new}, before_auth: true", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, ocr)
			old := c.generate(s.set)
			s.reload(ocr, c.added)
			s.wantHarm(old, 1, c.harmful)
		})
	}
}

func TestTracker_AProxyOfAnUnknownDomainIsHarmfulOnceItCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, ocr)
		all, matching := gateway(s.set), sidecar(s.set)
		s.set = &policy.Set{}
		s.wantHarm(all, 1, 0)
		s.call(1, all.Hash)
		s.wantHarm(all, 1, 1)
		s.check(2, matching)
		if n := s.Status().Harmful; n != 2 {
			t.Errorf("%d are harmful, want also the one that skips calls", n)
		}
	})
}

func TestTracker_JudgesHarmWithoutHealthChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, ocr+perTenant, trial)
		s.request(1, &manifest.Manifest{}, "trial")
		s.request(2, &manifest.Manifest{}, "ocr")
		if status := s.Status(); missingLimits(status) != 2 || status.Harmful != 1 {
			t.Errorf("%d are stale and %d harmful, want 2 and 1", missingLimits(status), status.Harmful)
		}
		time.Sleep(callTTL + time.Second)
		s.request(2, &manifest.Manifest{}, "trial")
		if n := s.Status().Harmful; n != 0 {
			t.Errorf("%d are still harmful", n)
		}
	})
}
