package telemetry

import (
	"hash/maphash"
	"net/netip"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// If a proxy gives all clients the same key, they share one bucket. The search for that begins with a denial, so it
// costs little while a policy denies nothing.

// sameValueFor is how long all requests must have had one value.
const sameValueFor = 30 * time.Second

var valueSeed = maphash.MakeSeed()

// CountDenied notes which values a policy denies, and whether its requests have others.
func (k *Keys) CountDenied(e *evaluator.Evaluation) {
	for _, sent := range e.SentKeys {
		a := k.all()[sent.Key]
		if a == nil || sent.Key.Shared {
			continue
		}
		isDenied := e.Denial.For != "" && e.Policy != nil && e.Policy.Endpoint.ID == a.id
		if isDenied || a.denied.Load() != 0 {
			a.countValue(sent.Value, isDenied)
		}
		if sent.Key.Source == match.ClientAddress && (isDenied || a.deniedPrivate.Load() != 0) {
			a.countAddress(e.Request.Client, isDenied)
		}
	}
}

func (a *arrivals) countValue(value string, isDenied bool) {
	switch hash := maphash.String(valueSeed, value); {
	case value == "" || hash == a.denied.Load():
	case isDenied:
		a.deniedSince.Store(time.Now().Unix())
		a.denied.Store(hash)
	default:
		a.denied.Store(0)
	}
}

func (a *arrivals) countAddress(client string, isDenied bool) {
	switch address, err := netip.ParseAddr(client); {
	case err != nil:
	case address.IsGlobalUnicast() && !address.IsPrivate():
		a.deniedPrivate.Store(0)
	case isDenied:
		a.deniedPrivate.Store(time.Now().Unix())
	}
}

// DenyingPrivate returns the policies that have just denied a private address, and seen no public one since.
func (k *Keys) DenyingPrivate() (policies []summary.Query) {
	for _, a := range k.all() {
		if time.Since(time.Unix(a.deniedPrivate.Load(), 0)) < failingAfter {
			policies = append(policies, summary.Query{Domain: a.domain, Policy: a.id})
		}
	}
	return policies
}

// DenyingTheOnlyClient returns the policies that denied a client some time ago, and have seen no other since.
func (k *Keys) DenyingTheOnlyClient() (policies []summary.Query) {
	hasOthers := map[endpointName]bool{}
	for key, a := range k.all() {
		if !key.Shared {
			isSame := a.denied.Load() != 0 && time.Since(time.Unix(a.deniedSince.Load(), 0)) >= sameValueFor
			hasOthers[a.endpointName] = hasOthers[a.endpointName] || !isSame
		}
	}
	for name, others := range hasOthers {
		if !others {
			policies = append(policies, summary.Query{Domain: name.domain, Policy: name.id})
		}
	}
	return policies
}
