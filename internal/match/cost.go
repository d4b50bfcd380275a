package match

import (
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Cost says what a request costs. With the zero value, that is 1.
type Cost struct {
	// Fixed is the cost of every request, and Header the request header that has it.
	Fixed  int64
	Header Attribute
	// Usage is known only after the response. Until then the request costs Estimate.
	Usage    Usage
	Estimate int64
	// Refund has what the request has not used.
	Refund Attribute
}

// IsReported tells whether the cost is known only after the response.
func (c *Cost) IsReported() bool { return c.Usage.IsSet() }

// Usage says how a response tells what its request has used.
type Usage struct {
	Attribute
	// Times scales the number in the attribute. It is in millionths, and 0 if the policy has none.
	Times int64
	// Statuses cost 1, and all others 0. The attribute is GRPCStatus then.
	Statuses []int64
}

// GRPCStatus has the status of a gRPC call that has failed before its first message. Its HTTP status is 200.
var GRPCStatus = Attribute{ResponseHeader, "grpc-status"}

// unreadableCost is the cost of a request whose header has anything but digits. A backend may read any number from
// "+5", "1e3" or a repeated header.
const unreadableCost = 1_000_000_000

// Price returns what the request costs before its response.
func (m *Match) Price(r *Request) uint64 {
	if m.Cost.IsReported() {
		return uint64(m.Cost.Estimate)
	}
	var price uint64
	for _, a := range m.Alternatives { // If it is not sure which one applies, the most expensive does.
		if a.Cost > 0 {
			price = max(price, uint64(a.Cost))
		} else {
			price = max(price, m.Cost.of(r))
		}
	}
	return price
}

func (c *Cost) of(r *Request) uint64 {
	if !c.Header.IsSet() {
		return uint64(max(c.Fixed, 1))
	}
	h := r.header(c.Header)
	if !h.isPresent && !r.HidesValues(c.Header) {
		return 1
	}
	if h.joined == "" || len(h.joined) > 9 || !isDigits(h.joined) {
		return unreadableCost
	}
	cost, _ := strconv.ParseUint(h.joined, 10, 32)
	return cost
}

func isDigits(text string) bool { return strings.Trim(text, "0123456789") == "" }

const (
	million = 1_000_000
	billion = 1_000_000_000
	// MaxReported bounds a reported number, so that its billionths fit into 63 bits.
	MaxReported = 9 * billion
)

// Used returns the tokens that a request has used, rounded up, from the call at its end. It returns false if that does
// not tell.
func (r *Request) Used(u *Usage) (tokens uint64, ok bool) {
	if u.Statuses != nil {
		status := r.status()
		if slices.Contains(u.Statuses, status) {
			return 1, true
		}
		return 0, status != 0
	}
	billionths, ok := r.reported(u.Attribute)
	times := uint64(million)
	if u.Times > 0 {
		times = uint64(u.Times)
	}
	high, low := bits.Mul64(billionths, times)
	tokens, rest := bits.Div64(high, low, billion*million)
	if rest > 0 {
		tokens++
	}
	return tokens, ok
}

// Unused returns the tokens that a request has not used, rounded down, from the call at its end.
func (r *Request) Unused(a Attribute) uint64 {
	billionths, _ := r.reported(a)
	return billionths / billion
}

// reported returns the number that a response has, if it is one from 0 up.
func (r *Request) reported(a Attribute) (billionths uint64, ok bool) {
	text, _ := r.Lookup(a.As(Billionths))
	if n, err := strconv.ParseUint(text, 10, 64); err == nil && a.Source == ResponseMetadata {
		return min(n, MaxReported*billion), true
	}
	text, _ = r.Lookup(a)
	text = strings.TrimSpace(text)
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		return min(n, MaxReported) * billion, true
	}
	if strings.Trim(text, "0123456789.eE+-") != "" { // ParseFloat also reads Inf, NaN and hexadecimal numbers.
		return 0, false
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || n < 0 {
		return 0, false
	}
	return uint64(min(n, MaxReported)*billion + 0.5), true
}

// httpStatuses has the HTTP status for each gRPC status, as google.rpc.Code defines it.
var httpStatuses = [...]int64{200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401}

// status returns the status of the response, 0 if there was none.
func (r *Request) status() int64 {
	text, _ := r.Lookup(Attribute{Source: KeyStatus})
	status, _ := strconv.ParseInt(text, 10, 64)
	text, _ = r.Lookup(GRPCStatus)
	code, err := strconv.ParseUint(text, 10, 8)
	if err == nil && status == http.StatusOK && int(code) < len(httpStatuses) {
		return httpStatuses[code]
	}
	return status
}
