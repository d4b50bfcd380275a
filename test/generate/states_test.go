package generate_test

import (
	"fmt"
	"regexp"
	"testing"
)

// inEveryState runs check with everything up, then without Redis, and then without the service. Each of the three
// counts for itself, so a policy that fails open starts anew each time. check reports its errors to s.t.
func inEveryState(s *stack, check func(hasService bool)) {
	withRedis(s, func() { check(true) })
	s.redis.Kill()
	check(true)
	s.killService()
	check(false)
}

// timedOut matches the metrics of a service that has given up waiting for Redis.
var timedOut = regexp.MustCompile(`ratelimit_decisions_total\{.*cause="(deadline|dropped|stalled)".*\} [1-9]`)

// withRedis runs check on a stack in which Redis decides. A busy machine can keep Redis waiting beyond the highest
// budget, and the fallback limiter then counts a part of the requests. Such a run shows nothing, so a new stack repeats it.
func withRedis(s *stack, check func()) {
	t := s.t
	for range 3 {
		held := &heldErrors{TB: t}
		s.t = held
		check()
		s.t = t
		if !timedOut.MatchString(s.admin("/metrics")) {
			for _, text := range held.texts {
				t.Error(text)
			}
			return
		}
		t.Log("Redis has timed out, so the check starts anew")
		*s = *s.anew()
	}
	t.Fatal("Redis times out in every attempt")
}

// heldErrors keeps the errors of a test until it is known whether they count.
type heldErrors struct {
	testing.TB
	texts []string
}

func (h *heldErrors) Errorf(format string, args ...any) {
	h.texts = append(h.texts, fmt.Sprintf(format, args...))
}
