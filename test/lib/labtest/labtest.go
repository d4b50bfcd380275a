// Package labtest has the helpers for tests that need servers, programs or networks. It builds on
// internal/commands/lab.
// Functions that begin with New end the test when something does not start, and the test's Cleanup stops it.
//
//	labtest.go       waiting for a condition, or for a new day
//	redis.go         a real Redis: alone, under Sentinels or as a Cluster
//	programs.go      the service and Envoy, for a test
//	envoy.go         finding and starting Envoy, also for the programs in tools
//	checkout.go      the directory of the checkout, and building the service from it
//	network.go       listeners, load balancers, proxies with faults, and addresses that never answer
//	fake.go          a server that answers Redis commands as a test wants
//	managed.go       a Redis that refuses what a provider refuses
//	names.go         name servers that answer slowly
//	certificates.go  a CA, and certificates for a server and a client
//	terminal_*.go    a pseudo-terminal
//	quota.go         a model of a bucket of Envoy's rate_limit_quota filter
package labtest

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// Timeout is how long a helper waits for something that a healthy machine does in milliseconds. It is no bound that
// a test asserts: only a broken test reaches it, however busy the machine is.
const Timeout = time.Minute

// Eventually waits until condition holds, and fails the test if it does not within Timeout. The condition is asked
// from the test's goroutine, every few milliseconds.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for began := time.Now(); ; {
		asked := time.Now()
		if condition() {
			return
		}
		if time.Since(began) > Timeout {
			t.Fatalf("waited %v in vain: %s", Timeout, what)
		}
		time.Sleep(lab.Pause(2*time.Millisecond, time.Since(asked)))
	}
}

// longestCount is more than any test needs from its first request in a fixed window to its last one.
const longestCount = 5 * time.Minute

// AvoidMidnight waits for the next day if this one is about to end in the zone. A test calls it, after t.Parallel, if
// it counts in a fixed window of a day or longer on the real clock.
func AvoidMidnight(t testing.TB, zone *time.Location) {
	t.Helper()
	year, month, day := time.Now().In(zone).Date()
	if left := time.Until(time.Date(year, month, day+1, 0, 0, 0, 0, zone)); left < longestCount {
		t.Logf("waiting %v for midnight in %v", left, zone)
		time.Sleep(left + time.Second)
	}
}
