package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// This file writes a scenario as policy files.

// files returns the policy files after some edits.
func (s scenario) files(edits []edit) map[string]string {
	// Its key keeps shard_by valid while the files have no other policy.
	const other = "{endpoint_id: other, match: {path: /other}, per: {user: {header: x-user}}, " +
		"sliding_window: {limit: %d, window: 1h}, fail_mode: fail_open}"
	platform, team, overrides := []string{fmt.Sprintf(other, 1+len(edits))}, []string{}, []string{}
	var last edit
	if len(edits) > 0 {
		last = edits[len(edits)-1]
	}
	current := slices.DeleteFunc(slices.Clone(s.Policies), func(p policy) bool {
		return last.At < p.From || p.Until > 0 && last.At >= p.Until
	})
	var ids []string
	for _, p := range current {
		p.Rate = p.rate() // A new limit keeps the rate.
		for i, e := range edits {
			switch {
			case e.Policy != p.ID, e.IsInvalid && i < len(edits)-1:
			case e.IsOverride:
				overrides = append(overrides, s.override(p, e))
			default:
				p.Limit, p.Window, p.FailsOpen = cmp.Or(e.Limit, p.Limit), cmp.Or(e.Window, p.Window), p.FailsOpen != e.FlipsFailMode
				p.isReordered = p.isReordered || e.Reorders
			}
		}
		if p.Written != "" {
			overrides = append(overrides, s.override(p, edit{Policy: p.ID, Limit: p.Limit}))
			if p.Written == higherRate && p.Algorithm == tokenBucket {
				p.Rate *= 100
			} else {
				p.Limit *= 3
			}
		}
		if !slices.ContainsFunc(current, func(o policy) bool { return o.ID == p.Replaces }) {
			p.Replaces = ""
		}
		if strings.HasPrefix(p.ID, teamPrefix) {
			team = append(team, s.text(p))
		} else {
			platform, ids = append(platform, s.text(p)), append(ids, p.ID)
		}
	}
	if s.hasRequestFor(exemptPath) {
		const exempt = "{endpoint_id: health, match: {path_prefix: %s}, always: admit, replaces: [%s]}"
		platform = append(platform, fmt.Sprintf(exempt, exemptPath, strings.Join(append(ids, "other"), ", ")))
	}
	if s.hasRequestFor(retiredPath) {
		platform = append(platform, fmt.Sprintf("{endpoint_id: retired, match: {path_prefix: %s}, always: deny}", retiredPath))
	}
	if last.IsInvalid {
		platform = append(platform, "{endpoint_id: incomplete}")
	}
	files := map[string]string{"shop.yaml": "domain: shop\n" + list("policies", platform) + list("overrides", overrides)}
	if s.IsSharded {
		files["shop.yaml"] += "shard_by: [user]\n"
	}
	if len(team) > 0 {
		files["shop.yaml"] += "teams: [{directory: team, match: {path_prefix: /a}, if_invalid: deny}]\n"
		files["team/limits.yaml"] = list("policies", team)
	}
	return files
}

func (s scenario) hasRequestFor(path string) bool {
	return slices.ContainsFunc(s.Requests, func(q world.Request) bool { return q.Path == path })
}

func list(name string, items []string) string {
	return name + ": [\n  " + strings.Join(items, ",\n  ") + "]\n"
}

// mapping has the fields of a YAML mapping.
type mapping []string

func (m *mapping) add(isSet bool, format string, args ...any) {
	if isSet {
		*m = append(*m, fmt.Sprintf(format, args...))
	}
}

func (m mapping) String() string { return "{" + strings.Join(m, ", ") + "}" }

// text returns a policy as a policy file has it.
func (s scenario) text(p policy) string {
	var m, per, response mapping
	m.add(true, "endpoint_id: %s", p.ID)
	m.add(p.Version > 0, "policy_version: %d", p.Version)
	per.add(p.IgnoresCase, "%s: {header: x-account, ignore_case: true}", s.key(p))
	per.add(!p.ByNetwork && !p.IgnoresCase, "%s: {header: x-user}", s.key(p))
	per.add(p.ByNetwork, "%s: {client_address: true, ipv4_prefix: 24, ipv6_prefix: 48}", s.key(p))
	per.add(p.PricesFrom != "", "model: {header: x-model, shared: true, if_missing: share}")
	m.add(true, "per: %s", per)
	m.add(p.Path != "", "match: {"+selectors[p.Selector]+"}", p.Path)
	m.add(p.Except != "", "except: {path_prefix: %s}", p.Except)
	m.add(p.Replaces != "", "replaces: [%s]", p.Replaces)
	m.add(true, "cost: %s", p.costText())
	m.add(p.MinCost > 0, "min_cost: %d", p.MinCost)
	m.add(p.MaxCost > 0, "max_cost: %d", p.MaxCost)
	m.add(p.Charge != "", "charge: %s", p.Charge)
	m.add(true, "%s", p.limitsText())
	m.add(p.FallbackRate >= 1, "fallback_rate_per_process: %.0f/s", p.FallbackRate)
	m.add(p.FallbackRate > 0 && p.FallbackRate < 1, "fallback_rate_per_process: %.0f/min", 60*p.FallbackRate)
	m.add(p.Running > 0, "running: {limit: %d, for_at_most: %s}", p.Running, seconds(p.ForAtMost))
	m.add(p.BlockFor > 0, "block_for: %s", seconds(p.BlockFor))
	m.add(p.MaxDelay > 0, "max_delay: %s", seconds(p.MaxDelay))
	m.add(p.FailsOpen, "fail_mode: fail_open")
	m.add(!p.FailsOpen, "fail_mode: fail_closed")
	m.add(p.Quota, "quota: true")
	m.add(p.Shadow, "shadow: true")
	response.add(p.Status != 0, "status: %d, body: %s, add_headers: {x-denied-by: %[2]s}", p.Status, p.ID)
	response.add(p.Jitter > 0, "jitter: %s", seconds(p.Jitter))
	response.add(p.HidesHeaders, "headers: false")
	m.add(response != nil, "response: %s", response)
	return m.String()
}

