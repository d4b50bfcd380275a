package world_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	. "github.com/honestlimit/ratelimit/test/simulation/world"
)

const ms = time.Millisecond

// files returns a file with the policy p, which counts for each user and has these fields.
func files(fields string) map[string]string {
	return map[string]string{
		"shop.yaml": "{domain: shop, policies: [{endpoint_id: p, per: {user: {header: x-user}}, " + fields + "}]}",
	}
}

const (
	tenAnHour = "sliding_window: {limit: 10, window: 1h}, fail_mode: fail_closed"
	tokens    = "sliding_window: {limit: 1000, window: 1h}, cost: {response_header: x-tokens, estimate: 200}, fail_mode: fail_closed"
)

// history has one replica, and a request at each time.
func history(redis Topology, fields string, times ...time.Duration) History {
	h := History{Replicas: 1, Redis: redis, Files: files(fields)}
	for _, at := range times {
		h.Requests = append(h.Requests, Request{At: at, Path: "/a", Status: 200, Tokens: 30})
	}
	return h
}

// play shows the trace if the test fails.
func play(t *testing.T, w *World, h History) Result {
	t.Helper()
	result := w.Play(t, h, true)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("\n" + strings.Join(result.Trace, "\n"))
		}
	})
	return result
}

func check[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(Doubt{}, "At")); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func checkAnswers(t *testing.T, result Result, want ...Answer) {
	t.Helper()
	var got []Answer
	for _, r := range result.Records {
		got = append(got, r.Answer)
	}
	check(t, "answers", got, want)
}

func checkUsed(t *testing.T, result Result, want int64) {
	t.Helper()
	check(t, "usage", result.Usage, []Usage{{Policy: "p", Used: []int64{want}}})
}

func checkTrace(t *testing.T, result Result, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !slices.ContainsFunc(result.Trace, func(line string) bool { return strings.Contains(line, text) }) {
			t.Errorf("the trace lacks %q", text)
		}
	}
}

// masterOfUser returns the master that has the buckets of the user 0.
func masterOfUser(redis Topology) int {
	if redis == Cluster {
		return 1
	}
	return 0
}

func TestPlay_ReplicasShareALimit(t *testing.T) {
	w := New(t)
	for _, redis := range []Topology{Standalone, Sentinel, Cluster} {
		t.Run(string(redis), func(t *testing.T) {
			h := history(redis, "sliding_window: {limit: 2, window: 1h}, block_for: 2h, fail_mode: fail_closed", 0, 10*ms, 20*ms)
			h.Replicas, h.Requests[1].Replica = 2, 1
			result := play(t, w, h)
			checkAnswers(t, result, Allowed, Allowed, Denied)
			check(t, "retry-after", result.Records[2].RetryAfter, 2*time.Hour)
			check(t, "policy", result.Records[2].Policy, "p")
			check(t, "usage", result.Usage, []Usage{{Policy: "p", Used: []int64{2}, Blocked: true}})
			check(t, "doubts", result.Doubts, nil)
			checkTrace(t, result, "from replica 1: u0 p:1", "spend 1 (room, 0 left)")
		})
	}
}

func TestPlay_EndOfARequestReportsItsUsage(t *testing.T) {
	h := history(Standalone, tokens+", running: {limit: 3, for_at_most: 10min}", 0, 10*ms, 20*ms)
	h.Requests[0].Runs, h.Requests[1].LosesEnd, h.Requests[2].HangsUp = time.Second, true, 100*time.Microsecond
	result := play(t, New(t), h)
	checkAnswers(t, result, Allowed, Allowed, HungUp)
	check(t, "usage", result.Usage, []Usage{{Policy: "p", Used: []int64{30 + 200}, Running: 1}})
	if r := result.Records[0]; r.Ended != r.Answered+time.Second || r.Settled <= r.Ended {
		t.Errorf("the request is answered at %v, ends at %v and is settled at %v", r.Answered, r.Ended, r.Settled)
	}
}

func TestPlay_WindowsExpireOnTheClockOfTheHistory(t *testing.T) {
	h := history(Standalone, "fixed_window: {limit: 1, window: 5min}, fail_mode: fail_closed", 0, 299*time.Second, 301*time.Second, 11*time.Minute)
	checkAnswers(t, play(t, New(t), h), Allowed, Denied, Allowed, Allowed)
}

func TestPlay_ReplicasReloadOneAfterTheOther(t *testing.T) {
	team := func(limit int) map[string]string {
		return map[string]string{
			"shop.yaml": "{domain: shop, teams: [{directory: search, match: {path_prefix: /a}, if_invalid: deny}]}",
			"search/limits.yaml": fmt.Sprintf("{domain: shop, policies: [{endpoint_id: search.p, per: {user: {header: x-user}}, "+
				"sliding_window: {limit: %d, window: 1h}, fail_mode: fail_closed}]}", limit),
		}
	}
	h := history(Standalone, "", 0, 20*ms, 30*ms, 120*ms)
	h.Replicas, h.Files, h.Edits = 2, team(1), []Edit{{At: 10 * ms, Stagger: 100 * ms, Files: team(3)}}
	h.Requests[1].Replica, h.Requests[3].Replica = 1, 1
	result := play(t, New(t), h)
	checkAnswers(t, result, Allowed, Denied, Allowed, Allowed)
	check(t, "usage", result.Usage, []Usage{{Policy: "search.p", Used: []int64{3}}})
}
