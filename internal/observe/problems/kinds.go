package problems

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

// Kind describes the problems of one cause. The alert RatelimitProblem and docs/alerts.md are tested against it.
type Kind struct {
	Name string
	// Page is the rule for a red problem, and Ticket for an amber one. A notice is only shown, and so is a kind
	// without either rule.
	Page, Ticket Rule
	// OfConsole is true if only the comparison of replicas finds it.
	OfConsole bool
	// limitsHold is true if a warning of this kind gives no reason to doubt that limits are enforced.
	limitsHold bool
}

// Rule says when the problems of replicas raise an alert. The zero value never does.
type Rule struct {
	// Needs says which replicas must have the problem. If that is not so, a red one is amber, and an amber one none.
	Needs Quorum
	// For is how long that must last.
	For time.Duration
}

// Quorum is a choice of the replicas that answer.
type Quorum int

// The quorums.
const (
	AnyReplica Quorum = 1 + iota
	AllReplicas
)

// String returns the words of the manual.
func (q Quorum) String() string {
	return [...]string{"", "any replica", "all replicas"}[q]
}

var (
	// A timeout or a failover is over before page fires.
	page   = Rule{AnyReplica, 40 * time.Second}
	ticket = Rule{AnyReplica, time.Minute}
	// A rollout passes through some problems.
	pageAfterRollout   = Rule{AnyReplica, 5 * time.Minute}
	ticketAfterRollout = Rule{AnyReplica, 10 * time.Minute}
	// A loss is shown only briefly, and one is enough.
	ticketImmediately = Rule{AnyReplica, 0}
	// Behind one shared address, a replica can be idle.
	ticketIfAll = Rule{AllReplicas, ticket.For}
)

// Kinds has every kind of problem.
var Kinds = []Kind{
	{Name: "no_policies", Page: page},
	{Name: "shadow_mode", Ticket: ticket},
	{Name: "rejected_edit", Page: page, Ticket: ticket, limitsHold: true},
	{Name: "invalid_teams", Page: page, Ticket: ticket, limitsHold: true},
	{Name: "overload", Page: page, Ticket: ticket},
	{Name: "evictions", Page: page},
	{Name: "memory", Ticket: ticket, limitsHold: true},
	{Name: "open_files", Page: page, Ticket: ticket, limitsHold: true},
	{Name: "not_serving"},
	{Name: "warnings"},

	{Name: "without_redis", Page: page},
	{Name: "flapping_redis", Ticket: ticket},
	{Name: "no_failover", Ticket: ticket, limitsHold: true},
	{Name: "redis_evictions", Ticket: ticketImmediately},
	{Name: "redis_lost_data", Ticket: ticketImmediately},
	{Name: "unchecked"},

	{Name: "no_callers", Ticket: ticketIfAll},
	{Name: "proxies_gone", Ticket: ticket},
	{Name: "late_answers", Page: page, Ticket: ticket},
	{Name: "avoided", Ticket: ticket},
	{Name: "failed_handshakes", Page: page, Ticket: ticket},
	{Name: "rejected_calls", Ticket: ticket},
	{Name: "certificate", Page: page, Ticket: ticket, limitsHold: true},

	{Name: "stale_proxies", Page: pageAfterRollout},
	{Name: "older_proxies"},
	{Name: "untracked_proxies"},
	{Name: "unused_domains", Ticket: ticket},
	{Name: "undescribed_requests", Ticket: ticket},
	{Name: "missing_keys", Ticket: ticket},
	{Name: "private_addresses", Ticket: ticket},
	{Name: "same_key", Ticket: ticket},
	{Name: "stuck_slots", Ticket: ticket},
	{Name: "fewer_allowed", Ticket: ticket},
	{Name: "quiet_policies", Ticket: ticket},
	{Name: "removed_policies", Ticket: ticket},
	{Name: "unmatched", Ticket: ticket},
	{Name: "invalid_requests", Ticket: ticket},
	{Name: "uncharged_budgets", Ticket: ticket},
	{Name: "quotas", Ticket: ticket},

	{Name: "other_stores", OfConsole: true, Page: page},
	{Name: "no_shared_store", OfConsole: true, Ticket: ticketAfterRollout},
	{Name: "other_policies", OfConsole: true, Ticket: ticketAfterRollout, limitsHold: true},
	{Name: "silent_replicas", OfConsole: true, Page: pageAfterRollout, Ticket: ticketAfterRollout, limitsHold: true},
	{Name: "old_replicas", OfConsole: true, Ticket: ticketAfterRollout, limitsHold: true},
	{Name: "restarted", OfConsole: true},
}

// kindNamed also has an answer for a kind of another release.
func kindNamed(name string) Kind {
	if i := slices.IndexFunc(Kinds, func(k Kind) bool { return k.Name == name }); i >= 0 {
		return Kinds[i]
	}
	return Kind{Name: name, Page: page, Ticket: ticket}
}

// ReplicaSeries returns the kinds and severities that a replica exports.
func ReplicaSeries() []summary.Problem { return series(false) }

// ConsoleSeries returns the kinds and severities that the console exports.
func ConsoleSeries() []summary.Problem { return series(true) }

func series(ofConsole bool) (all []summary.Problem) {
	for _, k := range Kinds {
		if k.OfConsole == ofConsole && k.Page != (Rule{}) {
			all = append(all, summary.Problem{Kind: k.Name, Severity: summary.Failure})
		}
		if k.OfConsole == ofConsole && k.Ticket != (Rule{}) {
			all = append(all, summary.Problem{Kind: k.Name, Severity: summary.Warning})
		}
	}
	return all
}

// CastsDoubt tells whether limits are, or may be, not enforced because of p.
func CastsDoubt(p summary.Problem) bool {
	return p.Severity != summary.Warning || !kindNamed(p.Kind).limitsHold
}
