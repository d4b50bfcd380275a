package match

import (
	"strconv"
	"time"
)

// For max_delay, the service tells the proxy in dynamic metadata how long a request must wait. No filter of Envoy takes
// a duration from there, so the service also writes the delay as digits. Each selects a filter with a fixed delay.

// KeyCanWait is present if the caller makes a request wait as long as the service says.
const KeyCanWait = "can_wait"

// CanWait is what a policy with max_delay needs of a proxy. Like an attribute, it can be unsent.
var CanWait = Attribute{Source: KeyCanWait}

// MetadataDelay has the delay in milliseconds. It is absent if the request does not wait.
const MetadataDelay = "delay_ms"

const (
	// MaxDelay is the longest max_delay. The digits can express a little more.
	MaxDelay = 20 * time.Second
	// DelayStep is the unit of the lowest digit.
	DelayStep = 5 * time.Millisecond
	// DelayBase is the number of values of a digit.
	DelayBase = 16
)

// DelayDigit is a place in the delay. Its value is text, and absent if it is 0.
type DelayDigit struct {
	Key  string
	Unit time.Duration
}

// DelayDigits has the highest digit first. In the opposite order, a busy Envoy would release a burst in bunches.
var DelayDigits = [...]DelayDigit{
	{"delay_2", DelayBase * DelayBase * DelayStep}, {"delay_1", DelayBase * DelayStep}, {"delay_0", DelayStep},
}

// Of returns the digit of a delay, which is rounded up to whole steps, and "" for 0.
func (d DelayDigit) Of(delay time.Duration) string {
	if value := (delay + DelayStep - 1) / d.Unit % DelayBase; value > 0 {
		return strconv.Itoa(int(value))
	}
	return ""
}

// CanWait tells whether the caller has sent KeyCanWait.
func (r *Request) CanWait() bool {
	_, found := r.Lookup(CanWait)
	return found
}
