package limit

import (
	"hash/fnv"
	"slices"
)

// Label is stored with the state of a limit, so that the state finds its limit again after the policy was edited.
// scripts/convert.lua does the same in Redis.
type Label struct {
	// Size is the capacity of a token bucket, and the period of any other limit.
	Size int64
	// Name is a hash of the limit's name.
	Name uint32
	// Kind is the algorithm, plus 8 if the limit counts requests. A state is of no use to a limit of another kind.
	Kind uint8
}

// Label returns the label of limit i.
func (c *Charge) Label(i int) Label {
	l, name := &c.Limits[i], fnv.New32a()
	if c.Endpoint != nil && i < len(c.Endpoint.LimitNames) {
		name.Write([]byte(c.Endpoint.LimitNames[i]))
	}
	label := Label{Size: l.Period, Name: name.Sum32(), Kind: uint8(l.Algorithm)}
	if l.Algorithm == TokenBucket {
		label.Size = l.Capacity
	}
	if l.CountsRequests {
		label.Kind += 8
	}
	return label
}

// LabeledState is what a store keeps for one limit of a bucket.
type LabeledState struct {
	State
	Label Label
}

// Inherit returns the stored states of a bucket in the order of c.Limits, with the zero State for a limit that has
// none. Among the states of its kind, a limit gets the one with its name, or else the first unclaimed one of its size,
// or else the first unclaimed one. If the limits have not changed, Inherit returns stored itself.
func (c *Charge) Inherit(stored []LabeledState) []LabeledState {
	same := len(stored) == len(c.Limits)
	for i := 0; same && i < len(stored); i++ {
		same = stored[i].Label == c.Label(i)
	}
	if same {
		return stored
	}
	states, unclaimed := make([]LabeledState, len(c.Limits)), slices.Clone(stored)
	for _, fits := range [...]func(a, b Label) bool{
		func(a, b Label) bool { return a.Name == b.Name },
		func(a, b Label) bool { return a.Size == b.Size },
		func(_, _ Label) bool { return true },
	} {
		for i, l := range c.Limits {
			label := c.Label(i)
			at := slices.IndexFunc(unclaimed, func(s LabeledState) bool {
				return s.Label.Kind == label.Kind && fits(s.Label, label)
			})
			if at >= 0 && states[i].Label != label {
				states[i] = LabeledState{l.resize(unclaimed[at]), label}
				unclaimed = slices.Delete(unclaimed, at, at+1)
			}
		}
	}
	return states
}

// resize keeps what was spent of a token bucket whose capacity has changed.
func (l Limit) resize(s LabeledState) State {
	if l.Algorithm == TokenBucket {
		s.Level += l.Capacity - s.Label.Size
	}
	return s.State
}
