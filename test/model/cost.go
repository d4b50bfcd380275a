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
	usage    string
	statuses []int
	times    string
	estimate int64
}

var pagesHeader = source{fromHeader, "x-pages"}

func (c cost) isReported() bool { return c.usage != "" || c.statuses != nil }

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
}

// grpcStatuses has the HTTP equivalents of OK, PERMISSION_DENIED, INTERNAL and UNAUTHENTICATED.
var grpcStatuses = map[string]int{"0": 200, "7": 403, "13": 500, "16": 401}

var decimal = regexp.MustCompile(`^\d+(\.\d+)?$`)

func number(text string) *big.Rat {
	n, _ := new(big.Rat).SetString(text)
	return n
}

// atEnd returns the final cost of a request that was charged so much at its start.
func (c cost) atEnd(r response, charged int64) int64 {
	used := map[string]string{"response_header": r.used, "response_metadata": r.metadata}[c.usage]
	switch {
	case c.hasRefund && decimal.MatchString(r.unread):
		unread := number(r.unread)
		return max(0, ceil(unread.Sub(whole(charged), unread)))
	case decimal.MatchString(used):
		scaled := number(used)
		return ceil(scaled.Mul(scaled, number(cmp.Or(c.times, "1"))))
	case c.statuses == nil || r.status == 0:
		return charged
	case slices.Contains(c.statuses, cmp.Or(grpcStatuses[r.grpcStatus], r.status)):
		return 1
	}
	return 0
}
