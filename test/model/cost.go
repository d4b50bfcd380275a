package model

import (
	"cmp"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// cost is the field cost of a policy.
type cost struct {
	fixed     int64
	hasHeader bool // header: x-pages
	hasRefund bool // refund_header: x-unread
	// usage is "response_header" for x-used, or "response_metadata" for a:used.
	usage string
	// plus is the price of a second term, x-more or a:more. Times is that of the first then.
	times, plus      string
	statuses, resets []string
	estimate         int64
	// included is "more" if that term is a part of the first one, or "used" for the reverse.
	included string
	hasFinal bool // final: a:done
	prices   []price
}

// price is an entry of prices. What it leaves out is as in the policy.
type price struct {
	when        map[string][]string
	times, plus string
	estimate    int64
}

// costOf returns the cost of a request that these alternatives cover, by the first entry of prices that fits.
func (rt *route) costOf(r httpRequest, alternatives []alternative, isSure bool) cost {
	c := rt.cost
	fitting := c.prices
	for _, k := range rt.keys {
		if !slices.ContainsFunc(c.prices, func(p price) bool { return p.when[k.name] != nil }) {
			continue
		}
		values, sent := k.values(r, alternatives), slices.Compact(r.decoded(k.source))
		isList := k.kind != fromClaim && (len(sent) > 1 || strings.Contains(strings.Join(sent, ""), ","))
		wasRemoved := k.source == r.removed && sent != nil
		if len(values) > 1 || isList || wasRemoved || k.source == r.unsent || k.kind == fromPath && !isSure {
			return c
		}
		e, ipv4 := entry{value: values[0]}, entry{value: cmp.Or(behindNAT64[values[0]], values[0])}
		fits := func(value string) bool {
			return e.isIn(value) || ipv4.isIn(value) || k.ignoresCase && folded(value) == e.value
		}
		fitting = filter(fitting, func(p price) bool { return p.when[k.name] == nil || some(p.when[k.name], fits) })
	}
	if len(fitting) > 0 {
		p := fitting[0]
		c.times, c.plus, c.estimate = cmp.Or(p.times, c.times), cmp.Or(p.plus, c.plus), cmp.Or(p.estimate, c.estimate)
	}
	return c
}

var pagesHeader = source{fromHeader, "x-pages"}

func (c cost) isReported() bool { return c.usage != "" || c.statuses != nil }

// isUnsent tells whether the proxy does not send a part of c. The request then keeps the cost that it has at its start.
func (c cost) isUnsent(r httpRequest) bool {
	return c.hasHeader && r.unsent == pagesHeader || (c.isReported() || c.hasRefund) && r.unsent == ofResponse
}

var costDigits = regexp.MustCompile(`^\d{1,9}$`)

// atStart returns the cost of a request before its response. If it is not sure which alternative applies, the most
// expensive one does.
func (c cost) atStart(r httpRequest, alternatives []alternative) (highest int64) {
	ofPolicy, pages := cmp.Or(c.fixed, 1), strings.Join(r.values[pagesHeader], ",")
	switch {
	case c.isReported():
		return c.estimate
	case c.hasHeader && costDigits.MatchString(pages):
		ofPolicy, _ = strconv.ParseInt(pages, 10, 64)
	case c.hasHeader && pages != "":
		ofPolicy = 1e9
	}
	for _, a := range alternatives {
		highest = max(highest, cmp.Or(a.cost, ofPolicy))
	}
	return highest
}

// response is what Envoy knows when a request ends. Each text can be absent, or no number.
type response struct {
	status     int // 0 if there was no response
	grpcStatus string
	used       string // the header x-used
	metadata   string // a:used
	unread     string // the header x-unread
	more       string // the header x-more, and a:more
	done       string // the entry that shows a:done, if there is that metadata
	// details are Envoy's response code details. Filters of 0.3.0 send neither them nor isUnreached.
	details     string
	isUnreached bool
	// reached is what the filters say in place of true or false, if the backend is on a Unix socket.
	reached string
}

// httpStatus is 0 if there was no final response, or a gRPC call has got only headers.
func (r response) httpStatus() int {
	if r.grpcStatus == "pending" || r.status == 100 || r.status == 103 {
		return 0
	}
	return cmp.Or(grpcStatuses[r.grpcStatus], r.status)
}

// rank is 2 if a list has the status of r, 1 if it has its class, and otherwise 0.
func (r response) rank(list []string) int {
	status := strconv.Itoa(r.httpStatus())
	switch {
	case slices.Contains(list, status):
		return 2
	case slices.Contains(list, status[:1]+"xx"):
		return 1
	}
	return 0
}

// isResetBy tells whether a response clears the bucket.
func (c cost) isResetBy(r response) bool {
	return r.rank(c.resets) > r.rank(c.statuses) && (r.details == "via_upstream" || r.details == "ext_authz_denied")
}

// grpcStatuses has the HTTP equivalents of OK, PERMISSION_DENIED, INTERNAL and UNAUTHENTICATED.
var grpcStatuses = map[string]int{"0": 200, "7": 403, "13": 500, "16": 401}

var decimal = regexp.MustCompile(`^\d+(\.\d+)?$`)

func number(text string) *big.Rat {
	n, _ := new(big.Rat).SetString(text)
	return n
}

// reported returns the sum of the numbers that a response has, nil if it has none.
func (c cost) reported(r response) (sum *big.Rat) {
	add := func(amount, part string, hasPart bool, price string) {
		if !decimal.MatchString(amount) || price == "" {
			return
		}
		rest := number(amount)
		if hasPart && decimal.MatchString(part) {
			rest.Sub(rest, number(part))
		}
		if sum = cmp.Or(sum, new(big.Rat)); rest.Sign() > 0 {
			sum.Add(sum, rest.Mul(rest, number(price)))
		}
	}
	used := map[string]string{"response_header": r.used, "response_metadata": r.metadata}[c.usage]
	add(used, r.more, c.included == "more", cmp.Or(c.times, "1"))
	add(r.more, used, c.included == "used", c.plus)
	return sum
}

// atEnd returns the final cost of a request that was charged so much at its start.
func (c cost) atEnd(r response, charged int64) int64 {
	used, isOutage := c.reported(r), r.details == "ext_authz_error"
	switch {
	case used != nil && c.hasFinal && r.done != "":
		return ceil(used)
	case c.hasRefund && decimal.MatchString(r.unread):
		unread := number(r.unread)
		return max(0, ceil(unread.Sub(whole(charged), unread)))
	case c.hasRefund && r.isUnreached && (isOutage || r.httpStatus() >= 500):
		return 0
	case used != nil && c.usage == "response_metadata" && r.details == "downstream_remote_disconnect" && !r.isUnreached:
		return max(charged, ceil(used))
	case used != nil:
		return ceil(used)
	case c.usage != "" && r.isUnreached:
		return 0
	case c.statuses == nil || r.httpStatus() == 0:
		return charged
	case r.rank(c.statuses) > r.rank(c.resets) && !isOutage:
		return 1
	}
	return 0
}
