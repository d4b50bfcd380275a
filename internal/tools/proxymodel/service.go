package proxymodel

import (
	"context"
	"math"
	"time"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// startService gives the evaluator the guard and the fallback limiter of a real replica.
func (p *Proxy) startService(ctx context.Context, retriesTakeTime bool) {
	var endpoints []*limit.Endpoint
	for _, policy := range p.domain.Policies() {
		endpoints = append(endpoints, &policy.Endpoint)
	}
	limiter := emergency.New()
	limiter.UseClock(&p.now)
	limiter.Configure(endpoints)
	// Neither fails with these settings. The timeout is real time, which must not decide anything.
	memory, _ := memstore.New(memstore.Config{MaxBuckets: math.MaxInt32})
	guard, _ := failure.NewGuard(&p.redis, nil, limiter, failure.GuardConfig{Budget: 24 * time.Hour})
	guard.UseSleep(func(pause time.Duration) {
		if retriesTakeTime && pause < failure.DefaultBudget/2 { // The default timeout has no time for a longer one.
			p.retryAt = p.retryAt.Add(pause)
			p.Advance(ctx, p.retryAt)
		}
	})
	p.redis = redis{memory: memory, now: &p.now, sendByGuard: guard.UseClock(&p.now)}
	p.Evaluator.Executor = guard
}

// IsRedisDown tells whether the fail modes decide.
func (p *Proxy) IsRedisDown() bool { return p.redis.isDown }

// SetRedisDown starts or ends an outage. Redis keeps its data.
func (p *Proxy) SetRedisDown(isDown bool) {
	p.redis.isDown = isDown
	p.redis.sendDeferred()
}

// redis is a store in memory that stands in for Redis.
type redis struct {
	memory      *memstore.Store
	now         *time.Time
	isDown      bool
	sendByGuard func()
}

// Submit implements failure.Store.
func (r *redis) Submit(c *failure.Call) {
	if r.isDown {
		c.Refuse(failure.CauseDial)
		return
	}
	r.memory.DecideAt(r.now.UnixMicro(), c.Charges, c.Results)
	c.Finish()
}

// sendDeferred makes the releases, usage reports and refunds that wait for Redis, unless it is down.
func (r *redis) sendDeferred() {
	if !r.isDown {
		r.sendByGuard()
	}
}
