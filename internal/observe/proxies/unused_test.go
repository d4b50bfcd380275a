package proxies

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestTracker_ReportsADomainThatNothingUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, text := &service{t: t}, ""
		s.Tracker = NewTracker(func() *policy.Set { return s.set })
		add := func(domain, requests string) {
			text += fmt.Sprintf("---\n{domain: %s, policies: [{endpoint_id: a, %s, always: deny}]}\n", domain, requests)
			var err error
			if s.set, err = policy.Parse("all.yaml", []byte(text)); err != nil {
				t.Fatal(err)
			}
		}
		hasProxy := false
		after := func(wait time.Duration, want ...string) {
			t.Helper()
			for range wait / time.Second {
				if hasProxy {
					s.check(1, gateway(s.set))
				}
				s.Status()
				time.Sleep(time.Second)
			}
			var got []string
			for _, u := range s.Status().Unused {
				got = append(got, u.Domain)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("got the unused domains %v, want %v", got, want)
			}
		}
		for _, domain := range []string{"mesh", "api", "by-hand", "idle"} {
			add(domain, "match: {}")
		}
		add("quiet", "descriptor: [{key: a}]")
		after(5 * time.Minute) // No domain has proxies.
		s.Used(s.set.Domain("api"))
		s.Called(address(2), s.set.Domain("by-hand"), &evaluator.Evaluation{})
		hasProxy = true
		after(graceAtStart - time.Second)
		after(time.Second, "idle")
		add("mseh", "match: {}")
		after(graceAfterReload-time.Second, "idle")
		after(time.Second, "idle", "mseh")
		s.Checked(nil, address(3), nil, []string{(&manifest.Manifest{Domain: "idle"}).String()})
		after(0, "mseh")
	})
}

func TestTracker_KnowsThatTheHTTPAPIDescribesRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, e := newService(t, ocr), &evaluator.Evaluation{}
		e.Request.Describe(&match.Description{})
		for range 3 {
			s.Decided(s.set.Domain("mesh"), e)
			time.Sleep(graceAfterReload)
			if undescribed := s.Status().Undescribed; undescribed != nil {
				t.Fatalf("the callers of %v are said to send only descriptors", undescribed)
			}
		}
	})
}

func TestTracker_ReportsADomainWhoseProxiesAreGoneOrDescribeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, ocr)
		after := func(seconds int, eachSecond func(), want string) {
			t.Helper()
			for range seconds {
				eachSecond()
				time.Sleep(time.Second)
				s.Status()
			}
			if status := s.Status(); fmt.Sprint(status.Gone, status.Undescribed) != want {
				t.Fatalf("gone and undescribed are %v %v, want %s", status.Gone, status.Undescribed, want)
			}
		}
		descriptor := func() { s.Called(address(1), s.set.Domain("mesh"), &evaluator.Evaluation{}) }
		request := &evaluator.Evaluation{}
		request.Request.Stage = match.Late
		after(60, func() {}, "[] []")
		after(10, descriptor, "[] []")
		after(1, descriptor, "[] [mesh]")
		after(1, func() { s.check(1, gateway(s.set)); s.check(2, gateway(s.set)) }, "[] []")
		after(60, func() { s.check(1, gateway(s.set)) }, "[] []") // The second is scaled down.
		after(9, func() {}, "[] []")
		after(1, func() { s.Decided(s.set.Domain("mesh"), request) }, "[mesh] []") // The HTTP API is no proxy.
		after(1, func() { s.Called(address(1), s.set.Domain("mesh"), request) }, "[] []")
	})
}
