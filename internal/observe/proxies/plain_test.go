package proxies

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestTracker_JudgesThePlainFormByItsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, ocr+", running: {limit: 1, for_at_most: 1h}")
		call := func(proxy int, domain string, allowsOnError bool, unsent ...evaluator.Unsent) {
			e := &evaluator.Evaluation{Request: match.Request{Stage: match.Plain, AllowsOnError: allowsOnError}}
			e.Unsent = unsent
			s.Called(address(proxy), s.set.Domain(domain), e)
		}
		call(1, "mesh", false)
		s.want(0)

		call(1, "mesh", false, evaluator.Unsent{Policy: s.set.Domain("mesh").Policies()[0], Attribute: match.CallAtEnd})
		s.want(0, "mesh cannot_enforce [10.0.0.1] [{ocr makes no call at the end of a request}]")
		if remedy := s.Status().Stale[0].Remedy; remedy != manifest.PlainRemedy {
			t.Errorf("the remedy is %q", remedy)
		}
		s.reload(ocr)
		s.want(0)

		call(2, "mesh", true)
		call(3, "misspelt", false)
		s.want(0, " unknown_domain [10.0.0.3] []", "mesh old_outage_rules [10.0.0.2] []")
		time.Sleep(callTTL + time.Second)
		s.want(0)

		s.reload(ocr + ", shadow: true")
		call(2, "mesh", true)
		s.want(0)
	})
}
