package console

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

const (
	// patience is how long a page waits for the replicas.
	patience = 1500 * time.Millisecond
	// freshFor is how long their answers are used after that, however many people look.
	freshFor = time.Second
)

type cached struct {
	read  func() *summary.Service
	until time.Time
}

// Replicas returns a Config.Read that asks the replicas at these addresses.
func Replicas(addresses []string) func(context.Context, summary.Query) *summary.Service {
	var mu sync.Mutex
	all := map[summary.Query]*cached{}
	return func(ctx context.Context, q summary.Query) *summary.Service {
		mu.Lock()
		maps.DeleteFunc(all, func(_ summary.Query, c *cached) bool { return time.Now().After(c.until) })
		c := all[q]
		if c == nil {
			c = &cached{until: time.Now().Add(patience + freshFor)}
			c.read = sync.OnceValue(func() *summary.Service {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience) // Others wait for it too.
				defer cancel()
				s := problems.OfService(summary.Fetch(ctx, addresses, q))
				mu.Lock()
				defer mu.Unlock()
				c.until = time.Now().Add(freshFor)
				return s
			})
			all[q] = c
		}
		mu.Unlock()
		return c.read()
	}
}