func (p policy) costText() string {
	if p.Cost == plain && !p.ByPages {
		return fmt.Sprint(p.Tokens)
	}
	var m mapping
	m.add(p.ByPages, "header: x-pages")
	m.add(p.Refunds, "refund_header: x-tokens")
	m.add(p.Cost == login, "response_status: [401]")
	m.add(p.Cost == reported && p.PricesFrom != fromMetadata, "response_header: x-tokens")
	m.add(p.Times > 0 && p.PricesFrom != fromMetadata, "times: %d", p.Times)
	m.add(p.PricesFrom == fromMetadata, `response_metadata: {"llm:tokens": %d, "llm:cached": 0}, `+
		`included: {"llm:cached": "llm:tokens"}, final: "llm:done"`, max(1, p.Times))
	m.add(p.PricesFrom != "", "prices: %s", p.pricesText())
	m.add(p.Cost != plain && p.Tokens > 0, "estimate: %d", p.Tokens)
	m.add(p.Resets, "reset_status: [200]")
	return m.String()
}

// pricesText lets the small model cost half, with half of the estimate, and the free one nothing.
func (p policy) pricesText() string {
	name := map[string]string{fromHeader: "x-tokens", fromMetadata: "llm:tokens"}[p.PricesFrom]
	var small mapping
	small.add(true, "when: {model: small}, %s: {%q: %v}", p.PricesFrom, name, float64(max(1, p.Times))/2)
	small.add(p.Tokens > 0, "estimate: %d", halfOf(p.Tokens))
	return fmt.Sprintf("[%s, {when: {model: [free, small]}, %s: {%q: 0}}]", small, p.PricesFrom, name)
}

// secondName is the name of a policy's second limit. The first has the ID of the policy.
const secondName = "more"

func (p policy) limitsText() string {
	if p.Second.Limit == 0 && !p.isReordered {
		return p.limitText()
	}
	limits := []string{fmt.Sprintf("{name: %s, %s}", p.ID, p.limitText())}
	if p.Second.Limit > 0 {
		limits = append(limits, fmt.Sprintf("{name: %s, %s}", secondName, p.Second.limitText()))
	}
	if p.isReordered {
		limits = append(limits, fmt.Sprintf("{name: added, %s: {limit: 800000000, window: 1h}}", slidingWindow))
		slices.Reverse(limits)
	}
	return "limits: [" + strings.Join(limits, ", ") + "]"
}

func (l rateLimit) limitText() string {
	var m mapping
	m.add(l.Algorithm == tokenBucket, "rate: %d/%s, burst: %d", l.rate(), seconds(l.Window), l.Limit)
	m.add(l.Algorithm != tokenBucket && l.Months == 0, "limit: %d, window: %s", l.Limit, seconds(l.Window))
	m.add(l.Months > 0, "limit: %d, window: %dmo", l.Limit, l.Months)
	m.add(l.Starts > 0 && l.Months > 0, "starts: %s", time.January+time.Month(l.Starts))
	m.add(l.Starts > 0 && l.Months == 0, "starts: %s", (time.Monday+time.Weekday(l.Starts))%7)
	m.add(l.StartDay > 0, "start_day: %d", l.StartDay)
	m.add(l.Zone != "", "time_zone: %s", l.Zone)
	if l.CountsRequests {
		return fmt.Sprintf("%s: %s, counts: requests", l.Algorithm, m)
	}
	return fmt.Sprintf("%s: %s", l.Algorithm, m)
}

// key differs between policies, so that a Cluster can keep the buckets of one user on both masters.
func (s scenario) key(p policy) string {
	if s.IsSharded {
		return "user"
	}
	return "user_" + strings.TrimPrefix(p.ID, teamPrefix)
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.0fs", d.Seconds()) }

func (s scenario) override(p policy, e edit) string {
	var names []string
	for user := range users {
		switch {
		case !e.concerns(p.ID, user):
		case p.ByNetwork:
			names = append(names, fmt.Sprintf(`10.0.%d.0/24, "2001:db8:%[1]x::/48"`, user))
		case p.IgnoresCase:
			names = append(names, fmt.Sprint("U", user))
		default:
			names = append(names, fmt.Sprint("u", user))
		}
	}
	var m mapping
	m.add(true, "policy: %s, when: {%s: [%s]}", p.ID, s.key(p), strings.Join(names, ", "))
	m.add(e.Always != "", "always: %s", e.Always)
	m.add(e.Limit > 0 && p.Algorithm != tokenBucket, "limits: {%s: {limit: %d}}", p.ID, e.Limit)
	m.add(e.Limit > 0 && p.Algorithm == tokenBucket, "limits: {%s: {rate: %d/%s, burst: %d}}", p.ID, p.Rate, seconds(p.Window), e.Limit)
	m.add(e.Until > 0, "until: %s", s.Start.Add(e.Until).Format(time.RFC3339Nano))
	return m.String()
}
