// Package mirror keeps the counters of drop-in mode under a second key, so that they survive edits of the rules.
//
// A counter's own key depends on the rule that matches the descriptor. Its second key, limit.Charge.MirrorKey, depends
// only on the descriptor. Each charge is applied to both, and the tighter result counts. So usage is kept for as long
// as one of the two keys stays the same. failure.Mirrored does that for one Redis, and ClusterStore for a Cluster.
package mirror

import (
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Key returns the second key of the bucket that a descriptor has in p, or "" if it has none. OwnKey is p.BucketKey of
// the entries.
func Key(p *policy.Policy, entries []policy.Entry, ownKey string) string {
	if p.Mirror == nil {
		return ""
	}
	if key := p.Mirror.BucketKey(entries); key != ownKey {
		return key
	}
	return ""
}

func hasSecondKey(c limit.Charge) bool { return c.MirrorKey != "" }

// onSecondKey returns the same charge for the second key.
func onSecondKey(c limit.Charge) limit.Charge {
	c.Key = c.MirrorKey
	return c
}

// keepTighter replaces the result of an own key with that of its second key, if that is tighter.
func keepTighter(own *limit.Result, second limit.Result) {
	if second.Tighter(*own) {
		*own = second
	}
}

// completeLike completes c in the same way as a part of it was completed.
func completeLike(c, part *failure.Call) {
	switch {
	case part.Bug() != nil:
		c.Panic(part.Bug())
	case part.Cause() != failure.CauseNone:
		c.Fail(part.Cause())
	default:
		c.Finish()
	}
}
