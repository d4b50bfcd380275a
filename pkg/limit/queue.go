// This file lets requests wait for the tokens of a token bucket, for max_delay.
//
// A request that finds too few tokens may take the bucket into debt, and then waits until that debt is repaid. The
// queue is the largest such debt: what the bucket regains in max_delay. No store knows of it. A store gets a bucket
// whose capacity is larger by the queue, and keeps what was spent when a capacity changes. So the stored format is that
// of any token bucket, and the service holds nothing for a request that waits.

package limit

import (
	"math/bits"
	"time"
)

// QueueSize returns the whole tokens that l regains in maxDelay, and 0 if l is no token bucket.
func (l Limit) QueueSize(maxDelay time.Duration) int64 {
	if maxDelay == 0 || l.Algorithm != TokenBucket {
		return 0
	}
	high, low := bits.Mul64(uint64(maxDelay.Microseconds()), uint64(l.Refill))
	micro, _ := bits.Div64(high, low, uint64(l.Period)) // MaxRate keeps the quotient small.
	return min(int64(micro/Micro), MaxCapacity-l.Tokens())
}

// WithQueue returns c, which has one limit, as a store must get it. A request that cannot wait needs the tokens of the
// whole queue to be left, so it neither exceeds the rate nor overtakes a request that waits.
func (c Charge) WithQueue(maxDelay time.Duration, canWait bool) Charge {
	if maxDelay == 0 {
		return c
	}
	l := c.Limits[0]
	c.Queue = l.QueueSize(maxDelay)
	l.Capacity += c.Queue * Micro
	if c.Limits = []Limit{l}; !canWait {
		c = c.WithNeed(c.Need() + c.Queue)
	}
	return c
}

// WithoutQueue is the inverse of WithQueue.
func (c Charge) WithoutQueue() Charge {
	l := c.Limits[0]
	l.Capacity -= c.Queue * Micro
	c.Limits, c.Queue = []Limit{l}, 0
	return c.WithNeed(max(1, c.Cost))
}

// QueueResult turns the result of c, which WithQueue has made, into that of the original charge, in which the queue is
// debt. Delay is the time until that debt is repaid.
func (c *Charge) QueueResult(r Result) (_ Result, delay time.Duration) {
	missing := c.Queue - max(r.Remaining, 0)
	r.Remaining -= c.Queue
	if isDenial := !r.Allowed && c.Op != Read; isDenial || missing <= 0 {
		return r, 0
	}
	l := c.Limits[0]
	delay = r.ResetAfter + l.RefillTime(missing-1) // ResetAfter is the time until the first of the missing tokens.
	// ResetAfter is rounded up. If the rest were too, a whole second could become a little more, and be shown as two.
	high, low := bits.Mul64(uint64(missing*Micro), uint64(l.Period))
	rest, _ := bits.Div64(high, low, uint64(l.Refill)) // It is at most max_delay.
	r.ResetAfter += time.Duration(rest) * time.Microsecond
	return r, delay
}

// RefillTime returns how long a token bucket takes to regain so many tokens.
func (l Limit) RefillTime(tokens int64) time.Duration {
	l.Capacity = tokens * Micro
	return l.Window()
}
