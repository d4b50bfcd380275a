package kit

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// NoteArrival is for a backend. It tells a Burst when the request has arrived.
func NoteArrival(w http.ResponseWriter) {
	w.Header().Set("X-Arrived", strconv.FormatInt(time.Now().UnixNano(), 10))
}

// Burst is what has become of requests that were sent concurrently.
type Burst struct {
	// Arrivals has the times at which the backend got them, in order. They count from the start of the burst.
	Arrivals []time.Duration
	// Others counts the requests that the backend did not answer.
	Others int
}

// SendBurst calls send n times concurrently. That returns the headers of a response, or nil.
func SendBurst(n int, send func(i int) http.Header) (b Burst) {
	var mu sync.Mutex
	var all sync.WaitGroup
	start := time.Now()
	for i := range n {
		all.Go(func() {
			nanos, err := strconv.ParseInt(send(i).Get("X-Arrived"), 10, 64)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				b.Others++
				return
			}
			b.Arrivals = append(b.Arrivals, time.Unix(0, nanos).Sub(start))
		})
	}
	all.Wait()
	slices.Sort(b.Arrivals)
	return b
}

// BusiestSecond returns the most arrivals within one second.
func (b Burst) BusiestSecond() (most int) {
	for i, at := range b.Arrivals {
		end, _ := slices.BinarySearch(b.Arrivals, at+time.Second)
		most = max(most, end-i)
	}
	return most
}

func (b Burst) String() string {
	return fmt.Sprintf("%d served, %d not; %d in the busiest second", len(b.Arrivals), b.Others, b.BusiestSecond())
}

// WantPaced checks that all requests were served, with a gap between their turns. A busy Envoy dates a wait back, but
// at most to the start of the request. So on any machine, none arrives in less than half of the time until its turn.
func (b Burst) WantPaced(t testing.TB, gap time.Duration) {
	t.Helper()
	t.Log(b)
	if b.Others > 0 {
		t.Errorf("%v, want all served", b)
	}
	for i, at := range b.Arrivals {
		if turn := time.Duration(i) * gap; at < turn/2 {
			t.Fatalf("request %d has arrived after %v, but its turn is after %v", i, at, turn)
		}
	}
}
