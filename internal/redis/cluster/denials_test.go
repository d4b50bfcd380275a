package cluster

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// shop sends logins through an evaluator.
type shop struct {
	t        *testing.T
	ev       evaluator.Evaluator
	policies *policy.Set
}

func newShop(t *testing.T, store failure.Store, file string) *shop {
	t.Helper()
	policies, err := policy.Parse("shop.yaml", []byte(file))
	if err != nil {
		t.Fatal(err)
	}
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{Budget: labtest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	return &shop{t: t, ev: evaluator.Evaluator{Executor: guard}, policies: policies}
}

// failedLogin is the end of a request that has used one token.
type failedLogin struct{}

func (failedLogin) Used(*match.Usage) (uint64, bool) { return 1, true }
func (failedLogin) IsFullResponse(*match.Usage) bool { return false }
func (failedLogin) Resets(*match.Usage) bool         { return false }
func (failedLogin) Unused(match.Attribute) uint64    { return 0 }

// guess tries a wrong password, and tells whether the request was allowed.
func (s *shop) guess(address, account string) bool {
	s.t.Helper()
	var e, end evaluator.Evaluation
	e.Request.Describe(&match.Description{
		Method: "POST", URL: "/login", ClientAddress: address, Header: http.Header{"X-Account": {account}},
	})
	if err := s.ev.EvaluateRequest(s.t.Context(), s.policies, "shop", &e); err != nil || e.Decision.Cause != failure.CauseNone {
		s.t.Fatalf("decided %+v, with the error %v", e.Decision, err)
	}
	if e.Receipt != "" {
		r, err := receipt.Parse(e.Receipt)
		if err != nil {
			s.t.Fatal(err)
		}
		s.ev.Settle(s.t.Context(), s.policies, &r, failedLogin{}, &end)
	}
	return e.Decision.Allowed
}

var scriptStats = regexp.MustCompile(`cmdstat_eval\w*:calls=(\d+)`)

func scriptCalls(t *testing.T, servers []*redis.Client) (calls int) {
	t.Helper()
	for _, server := range servers {
		stats, err := server.Info(t.Context(), "commandstats").Result()
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range scriptStats.FindAllStringSubmatch(stats, -1) {
			n, _ := strconv.Atoi(found[1])
			calls += n
		}
	}
	return calls
}

func TestFlood_OfADeniedClientHardlyReachesRedis(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/login.yaml")
	if err != nil {
		t.Fatal(err)
	}
	const (
		perAddress = `fail_mode: fail_closed, per: {client: client_address}`
		perAccount = `fail_mode: fail_closed, per: {account: {header: x-account}}`
		five       = `{endpoint_id: five, token_bucket: {rate: 1/h, burst: 5}, ` + perAddress + `}`
		tenant     = `{endpoint_id: tenant, match: {}, token_bucket: {rate: 1/d, burst: 50}, fail_mode: fail_closed}`
	)
	file := func(policies string) string { return "{domain: shop, policies: [" + policies + "]}" }
	cases := map[string]struct {
		file string
		// othersGet is how many of 60 requests from other addresses are allowed after the flood.
		othersGet int
		isCharged bool
	}{
		"two_policies": {file: file(five + "," + tenant), othersGet: 45},
		"login_guide":  {file: string(guide), othersGet: 60},
		"ban": {file: file(tenant + `, {endpoint_id: ban, cost: {response_status: [429]},
			sliding_window: {limit: 5, window: 10min}, block_for: 1h, ` + perAddress + `}`), othersGet: 45},
		"each_kind": {file: file(`
			{endpoint_id: tried, shadow: true, sliding_window: {limit: 1, window: 1d}, ` + perAddress + `},
			{endpoint_id: slots, running: {limit: 9, for_at_most: 1h}, ` + perAddress + `},
			{endpoint_id: paced, token_bucket: {rate: 100/s, burst: 100}, max_delay: 1s, ` + perAddress + `},
			{endpoint_id: quota, quota: true, fixed_window: {limit: 9, window: 1d}, ` + perAccount + `},
			{endpoint_id: blocks, sliding_window: {limit: 9, window: 1d}, block_for: 1h, ` + perAccount + `},` + five), othersGet: 60},
		"charge_always": {file: file(five + `, {endpoint_id: all, match: {}, charge: always,
			sliding_window: {limit: 525, window: 1d}, fail_mode: fail_closed}`), othersGet: 20, isCharged: true},
	}
	flood := func(t *testing.T, store failure.Store, settle func(), servers ...*redis.Client) {
		for name, c := range cases {
			t.Run(name, func(t *testing.T) {
				s := newShop(t, store, strings.ReplaceAll(c.file, "endpoint_id: ", "endpoint_id: "+name+".")) // Each case has its own buckets.
				for i := range 5 {
					if !s.guess("192.0.2.1", fmt.Sprint("first", i)) {
						t.Fatalf("request %d is denied", i)
					}
				}
				before, start := scriptCalls(t, servers), time.Now()
				for i := range 500 {
					if s.guess("192.0.2.1", fmt.Sprint("user", i)) {
						t.Fatalf("request %d of the flood is allowed", i)
					}
				}
				settle()
				// Each second, a denial takes a call and a refund for each slot, and each connection is checked.
				calls, most := scriptCalls(t, servers)-before, 40*int(1+time.Since(start)/time.Second)
				if !c.isCharged && calls > most {
					t.Errorf("500 denied requests make %d script calls, want at most %d", calls, most)
				}
				allowed := 0
				for i := range 60 {
					if s.guess(fmt.Sprint("198.51.100.", i), fmt.Sprint("other", i)) {
						allowed++
					}
				}
				if settle(); allowed != c.othersGet {
					t.Errorf("other clients get %d requests, want %d", allowed, c.othersGet)
				}
			})
		}
	}
	t.Run("one server", func(t *testing.T) {
		server := labtest.NewServer(t, lab.Config{})
		flood(t, inFront(t, server).Splitter, func() {}, server.Client())
	})
	t.Run("cluster", func(t *testing.T) {
		set := sharedCluster(t)
		var servers []*redis.Client
		for _, n := range set.Data() {
			servers = append(servers, n.Client())
		}
		r := run(t, patient(addresses(set)...)).serving()
		flood(t, r.Store, r.settle, servers...)
	})
}

func TestStore_ACachedDenialAsksNoShardUnlessOneHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Breaker.NoEarlyEnd = true
		r := run(t, cfg).serving()
		time.Sleep(time.Millisecond) // The cache ignores what is asked in the moment of connecting.
		f.answer(1, func([]string) string { return labtest.Decided(0, 0, time.Hour.Microseconds()) })
		other, empty := one(f.key(0, 1)), one(f.key(1, 1))
		asked := r.take(other, empty)
		r.settle()
		f.log()

		got := r.take(other, one(f.key(0, 2)), empty)
		if asked[0].Skipped = true; got[0] != asked[0] {
			t.Errorf("the bucket that was read has %+v, want %+v", got[0], asked[0])
		}
		if want := (limit.Result{Allowed: true, Skipped: true, Unread: true}); got[1] != want || got[2].Allowed {
			t.Errorf("the new bucket has %+v, and the empty one %+v", got[1], got[2])
		}
		if log := f.log(); len(log) > 0 {
			t.Errorf("the shards were asked %v", log)
		}

		breaks(t, f, r)
		r.take(empty)
		if got := r.cause(r.submit(other, empty)); got != failure.CauseBreakerOpen {
			t.Errorf("beside a failed shard, the call ended with %v", got)
		}
	})
}
