package proxymodel

import (
	"cmp"
	"container/heap"
	"context"
	"strconv"
	"time"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/receipt"
)

// Now returns the time of the clock.
func (p *Proxy) Now() time.Time { return p.now }

// Advance moves the clock, though never back, and settles the requests that end until then.
func (p *Proxy) Advance(ctx context.Context, to time.Time) {
	for len(p.running) > 0 && !p.running[0].at.After(to) {
		next := heap.Pop(&p.running).(*end)
		p.moveClock(next.at)
		next.describe(&p.ending)
		for _, due := range next.receipts {
			p.end.Reset()
			p.Evaluator.Settle(ctx, p.set, due, &p.ending, &p.end)
		}
		p.redis.sendDeferred()
	}
	p.moveClock(to)
}

func (p *Proxy) moveClock(to time.Time) {
	if to.After(p.now) {
		p.now = to
	}
}

// end is that of a running request.
type end struct {
	at       time.Time
	order    int
	method   string
	response Response
	receipts []*receipt.Receipt
}

// describe fills r with what the filters send beside a receipt.
func (e *end) describe(r *match.Request) {
	r.Reset()
	r.Method = e.method
	r.Set(match.KeyStatus, strconv.Itoa(e.response.Status))
	r.Set(match.KeyDetails, e.response.Details)
	r.Set(match.KeyReached, strconv.FormatBool(e.response.IsReached))
	for _, entry := range e.response.Entries {
		r.Set(entry.Key, entry.Value)
	}
}

// ends is a heap (see container/heap) with the earliest first. Simultaneous ends keep the order of their requests.
type ends []*end

func (h ends) Len() int      { return len(h) }
func (h ends) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *ends) Push(x any)   { *h = append(*h, x.(*end)) }

func (h ends) Less(i, j int) bool {
	return cmp.Or(h[i].at.Compare(h[j].at), cmp.Compare(h[i].order, h[j].order)) < 0
}

func (h *ends) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return x
}
