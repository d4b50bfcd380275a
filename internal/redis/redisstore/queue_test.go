package redisstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/failure"
)

func TestQueue_ABatchIsWhatHasArrivedAndWaitsForNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, start := newQueue(queueSize), time.Now()
		for _, c := range []struct{ arrived, batch int }{{1, 1}, {3, 3}, {2, 2}, {maxBatch + 5, maxBatch}, {0, 5}} {
			for range c.arrived {
				q.push(&failure.Call{})
			}
			<-q.wake
			if n := len(q.take(nil, maxBatch)); n != c.batch || time.Since(start) != 0 {
				t.Errorf("a batch has %d calls after %v, want %d immediately", n, time.Since(start), c.batch)
			}
		}
	})
}
