package proxies

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
)

type fakeConnection struct {
	closedAt         time.Time
	isEndedByService bool
}

func (c *fakeConnection) ClosedAt() time.Time    { return c.closedAt }
func (c *fakeConnection) IsEndedByService() bool { return c.isEndedByService }

func TestTracker_NotesWhenAProxyHasLeft(t *testing.T) {
	const never = 0
	for name, c := range map[string]struct {
		closes, isEndedByService, reconnects bool
		want                                 time.Duration
	}{
		"it is killed":                    {closes: true, want: callsInFlight},
		"it is restarted immediately":     {closes: true, reconnects: true, want: callsInFlight},
		"its node is lost":                {want: checkTTL + time.Second},
		"it reconnects after GOAWAY":      {closes: true, isEndedByService: true, reconnects: true, want: never},
		"GOAWAY moves it to another host": {closes: true, isEndedByService: true, want: never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, first, second := newService(t, ocr), &fakeConnection{}, &fakeConnection{}
				check := func(conn Connection) {
					s.Checked(conn, address(1), []string{"edge"}, []string{gateway(s.set).String()})
				}
				during(func() { check(first); s.Status() })
				began := time.Now()
				if c.closes {
					*first = fakeConnection{began, c.isEndedByService}
				}
				for range 2 * callTTL / time.Second {
					if c.reconnects {
						check(second)
					}
					time.Sleep(time.Second)
					s.Status()
				}
				s.reload(moved)
				status := s.Status()
				left, hasLeft := status.Left["mesh"]
				if hasLeft != (c.want != never) || hasLeft && left.Sub(began) != c.want || !status.Generated["mesh"] {
					t.Errorf("left is %v and generated %v, want %v after %v", status.Left, status.Generated, c.want, began)
				}
			})
		})
	}
}

func TestTracker_KnowsAGeneratedProxyByItsCalls(t *testing.T) {
	s := newService(t, ocr)
	for _, hash := range []string{"", manifest.Hash(s.set.Domain("mesh"))} {
		s.call(1, hash)
		if got := s.Status().Generated["mesh"]; got != (hash != "") {
			t.Errorf("after a call with the hash %q, generated is %t", hash, got)
		}
	}
}
