package failure_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

func TestMirrored_CarriesUsageToAnotherKey(t *testing.T) {
	memory, err := memstore.New(memstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	store := failure.Mirrored{Store: memory}
	bucket := limit.Bucket{
		MirrorKey: "second", Endpoint: &limit.Endpoint{LimitNames: []string{""}},
		Limits: []limit.Limit{{Algorithm: limit.SlidingWindow, Capacity: 100, Period: 86400 * limit.Micro}},
	}
	for _, c := range []struct {
		key  string
		want int64
	}{{"before", 90}, {"after", 80}} {
		bucket.Key = c.key
		call := failure.NewCall([]limit.Charge{bucket.Spend(1, 10, limit.Always)}, time.Now().Add(time.Minute))
		store.Submit(call)
		<-call.Done()
		if got := call.Results[0].Remaining; got != c.want {
			t.Errorf("the key %q has %d left, want %d", c.key, got, c.want)
		}
	}
}
