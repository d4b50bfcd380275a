// This file and shares.go divide a limit among Envoys that decide by themselves and report every five seconds what they
// did.
//
// A limit that fills quickly is divided into rates (shares.go), and any other into numbers of tokens (here). The two
// files read no clock and know no store and no protocol. docs/reference/rlqs.md has what they promise.

package rlqs

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Interval is the time between two reports. Envoy has a setting for it, and ignores that.
const Interval = 5 * time.Second

// Report is what an Envoy did with the requests of a bucket since it last said so.
type Report struct{ Allowed, Denied int64 }

// Asked is the number of all requests.
func (r Report) Asked() int64 { return r.Allowed + r.Denied }

// few is a burst that an ordinary client can send, such as the requests of one page.
const few = 10

// tokensPerEnvoy is how many tokens a leased limit needs for each Envoy, so that every Envoy can hold some while a
// client has used half of them.
const tokensPerEnvoy = 4

// These divide the capacity of a limit.
const (
	// All active Envoys together hold a twentieth beyond their demand, for bursts.
	spareDivisor = 20
	// In a takeover, the number of Envoys is not known yet, so each holds only a fiftieth.
	takeoverDivisor = 50
	// The last eighth is kept for the Envoys that have requests.
	reserveDivisor = 8
)

// Demand is what the size of a lease depends on.
type Demand struct {
	Asked    int64         // requests in the Envoy's last report
	Idle     time.Duration // since it last reported a request
	Envoys   int           // that hold the bucket at this replica
	Takeover bool          // more Envoys may be about to reconnect, as after the shutdown of a replica
	Previous int64         // the Envoy's own lease on its previous stream, 0 if that is unknown
}

func capacityOf(limits []limit.Limit) int64 {
	capacity := int64(limit.MaxTokens)
	for _, l := range limits {
		capacity = min(capacity, l.Tokens())
	}
	return capacity
}

// IsTooSmall tells whether leases of these limits cannot serve so many Envoys.
func IsTooSmall(limits []limit.Limit, envoys int) bool {
	return envoys > 1 && capacityOf(limits) < tokensPerEnvoy*int64(envoys)
}

// LongTermRate returns the requests per second that all limits allow on average.
func LongTermRate(limits []limit.Limit) float64 {
	rate := float64(limit.MaxRate)
	for _, l := range limits {
		rate = min(rate, paceOf(l).Rate)
	}
	return rate
}

// Lease returns how many tokens an Envoy should hold until its next report. Free is what the bucket has, and held what
// this Envoy has not used.
//
// An Envoy leaves at least half to the others, unless it needs more. All Envoys together hold little of a large limit,
// because what they hold is lost if the service crashes.
func Lease(limits []limit.Limit, free, held int64, d Demand) int64 {
	capacity, envoys := capacityOf(limits), int64(d.Envoys)
	spare := int64(few)
	if d.Idle < time.Minute {
		spare = max(few, capacity/spareDivisor/envoys)
	}
	// A single Envoy may hold half of the limit, and many together about a quarter.
	spare = max(1, min(spare, capacity/(tokensPerEnvoy*envoys-2)))
	if d.Takeover {
		spare = min(spare, max(2, capacity/takeoverDivisor, d.Previous))
	}
	free += held
	fair := free / max(2, envoys/2)
	if free >= max(2, capacity/reserveDivisor) {
		fair = max(1, fair)
	}
	if envoys == 1 || free >= capacity {
		fair = (free + 1) / 2 // Otherwise the last token would wait until a request has been denied.
	}
	need := d.Asked + (d.Asked+3)/4 // The reports of a steady client differ a little.
	lease := max(0, min(max(spare, 2*d.Asked), max(fair, need), free))
	if held < lease && held >= max(few, 2*d.Asked, lease/2) {
		return held // That is enough, and costs neither a charge nor a message.
	}
	return lease
}
