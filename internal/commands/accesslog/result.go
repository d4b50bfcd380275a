package accesslog

import (
	"bytes"
	"slices"
	"strings"
)

// These begin the response code details of Envoy's own answers, as its source has them.
var (
	// rejections come from filters between the limits with before_auth and the others.
	rejections = []string{
		"ext_authz_", "jwt_authn_access_denied", "rbac_access_denied", "oauth.", "csrf_origin_mismatch", "lua_response",
		// These are those of api_key_auth, whose older versions misspell one.
		"missing_api_key", "unknown_api_key", "client_not_allowed", "missing_key_sources", "missing_credentials",
		"unkonwn_api_key", //nolint:misspell // Envoy's spelling
	}
	// answersWithoutLimits are given without a route to a backend, or ahead of all limits.
	answersWithoutLimits = []string{
		"direct_response", "route_not_found", "cluster_not_found", "cors_response", "health_check_",
	}
)

// setResult goes by Envoy's response flags and response code details. If the line has neither, a 429 without an
// upstream host is assumed to come from a rate limit.
func (p *parser) setResult(e *entry) {
	r, flags := e.request, p.fields[atFlags]
	if r.Details == "" && hasFlag(flags.text, "RLSE", "RateLimitServiceError") {
		r.Details = "rate_limiter_error" // The details keep an outage from counting as a failure of the client.
	}
	r.Result = resultOf(r.Details, flags.text)
	e.resultWithoutUpstream = r.Result
	if r.Result != Served || len(p.fields[atUpstream].text) > 0 || r.Details == "via_upstream" {
		return
	}
	showsLimits := flags.logged || r.Details != ""
	e.resultWithoutUpstream = localResult(r.Method, r.Status, showsLimits)
	if r.Status == 429 && !showsLimits {
		r.Result, r.IsResultAssumed = Limited, true
	}
}

func resultOf(details string, flags []byte) Result {
	detailed := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(details, prefix) })
	}
	switch {
	case len(flags) == 0 && (details == "" || details == "via_upstream"):
		return Served // Most lines end here.
	case hasFlag(flags, "RL", "RateLimited") || detailed("request_rate_limited", "local_rate_limited"):
		return Limited
	case hasFlag(flags, "UAEX") || detailed(rejections...) || strings.HasSuffix(details, "_for_basic_auth"):
		return Rejected
	case hasFlag(flags, "NR", "NC") || detailed(answersWithoutLimits...):
		return Unrouted
	case hasFlag(flags, "UH", "UF", "UO") || detailed("no_healthy_upstream", "rate_limiter_error"):
		return Unreached
	}
	return Served
}

func hasFlag(flags []byte, names ...string) bool {
	for flag := range bytes.SplitSeq(flags, []byte(",")) {
		if len(flag) > 0 && slices.Contains(names, string(flag)) {
			return true
		}
	}
	return false
}

// localResult goes by the status of a request for which Envoy has selected no upstream host. ShowsLimits is true if the
// line would have named a rate limit as the cause.
func localResult(method string, status int, showsLimits bool) Result {
	switch {
	case (status == 402 || status == 429) && !showsLimits:
		return Limited
	case status >= 401 && status <= 403 || status == 429:
		return Rejected
	case status == 0 || status == 408 || status >= 500:
		return Unreached
	case status >= 300, method == "OPTIONS": // The cors filter answers preflights, and no cache does.
		return Unrouted
	}
	return Served // A cache may have answered, behind the limits.
}
