package denial

// Kind is the cause of a denial, as the status page, the metrics, the log and Envoy's access log name it.
type Kind string

// MetadataKind is the key of the dynamic metadata that has the Kind.
const MetadataKind = "denied_for"

// The kinds.
const (
	RateLimit        Kind = "rate_limit"
	ConcurrencyLimit Kind = "concurrency_limit"
	BlockFor         Kind = "block_for"
	Denylist         Kind = "denylist"
	AlwaysDeny       Kind = "always_deny"
	CostTooHigh      Kind = "cost_too_high"
	MissingKey       Kind = "missing_key"
	InvalidRequest   Kind = "invalid_request"
	FallbackLimiter  Kind = "fallback_limiter"
	FailClosed       Kind = "fail_closed"
	StaleProxy       Kind = "stale_proxy"
	InvalidTeam      Kind = "invalid_team"
)

// Kinds lists all of them.
var Kinds = [...]Kind{
	RateLimit, ConcurrencyLimit, BlockFor, Denylist, AlwaysDeny, CostTooHigh, MissingKey, InvalidRequest,
	FallbackLimiter, FailClosed, StaleProxy, InvalidTeam,
}

// Meaning explains the kind in a sentence.
func (k Kind) Meaning() string { return meanings[k] }

var meanings = map[Kind]string{
	RateLimit:        "The client has used up a limit.",
	ConcurrencyLimit: "The client has too many concurrent requests.",
	BlockFor:         "The client has exceeded a limit, and block_for denies it for a while.",
	Denylist:         "An override with always: deny matches the request.",
	AlwaysDeny:       "The policy has always: deny, or a limit of 0.",
	CostTooHigh:      "The request costs more than the policy ever allows.",
	MissingKey:       "The request lacks a key of the policy, and if_missing is deny.",
	InvalidRequest:   "The request cannot be matched or counted.",
	FallbackLimiter:  "Redis did not decide, and the client is over the limit of this replica.",
	FailClosed:       "Redis did not decide, and the policy fails closed.",
	StaleProxy:       "The proxy does not send what the policy needs, so the fail mode applies.",
	InvalidTeam:      "The team's files have errors, and if_invalid is deny.",
}
