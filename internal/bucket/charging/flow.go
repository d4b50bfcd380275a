package charging

import (
	"hash/maphash"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

var flowSeed = maphash.MakeSeed()

// Flow returns a hash of the policies of a request, in any order. It uses their names, because a request can have its
// own copy of an endpoint.
func Flow(charges []limit.Charge) (id uint64) {
	for i := range charges {
		if e := charges[i].Endpoint; e != nil {
			id += maphash.Comparable(flowSeed, [...]string{e.Domain, e.ID})
		}
	}
	return id
}
