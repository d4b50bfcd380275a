//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// rotationPolicies never deny, so that whatever is not an OK is a failure; and the endpoint fails open, so that not even one of
// these may be.
const rotationPolicies = `domain: mesh
policies:
  - endpoint_id: steady
    descriptor: [{key: tenant}]
    token_bucket: {rate: 100000/s}
    fail_mode: fail_open
    fallback_rate_per_process: 100000/s
`

// service is the product, and a steady load on it.
type service struct {
	*lab.Service

	mu      sync.Mutex
	answers map[answer]int // since they were taken
	streak  int            // how many of the newest were allowed by Redis
}

type answer struct{ answer, reason string }

// allowed is the answer of a request that Redis has admitted.
var allowed = answer{"OK", "ALLOWED"}

func startService(t *testing.T, set *lab.Sentinel, passwords string) *service {
	t.Helper()
	return &service{answers: map[answer]int{}, Service: labtest.NewService(t, lab.ServiceConfig{
		Policies: rotationPolicies, Flags: []string{
			// A test shares its machine: what a busy moment delays is no failure of a rotation.
			kit.Budget(kit.RedisTimeout),
			"--redis", set.URL(), "--redis-username", "ratelimit", "--sentinel-username", "ratelimit",
			"--redis-password-file", filepath.Join(passwords, "redis"),
			"--sentinel-password-file", filepath.Join(passwords, "sentinel"),
		},
	})}
}

// load sends 400 requests a second until the test ends.
func (s *service) load(t *testing.T) {
	t.Helper()
	stop, done := make(chan struct{}), make(chan error)
	go func() {
		_, err := load.Run(context.WithoutCancel(t.Context()), load.Config{
			Target: s.GRPC, Domain: "mesh", Descriptors: [][]load.Entry{{{Key: "tenant", Value: load.KeyPlaceholder}}},
			Keys: 50, Rate: 400, Duration: time.Hour, Stop: stop, OnAnswer: s.count,
		})
		done <- err
	}()
	t.Cleanup(func() {
		close(stop)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (s *service) count(o load.Observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := answer{o.Answer, o.Reason}
	s.answers[a]++
	s.streak++
	if a != allowed {
		s.streak = 0
	}
}

// awaitAllowed waits until Redis has admitted 50 requests in a row from now on.
func (s *service) awaitAllowed(t *testing.T) {
	t.Helper()
	s.mu.Lock()
	s.streak = 0
	s.mu.Unlock()
	kit.Await(t, wait, "Redis to decide", func(context.Context) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.streak < 50 {
			return fmt.Errorf("answers so far: %v", s.answers)
		}
		return nil
	})
}

// take returns the answers since the last call.
func (s *service) take() map[answer]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := maps.Clone(s.answers)
	clear(s.answers)
	return taken
}

// onlyAllowed checks that Redis has admitted every request since the last look, and some more.
func (s *service) onlyAllowed(t *testing.T, during string) {
	t.Helper()
	s.awaitAllowed(t)
	taken := s.take()
	if len(taken) != 1 || taken[allowed] == 0 {
		t.Errorf("%s: answers %v, want nothing but %v", during, taken, allowed)
	}
}

// onlyExplained waits until Redis decides again, and checks that meanwhile every request was answered, as the endpoint's
// fail mode has it.
func (s *service) onlyExplained(t *testing.T, during string) {
	t.Helper()
	s.awaitAllowed(t)
	taken := s.take()
	t.Logf("%s: answers %v", during, taken)
	for a := range taken {
		if a.answer != "OK" || !explanations[a.reason] {
			t.Errorf("%s: answers %v, want OK for one of the reasons %v", during, taken, explanations)
		}
	}
}

// explanations are the reasons for which a request to an endpoint that fails open passes.
var explanations = map[string]bool{
	"ALLOWED": true, "CIRCUIT_OPEN": true, "REDIS_TIMEOUT": true, "REDIS_CONNECTION_ERROR": true,
	"REDIS_NOSCRIPT_RETRY": true,
}
