package evaluator

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func parse(t *testing.T, fields string) *policy.Set {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, fail_mode: fail_open, "+fields+"}]}"))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

const (
	described = "ratelimit.request=late client_address=192.0.2.1 header.x-pages=8 at_end=response_header.x"
	hourly    = "fixed_window: {limit: 100, window: 1h}"
)

func mustEvaluate(t *testing.T, ev *Evaluator, set *policy.Set, c call) *Evaluation {
	t.Helper()
	e := new(Evaluation)
	if err := ev.EvaluateHits(t.Context(), set, "shop", c, e); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestEnds_GiveTheseOperations(t *testing.T) {
	const (
		estimated = "cost: {response_header: x, estimate: 20}, " + hourly
		refunded  = "cost: {header: x-pages, refund_header: x}, " + hourly
	)
	for _, c := range []struct{ before, after, store, end, want string }{
		{estimated, "", "up", "response_header.x=50", "report 30 p of 100"},
		{estimated, "", "up", "response_header.x=5", "refund 15 p of 100"},
		{estimated, "", "up", "response_header.x=20", ""},
		{estimated, "", "up", "", ""},
		{estimated + ", max_cost: 30", "", "up", "response_header.x=50", "report 10 p of 100"},
		{estimated, "", "down", "response_header.x=5", "report 5 p of 100"},
		{estimated, "", "down", "", "report 20 p of 100"},
		{refunded, "", "up", "response_header.x=2.9", "refund 2 p of 100"},
		{refunded, "", "up", "response_header.x=50", "refund 8 p of 100"},
		{estimated, "match: {}, fixed_window: {limit: 7, window: 1h}", "up", "response_header.x=50", "report 30 p of 7"},
		{estimated, "match: {}, always: admit", "up", "response_header.x=50", "report 30 p of 100"},
	} {
		memory, _ := memstore.New(memstore.Config{})
		store := map[string]failure.Store{"up": memory, "down": answering(t, "down")}[c.store]
		set := parse(t, c.before)
		receipt := mustEvaluate(t, newEvaluator(t, store), set, described).Receipt
		if strings.Contains(c.after, "always") {
			set, _ = policy.Parse("p.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, "+c.after+"}]}"))
		} else if c.after != "" {
			set = parse(t, c.after)
		}
		e := mustEvaluate(t, &Evaluator{Executor: planOnly{}}, set, call("ratelimit.receipt="+receipt+" status=200 "+c.end))
		if got := e.plan.describe(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestARefund_NeverLandsInTheNextWindow(t *testing.T) {
	for pause, want := range map[time.Duration]int64{59 * time.Minute: 84, 61 * time.Minute: 76} {
		synctest.Test(t, func(t *testing.T) {
			store, _ := memstore.New(memstore.Config{})
			ev, set := newEvaluator(t, store), parse(t, "cost: {header: x-pages, refund_header: x}, "+hourly)
			receipt := mustEvaluate(t, ev, set, described).Receipt
			time.Sleep(pause)
			if pause > time.Hour {
				mustEvaluate(t, ev, set, described)
			}
			mustEvaluate(t, ev, set, described)
			mustEvaluate(t, ev, set, call(fmt.Sprintf("ratelimit.receipt=%s response_header.x=8", receipt)))
			if left := mustEvaluate(t, ev, set, described).Usage.Remaining; left != want {
				t.Errorf("after %v: %d left, want %d", pause, left, want)
			}
		})
	}
}
