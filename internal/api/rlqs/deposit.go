package rlqs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Envoy keeps its leases when its stream ends, so they must stay charged. The replica deposits them in the store, under
// the Envoy's address and the time of its last report. A report says when the previous one was made, so the replica
// that gets the next one finds the deposit, unless a report was dropped in between. What is not withdrawn after
// withdrawTime is refunded, if the replica still runs: the Envoy has probably stopped.
const (
	// depositSlot is the resolution of that time. It covers Envoy's rounding, and clocks that differ by half a second.
	depositSlot  = 2 * time.Second
	withdrawTime = 3 * Interval
	// depositLife is how long the store keeps a deposit.
	depositLife = time.Minute
	// manyHolders is the number of buckets from which their deposits take ten round trips or more.
	manyHolders = 10 * maxCalls
)

// envoyID tells Envoys apart, as far as their addresses do. It is a hash, because it becomes part of keys.
type envoyID string

// anyEnvoy stands for all Envoys that send no address. Their leases add up in one deposit.
const anyEnvoy envoyID = ""

// envoyOf returns the Envoy of a stream. Its gRPC client sends its own address in x-forwarded-for, to which proxies
// append. The peer address would not do: behind a load balancer it can change with each connection.
func envoyOf(stream context.Context) envoyID {
	forwarded := metadata.ValueFromIncomingContext(stream, "x-forwarded-for")
	if len(forwarded) == 0 {
		return anyEnvoy
	}
	address, _, _ := strings.Cut(forwarded[0], ",")
	hash := sha256.Sum256([]byte(strings.TrimSpace(address)))
	return envoyID(fmt.Sprintf("%x", hash[:8]))
}

// depositKey says where a lease is deposited. Leases with the same key add up.
type depositKey struct {
	envoy    envoyID
	reported time.Time
}

// deposit is a lease that this replica has deposited, and has to refund unless it is withdrawn.
type deposit struct {
	depositKey
	tokens int64
	made   time.Time
}

// counter returns one of the short-lived counters of a deposit.
func (b *bucket) counter(name string, key depositKey, capacity int64) limit.Bucket {
	if key.envoy != anyEnvoy {
		name += ":" + string(key.envoy)
	}
	return limit.Bucket{
		Key:      fmt.Sprintf("%s:%s:%d", b.stored.Key, name, key.reported.Truncate(depositSlot).Unix()),
		Limits:   []limit.Limit{limit.NewSlidingWindow(capacity, depositLife)},
		Endpoint: b.stored.Endpoint,
	}
}

// deposit offers the rest of a lease to the replica that gets the Envoy's next report.
func (b *bucket) deposit(h *holder) {
	d := deposit{depositKey{h.stream.envoy, h.reported}, min(h.charged, limit.MaxTokens), time.Now()}
	b.ask(b.counter("deposited", d.depositKey, limit.MaxTokens).Spend(d.tokens, d.tokens, limit.IfAdmitted))
	b.deposits = append(b.deposits, d)
}

// stopDelay returns how long a stream stays open when its replica shuts down. A report that arrives while the leases
// are being deposited is dropped, and the next replica then finds none of them. So a busy replica first waits for a
// report that is due.
func (st *stream) stopDelay(now time.Time) time.Duration {
	if st.server.holders.Load() < manyHolders {
		return 0
	}
	for _, h := range st.holders {
		isLeased, age := h.bucket != nil && !h.bucket.paced, now.Sub(h.reported)
		if isLeased && age > Interval/2 && age < Handover {
			return Handover - age
		}
	}
	return 0
}

// withdrawFor empties the two deposits that an Envoy can have whose previous report was at about the given time.
func (b *bucket) withdrawFor(envoy envoyID, reported time.Time) (tokens int64) {
	for _, offset := range []time.Duration{-depositSlot * 3 / 4, depositSlot / 4} {
		n, _ := b.withdraw(depositKey{envoy, reported.Add(offset)}, limit.MaxTokens)
		tokens += n
	}
	if tokens > 0 {
		b.withdrawnAt = time.Now()
	}
	return tokens
}

// refundLeftovers refunds what is left of the deposits whose time is up. It tries again while the store is unavailable.
func (b *bucket) refundLeftovers() {
	b.deposits = slices.DeleteFunc(b.deposits, func(d deposit) bool {
		age := time.Since(d.made)
		if age < withdrawTime {
			return false
		}
		tokens, ok := b.withdraw(d.depositKey, d.tokens)
		if tokens > 0 {
			b.charge(-tokens, limit.Always)
		}
		return ok || age >= depositLife
	})
}

// withdraw takes at most so many tokens of a deposit, and returns false if the store is unavailable. Withdrawals are
// counted against a limit of what was deposited, so two replicas cannot get the same token.
func (b *bucket) withdraw(key depositKey, most int64) (tokens int64, ok bool) {
	r, ok := b.ask(b.counter("deposited", key, limit.MaxTokens).Read(0))
	if !ok || r.Remaining >= limit.MaxTokens {
		return 0, ok
	}
	withdrawn := b.counter("claimed", key, limit.MaxTokens-r.Remaining)
	if r, ok = b.ask(withdrawn.Read(0)); !ok || r.Remaining <= 0 {
		return 0, ok
	}
	tokens = min(most, r.Remaining)
	if r, ok = b.ask(withdrawn.Spend(tokens, tokens, limit.IfAdmitted)); !ok || !r.Allowed {
		return 0, ok
	}
	return tokens, true
}
