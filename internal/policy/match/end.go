package match

import (
	"cmp"
	"math"
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// The methods in this file read the call at the end of a request. Without KeyDetails and KeyReached, a request
// counts as having reached the backend and ended normally, and it resets nothing.

const (
	million = 1_000_000
	billion = 1_000_000_000
	// MaxReported bounds a reported number, so that its billionths fit into 63 bits.
	MaxReported = 9 * billion
)

// Used returns the tokens that a request has used, rounded up. If the call does not tell for sure, it returns false and
// a lower bound.
func (r *Request) Used(u *Usage) (tokens uint64, ok bool) {
	if u.Statuses != nil {
		status := r.status()
		// The denial of another limit is no failure of the client, even as a 401, unless the policy names 429 itself.
		countsDenials := status == http.StatusTooManyRequests && slices.Contains(u.Statuses, status)
		isLimited := strings.HasSuffix(r.details(), "_rate_limited") && !countsDenials
		if u.counts(status) && !r.isOutage() && !isLimited {
			return 1, true
		}
		// A client that hangs up may have had its password checked, even if no backend was reached.
		return 0, status != 0
	}
	tokens, ok = r.sum(u)
	if !ok {
		return 0, r.isUnreached()
	}
	// Metadata can come from the events of a stream, so it is final only after the last one with usage.
	return tokens, u.Source != ResponseMetadata || !r.wasCutOff() || r.hasMetadata(u.Final)
}

// hasMetadata tells whether the response has metadata with a value of any type.
func (r *Request) hasMetadata(a Attribute) bool {
	return a.IsSet() && slices.ContainsFunc([]Source{Present, ResponseMetadata, Billionths}, func(source Source) bool {
		text, _ := r.Lookup(a.As(source))
		return text != ""
	})
}

// IsFullResponse tells whether the backend has sent a successful response with content, to its end or to its
// final usage. Such a response should have usage.
func (r *Request) IsFullResponse(u *Usage) bool {
	status, hasEnded := r.status(), r.details() == viaUpstream
	if r.IsComplete { // The application itself says so, and need not give a status.
		status, hasEnded = cmp.Or(status, http.StatusOK), !r.wasCutOff()
	}
	return status/100 == 2 && status != http.StatusNoContent && (hasEnded || r.hasMetadata(u.Final))
}

// Resets tells whether the response is a success that clears the bucket.
func (r *Request) Resets(u *Usage) bool {
	status := r.status()
	if !hasStatus(u.Resets, status) || u.counts(status) {
		return false
	}
	if r.IsComplete { // The application itself says so.
		return true
	}
	if text, found := r.Lookup(GRPCStatus); found && !isDigits(text) {
		return false
	}
	// Anybody can get a redirect of a route, a cached page or the answer to a preflight.
	details := r.details()
	return (details == viaUpstream || details == "ext_authz_denied") && r.Method != "" && r.Method != http.MethodOptions
}

// Unused returns the tokens that a request has not used, rounded down. That is all of them if an outage has kept it
// from the backend. A request that a filter rejects keeps its cost, because before_auth is meant to count it.
func (r *Request) Unused(a Attribute) uint64 {
	billionths, ok := r.reported(a)
	if !ok && r.isUnreached() && (r.status() >= http.StatusInternalServerError || r.isOutage()) {
		return math.MaxUint64
	}
	return billionths / billion
}

// counts tells whether a status costs 1. A status in Resets is an exception to its class.
func (u *Usage) counts(status int64) bool {
	return hasStatus(u.Statuses, status) && !slices.Contains(u.Resets, status)
}

func hasStatus(list []int64, status int64) bool {
	return status >= 100 && (slices.Contains(list, status) || slices.Contains(list, status/100))
}

// sum adds the terms that the response has, and rounds up. It returns false if there are none.
func (r *Request) sum(u *Usage) (tokens uint64, hasAny bool) {
	terms := u.Terms()
	var billionths [MaxTerms]uint64
	for i, t := range terms {
		n, ok := r.reported(t.Attribute)
		billionths[i], hasAny = n, hasAny || ok
	}
	for _, in := range u.Included {
		billionths[in.Whole] -= min(billionths[in.Whole], billionths[in.Part])
	}
	var high, low uint64
	for i, t := range terms {
		termHigh, termLow := bits.Mul64(billionths[i], uint64(t.Times))
		var carry uint64
		low, carry = bits.Add64(low, termLow, 0)
		high += termHigh + carry
	}
	tokens, rest := bits.Div64(high, low, billion*million)
	if rest > 0 {
		tokens++
	}
	return tokens, hasAny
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

// finalStatus returns the HTTP status of the response, 0 if there was none. Envoy also records an interim status, such
// as 100 Continue, which says nothing about the outcome.
func (r *Request) finalStatus() int64 {
	text, _ := r.Lookup(Attribute{Source: KeyStatus})
	status, _ := strconv.ParseInt(text, 10, 64)
	if status < http.StatusOK && status != http.StatusSwitchingProtocols {
		return 0
	}
	return status
}

// status is finalStatus, or its equivalent for a gRPC call.
func (r *Request) status() int64 {
	status := r.finalStatus()
	text, _ := r.Lookup(GRPCStatus)
	switch code, err := strconv.ParseUint(text, 10, 64); {
	case status != http.StatusOK:
		return status
	case text == GRPCPending:
		return 0
	case err != nil:
		return status
	case code < uint64(len(httpStatuses)):
		return httpStatuses[code]
	default: // gRPC clients take any other code for UNKNOWN.
		return http.StatusInternalServerError
	}
}

const (
	// viaUpstream are the details of a response that the backend has sent, and that nothing has interrupted.
	viaUpstream = "via_upstream"
	// internalRedirect are those of a redirect of the backend that Envoy follows.
	internalRedirect = "internal_redirect"
)

// outages begin the details of replies by which a filter says that it could not judge the request.
var outages = [...]string{
	"ext_authz_error",
	"jwt_authn_access_denied{Jwks_remote_fetch_is_failed}",
	"rate_limiter_error",
	"rbac_access_denied_matched_policy[ratelimit.generated",
}

func (r *Request) details() string {
	text, _ := r.Lookup(Attribute{Source: KeyDetails})
	return text
}

func (r *Request) isOutage() bool {
	details := r.details()
	return slices.ContainsFunc(outages[:], func(prefix string) bool { return strings.HasPrefix(details, prefix) })
}

// isUnreached tells whether no backend can have got the request.
func (r *Request) isUnreached() bool {
	switch text, _ := r.Lookup(Attribute{Source: KeyReached}); text {
	case ReachedTried:
		return r.hadNoConnection()
	case ReachedRetried: // A tunnel to a Unix socket sends no headers either.
		return r.HasZeroHits && !r.showsBackend()
	case "false": // The details can still show a backend, such as one on a Unix socket.
		return !r.showsBackend()
	default:
		return false
	}
}

// earlyReset begins the details of an attempt that has failed before the response. The reason follows in braces.
const earlyReset = "upstream_reset_before_response_started"

// hadNoConnection tells whether the connection pool has failed the request.
func (r *Request) hadNoConnection() bool {
	reason, isReset := strings.CutPrefix(r.details(), earlyReset)
	return isReset && slices.ContainsFunc([]string{"connection_failure", "connection_timeout", "overflow"},
		func(failure string) bool { return strings.Contains(reason, failure) })
}

// showsBackend tells whether a request can end in this way only on a connection to a backend. A timeout or a hang-up
// before the response does not show that, because Envoy may still have been connecting.
func (r *Request) showsBackend() bool {
	switch details, _, _ := strings.Cut(r.details(), "{"); details {
	case viaUpstream, internalRedirect, "upstream_reset_after_response_started":
		return true
	case earlyReset:
		return !r.hadNoConnection()
	case "downstream_remote_disconnect", "http2.remote_reset":
		return r.finalStatus() != 0
	default:
		return false
	}
}

// SetCutOff says that the client has ended the response early, for a caller that is no proxy.
func (r *Request) SetCutOff() { r.Set(KeyDetails, "downstream_remote_disconnect") }

// wasCutOff tells whether the client, the backend or a timeout has ended the backend's response early.
func (r *Request) wasCutOff() bool {
	details := r.details()
	return details != "" && details != viaUpstream && details != internalRedirect && !r.isUnreached()
}
