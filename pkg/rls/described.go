package rls

import (
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/internal/match"
)

// This file has what the answer says in addition if the generated filters have described a request.

// isStaged tells whether the call comes from those filters.
func (r *request) isStaged() bool { return r.evaluation.Request.Stage.IsGenerated() }

// hasGuard tells whether a filter behind the caller makes the 503 for a request that is marked as refused. A gRPC error
// would leave the request to the outage rules of the proxy, which may be older than the policies.
func (r *request) hasGuard() bool { return r.isStaged() && !r.evaluation.Request.DeniesOnError }

// appendMark appends the request header that tells the guards that the service has decided.
func (r *request) appendMark(b []byte, d failure.Decision) []byte {
	stage, tightest := r.evaluation.Request.Stage, &r.evaluation.Tightest.Usage
	mark := match.Decided
	switch {
	case !d.Allowed:
		mark = match.Refused
	case stage == match.Early && tightest.Public:
		mark += " " + strconv.FormatInt(tightest.Remaining, 10)
	}
	return appendHeader(b, responseUpstreamHeaders, stage.MarkHeader(), mark)
}

// addsNothing tells whether the late stage has found no policy, so that the metadata of the early stage should stay.
func (r *request) addsNothing(d failure.Decision) bool {
	return d.Cause == failure.CauseUnmatched && r.evaluation.Request.WasDecidedEarly()
}

// appendStaged appends the metadata with the receipt and with the values of the x-ratelimit headers.
func (r *request) appendStaged(b []byte, v *evaluator.Verdict) []byte {
	if v.Receipt != "" {
		b = appendTextField(b, string(r.evaluation.Request.Stage), v.Receipt)
	}
	u := &v.Tightest.Usage
	earlier, hasEarlier := r.evaluation.Request.RemainingEarly()
	if !u.Public || v.Decision.Allowed && hasEarlier && earlier < u.Remaining {
		return b
	}
	var room [96]byte
	b = appendBytesField(b, match.MetadataLimit, appendLimitText(room[:0], u))
	b = appendBytesField(b, match.MetadataRemaining, strconv.AppendInt(room[:0], u.Remaining, 10))
	return appendBytesField(b, match.MetadataReset, strconv.AppendInt(room[:0], ceilSeconds(u.Reset), 10))
}

// appendLimitText writes x-ratelimit-limit as Envoy's own filter does: 10, 10;w=60;name="search".
func appendLimitText(b []byte, u *evaluator.Usage) []byte {
	b = strconv.AppendInt(b, u.Limit.Tokens(), 10)
	window := u.Limit.Window()
	if window%time.Second != 0 {
		return b
	}
	b = strconv.AppendInt(append(b, ", "...), u.Limit.Tokens(), 10)
	b = strconv.AppendInt(append(b, ";w="...), int64(window/time.Second), 10)
	isUnsafe := func(c rune) bool { return c < ' ' || c > '~' || c == '"' || c == '\\' }
	if u.Name == "" || strings.ContainsFunc(u.Name, isUnsafe) { // Envoy copies the text into the header unchecked.
		return b
	}
	return append(append(append(b, `;name="`...), u.Name...), '"')
}
