package top

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"testing"
	"time"
)

var (
	noon = time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	api  = Name{"mesh", "api", Charged}
)

func key(i int) string { return fmt.Sprintf("rl:v1:{%022d}:api:1", i) }

// Other policies appear meanwhile, so the summaries also shrink.
func TestMerge_BoundsContainTheTrueCounts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	zipf, truth := rand.NewZipf(random, 1.2, 1, 20_000), map[string]int64{}
	var reports []Report
	for range 3 {
		tracker, now := New(noon), noon
		for i := range 30_000 {
			k, cost := key(int(zipf.Uint64())), 1+random.Int64N(9)
			now = now.Add(8 * time.Millisecond)
			truth[Hash(k)] += cost
			tracker.Add(now, api, k, cost)
			tracker.Add(now, Name{"other", strconv.Itoa(i / 20), Denied}, k, 1)
		}
		reports = append(reports, tracker.Report(now, 20))
	}
	list := Merge(reports, 10).Lists[0]
	for i, b := range list.Buckets {
		if n := truth[b.Hash]; n < b.Count || n > b.AtMost || i < 4 && b.Hash != Hash(key(i)) {
			t.Errorf("row %d is %+v, and its true count is %d", i, b, n)
		}
		delete(truth, b.Hash)
	}
	for hash, n := range truth {
		if n > list.OthersAtMost {
			t.Errorf("%s has %d and is not listed, but the bound is %d", hash, n, list.OthersAtMost)
		}
	}
}

func TestList_NamesNoBucketOfEvenTraffic(t *testing.T) {
	tracker := New(noon)
	for i := range 100 * MaxBuckets {
		tracker.Add(noon, api, key(i), 1)
	}
	if l := tracker.Report(noon, 10).Lists[0]; len(l.Reliable()) > 0 || l.Largest() != 100 {
		t.Errorf("got %+v", l)
	}
}

func TestTracker_KeepsFiveMinutes(t *testing.T) {
	for after, want := range map[time.Duration]int{299 * time.Second: 1, 5 * time.Minute: 0, -time.Hour: 0} {
		tracker := New(noon)
		tracker.Add(noon, api, key(1), 1)
		if got := len(tracker.Report(noon.Add(after), 10).Lists); got != want {
			t.Errorf("after %v there are %d lists, want %d", after, got, want)
		}
	}
}

func TestTracker_IsBoundedWith20000Policies(t *testing.T) {
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / (1 << 20)
	}
	tracker, now, before := New(noon), noon, heap()
	for range minutes + 1 {
		now = now.Add(time.Minute)
		for i := range 200_000 {
			tracker.Add(now, Name{"other", strconv.Itoa(i / 10), Charged}, key(i), 1)
			if i%100 == 0 {
				tracker.Add(now, api, key(1), 1)
			}
		}
	}
	used := heap() - before
	if t.Logf("%.1f MiB", used); used > 12 {
		t.Error("want at most 12 MiB")
	}
	if r := tracker.Report(now, 1); !r.Incomplete || r.Lists[0].Name != api || r.Lists[0].Total != minutes*2000 {
		t.Errorf("incomplete is %v, and the busy policy has %+v", r.Incomplete, r.Lists[0])
	}
}
