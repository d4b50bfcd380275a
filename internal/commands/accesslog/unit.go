package accesslog

import "time"

// nginx logs request_time in seconds with three decimals, and the time at which the request has ended. Envoy logs whole
// milliseconds under any name, and the time at which the request began. A program that rewrites JSON can turn nginx's
// 2.000 into 2, so a whole number has the unit that the other lines of its input show.

// unitRequests is how many requests are read ahead to find a request_time with decimals.
const unitRequests = 1000

// timeUnit is what the request_time of one line shows. It is zero if the line has none, or if its unit does not matter.
type timeUnit uint8

const (
	inSeconds timeUnit = 1 + iota
	// undecided is a whole number. Until units.settle, the duration of its entry has it as seconds.
	undecided
)

// setRequestTime takes a text that begins with a digit.
func (e *entry) setRequestTime(text []byte) {
	e.request.Duration = parseDuration(text, time.Second)
	switch {
	case !isNumber(text):
		e.moveStartBack()
		if isNumber(text[len(text)-1:]) { // A text such as 12ms says nothing about other lines.
			e.unit = inSeconds
		}
	case e.request.Duration > 0:
		e.unit = undecided
	}
}

// moveStartBack is for a line whose time is the end of its request.
func (e *entry) moveStartBack() {
	e.start -= e.request.Duration.Microseconds()
	e.request.Start = e.start
}

// units is what an input has shown of its request_time.
type units struct {
	hasSeconds, hasWholeNumbers bool
	// assumesMilliseconds is true once whole numbers were taken for that.
	assumesMilliseconds bool
}

func (u *units) learn(unit timeUnit) {
	u.hasSeconds = u.hasSeconds || unit == inSeconds
	u.hasWholeNumbers = u.hasWholeNumbers || unit == undecided
}

// requestsAhead returns how many requests must be read before settle is called.
func (u *units) requestsAhead() int {
	if u.hasWholeNumbers && !u.hasSeconds && !u.assumesMilliseconds {
		return unitRequests
	}
	return aheadRequests
}

// settle gives a whole number its unit.
func (u *units) settle(e *entry) {
	switch {
	case e.unit != undecided:
	case u.hasSeconds:
		e.moveStartBack()
	default:
		e.request.Duration /= time.Second / time.Millisecond
		u.assumesMilliseconds = true
	}
}
