package scripts

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The argument of the script is one string. For each of KEYS it has the bucket, and then its limits. The formats are
// those of struct.unpack in Lua. Larger numbers are doubles, which Lua reads fastest.
const (
	bucketFormat = "<BBBddBHc0"    // role, place, operation, prefetch, charged_at, number of limits, labels
	limitFormat  = "<BBBBdddddBc0" // algorithm, charging, action, check, capacity, refill, period, need, amount, calendar

	// A calendar is empty, or its kind and the numbers of that kind.
	weeksFormat      = "<BB"   // days after Monday
	monthsFormat     = "<BBB"  // length in months, months after January
	twoWindowsFormat = "<Bddd" // start of the first window, start of the second, end of the second
)

// The places of a bucket in its request.
const (
	placeNotLast = 1 + iota
	placeLast
)

// The roles of a bucket in its request.
const (
	roleVotes   = 1 + iota // It denies the request if it has no room.
	roleAdvises            // It cannot deny the request alone.
	roleDenies             // Another server has denied the request already.
)

// The operations on a bucket as a whole.
const (
	operationRequest = 1 + iota // Each limit gets its action.
	operationReset              // The stored value is dropped first.
	operationEnd                // Each limit gets the action of a report, refund or release, which forgives no debt.
	operationRead               // Debt is shown as a request finds it, but stays stored.
)

// The actions on a limit. Their amount is never negative.
const (
	actionNone             = 1 + iota
	actionSpend            // Spend tokens, take a slot, or publish a term.
	actionRefund           // Take tokens off the latest usage, or release a slot.
	actionTimedRefund      // Take tokens off the charge at charged_at: see limit.Limit.TimedRefund.
	actionReturnPrefetched // Return the unused tokens of the prefetch at charged_at.
	actionClear            // Release all slots.
)

// The checks of a limit.
const (
	checkNothing   = 1 + iota // The limit has room whatever it holds.
	checkNeed                 // It has room if the need is left.
	checkNeverFits            // The need is more than its capacity.
)

// The kinds of calendar.
const (
	calendarWeeks      = 1 + iota // weeks in UTC
	calendarMonths                // months in UTC, from their first day
	calendarTwoWindows            // any other, as the two windows that are nearest to the service's time
)

// DryRun is an optional second argument of the script, with which it writes nothing. Each request of the run still sees
// the charges of those before it.
const DryRun = "dry run"

// MaxAhead is the largest limit.Charge.Ahead.
const MaxAhead = 1_000_000

// AppendRequest appends the charges of one request, each with up to 99 limits, to the argument of the script. Their
// keys go to KEYS in the same order. If isDenied is true, another server has denied the request already: the script
// says what it would decide, and charges only what is charged always.
func AppendRequest(packed []byte, charges []limit.Charge, isDenied bool) []byte {
	for i := range charges {
		c := &charges[i]
		role, place := byte(roleVotes), byte(placeNotLast)
		if isDenied {
			role = roleDenies
		} else if !c.Votes() {
			role = roleAdvises
		}
		if i == len(charges)-1 {
			place = placeLast
		}
		packed = appendBucket(append(packed, role, place), c)
	}
	return packed
}

func appendBucket(b []byte, c *limit.Charge) []byte {
	prefetch := c.Ahead
	if c.Returns() {
		prefetch = 0
	}
	b = appendDoubles(append(b, operationOf(c)), prefetch, c.ChargedAt)
	b = appendLabels(append(b, byte(len(c.Limits))), c)
	for i := range c.Limits {
		b = appendLimit(b, c, i)
	}
	return b
}

func operationOf(c *limit.Charge) byte {
	switch c.Op {
	case limit.Report, limit.Refund, limit.Release:
		return operationEnd
	case limit.Read:
		return operationRead
	case limit.Reset:
		return operationReset
	case limit.Spend, limit.Acquire, limit.Publish:
	}
	return operationRequest
}

// appendLabels appends the text with which the value of the bucket ends, with its length before it.
func appendLabels(b []byte, c *limit.Charge) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(len(labelsPrefix)+labelSize*len(c.Limits)))
	b = append(b, labelsPrefix...)
	for i := range c.Limits {
		label := c.Label(i)
		b = binary.BigEndian.AppendUint64(b, uint64(label.Size)<<8|uint64(label.Kind))
		b = binary.BigEndian.AppendUint32(b, label.Name)
	}
	return b
}

// appendLimit appends limit i of c, and what c asks of it.
func appendLimit(b []byte, c *limit.Charge, i int) []byte {
	l, demand := &c.Limits[i], c.Demand(i)
	action, amount := actionOf(c, l, demand.Amount)
	check, need := checkOf(l, demand.Need)
	b = append(b, byte(l.Algorithm), byte(demand.When), action, check)
	b = appendDoubles(b, l.Capacity, l.Refill, l.Period, need, amount)
	return appendCalendar(b, l)
}

// actionOf decodes the sign and the range of a limit.Demand.Amount.
func actionOf(c *limit.Charge, l *limit.Limit, signed int64) (action byte, amount int64) {
	countsTokens := l.Algorithm != limit.Running && l.Algorithm != limit.Sum
	switch {
	case signed == 0:
		return actionNone, 0
	case signed > 0:
		return actionSpend, signed
	case !countsTokens && signed < -limit.MaxTokens:
		return actionClear, 0
	case countsTokens && c.IsTimedRefund():
		return actionTimedRefund, -signed
	case countsTokens && c.ReturnsPrefetched():
		return actionReturnPrefetched, -signed
	default:
		return actionRefund, -signed
	}
}

// checkOf decodes the sign of a limit.Demand.Need.
func checkOf(l *limit.Limit, signed int64) (check byte, need int64) {
	switch {
	case signed < 0:
		return checkNothing, 0
	case signed > l.Tokens():
		return checkNeverFits, signed
	default:
		return checkNeed, signed
	}
}

// appendCalendar appends the calendar of l, with its length before it.
func appendCalendar(b []byte, l *limit.Limit) []byte {
	b = append(b, 0)
	start := len(b)
	switch c := &l.Calendar; {
	case c.Zone != "" || c.DayShift != 0:
		firstStart, boundary := l.Around(time.Now().UnixMicro() - l.Period/2)
		_, secondEnd := l.Around(boundary)
		b = appendDoubles(append(b, calendarTwoWindows), firstStart, boundary, secondEnd)
	case c.Months != 0:
		b = append(b, calendarMonths, c.Months, c.Shift)
	case c.Shift != 0:
		b = append(b, calendarWeeks, c.Shift)
	}
	b[start-1] = byte(len(b) - start)
	return b
}

func appendDoubles(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(float64(n)))
	}
	return b
}
