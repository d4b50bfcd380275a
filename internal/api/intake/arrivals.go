package intake

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// arrivals are the calls whose handler has not begun. gRPC can drop an admitted call without running its handler, for
// example if it expires a moment later. It always ends the call's context, so sweep finds such calls.
// A context.AfterFunc for each call would cost 5 % more CPU.
type arrivals struct {
	mu       sync.Mutex
	contexts list.List
	sweptAt  time.Time
}

// arrivalKey is the context key for the list element of a call.
type arrivalKey struct{}

// add returns the context that remove needs.
func (a *arrivals) add(ctx context.Context, now time.Time) context.Context {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sweep(now)
	return context.WithValue(ctx, arrivalKey{}, a.contexts.PushBack(ctx))
}

// remove does nothing if sweep has removed the call already.
func (a *arrivals) remove(ctx context.Context) {
	if e, ok := ctx.Value(arrivalKey{}).(*list.Element); ok {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.contexts.Remove(e)
	}
}

func (a *arrivals) count(now time.Time) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sweep(now)
	return int64(a.contexts.Len())
}

// sweep removes the calls that have ended, once in an interval. The caller holds a.mu.
func (a *arrivals) sweep(now time.Time) {
	if now.Sub(a.sweptAt) < interval {
		return
	}
	a.sweptAt = now
	for e := a.contexts.Front(); e != nil; {
		next := e.Next()
		if e.Value.(context.Context).Err() != nil {
			a.contexts.Remove(e)
		}
		e = next
	}
}
