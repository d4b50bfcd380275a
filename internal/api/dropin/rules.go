package dropin

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/base/unicode15"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Options say what a configuration leaves open.
type Options struct {
	// Overlay says what happens while Redis is away.
	Overlay Overlay
	// OverlayWarnings name the parts of its file that were not read.
	OverlayWarnings policy.Faults
	// QuotaMode gives every rule quota_mode.
	QuotaMode bool
	// SpareDenied: a request that is denied is charged only to the limits that deny it.
	SpareDenied bool
	// NoDots replaces the dots of keys and values in the names of statistics, where a dot divides the parts.
	NoDots bool
	// Calendars say when the windows of a unit begin, by its period.
	Calendars map[int64]limit.Calendar
}

// maxFaults is how many faults of a domain are reported. Control planes make the same mistake in every route.
const maxFaults = 100

// Compile makes policies of a configuration. Parts of one domain belong together, in this order. A domain with a
// mistake is not in Loaded.Domains but in Loaded.Faults, so that (*policy.Source).Install keeps its last good
// version.
//
// The Endpoint.Alias of each policy is the name of its statistics in envoyproxy/ratelimit, without the prefix and
// before any character is replaced: "mesh.path_/login.method". With detailed_metric and value_to_metric it has values
// of requests, so code that counts by it has to bound how many there are.
func Compile(parts []Domain, o Options) policy.Loaded {
	loaded := policy.Loaded{Domains: map[string]*policy.Domain{}, Faults: map[string]policy.Faults{}}
	compilers := map[string]*compiler{}
	used := make([]bool, len(o.Overlay))
	for _, part := range parts {
		if part.Name == "" {
			loaded.Unclear = append(loaded.Unclear, part.Faults...)
			continue
		}
		c := compilers[part.Name]
		if c == nil {
			c = &compiler{Options: o, domain: part.Name, used: used}
			compilers[part.Name] = c
		}
		c.file, c.faults = part.File, append(c.faults, part.Faults...)
		c.add(&c.root, nil, part.Descriptors)
	}
	for name, c := range compilers {
		if more := len(c.faults) - maxFaults; more > 0 {
			c.faults = c.faults[:maxFaults+1]
			c.faults[maxFaults].Text = fmt.Sprintf("and %d more faults", more)
		}
		if len(c.faults) > 0 {
			loaded.Faults[name] = c.faults
		} else {
			loaded.Domains[name] = c.compile()
		}
	}
	if len(loaded.Faults)+len(loaded.Unclear) == 0 { // Otherwise some rules are unknown.
		loaded.Warnings = append(o.Overlay.unused(used), o.OverlayWarnings...)
	}
	return loaded
}

// rule is a Descriptor and what became of it.
type rule struct {
	*Descriptor
	file   string
	above  *rule // for the entry before, nil for the first
	next   level
	noDots bool // see Options

	pattern policy.Pattern
	// starredKey is set if the key has a star. It stands for any text in key_value, even for some of the value.
	starredKey *policy.Matcher
	metadata   []byte // encoded
	// policy is nil if requests whose last entry this is have no limit. If they bring one, override governs them.
	policy, override *policy.Policy
}

// level has the rules for one entry, when the entries before it have been matched.
type level struct {
	byEntry   map[policy.Entry]*rule // as the configuration has them: with stars, and without a value
	wildcards []*rule                // those with a star, in the order of the configuration
}

// find returns the rule for an entry: the one with exactly this value, or else the first whose stars fit, or else the
// one without a value.
func (l *level) find(e policy.Entry) *rule {
	if r := l.byEntry[e]; r != nil && e.Value != "" {
		return r
	}
	for _, r := range l.wildcards {
		if r.accepts(e) {
			return r
		}
	}
	return l.byEntry[policy.Entry{Key: e.Key}]
}

func (r *rule) accepts(e policy.Entry) bool {
	if r.starredKey != nil {
		return r.starredKey.Accepts(e.Key + "_" + e.Value)
	}
	return r.Key == e.Key && r.pattern[len(r.pattern)-1].Accepts(e.Value)
}

// rules are the rules of a domain. They implement policy.Rules.
type rules struct {
	level
	domain    string
	override  limit.Endpoint // for limits that requests bring where there is no rule
	calendars map[int64]limit.Calendar
}

// find returns the rule for a descriptor, nil if there is none. A choice for one entry holds, even if there is no
// rule for the next entry then.
func (r *rules) find(descriptor []policy.Entry) (found *rule) {
	l := &r.level
	for _, e := range descriptor {
		if found = l.find(e); found == nil {
			return nil
		}
		l = &found.next
	}
	return found
}

// Match implements policy.Rules.
func (r *rules) Match(descriptor []policy.Entry) *policy.Policy {
	found := r.find(descriptor)
	if found == nil || found.policy == nil {
		return nil
	}
	if !found.hasValuesInAlias() {
		return found.policy
	}
	p := *found.policy
	p.Endpoint.Alias = r.domain + found.alias(descriptor, found.DetailedMetric)
	return &p
}

// Override implements policy.Rules.
func (r *rules) Override(descriptor []policy.Entry) *policy.Policy {
	if found := r.find(descriptor); found != nil && found.override != nil {
		return found.override
	}
	p := policy.ForOverride(r.domain, true, descriptor)
	p.Endpoint = r.override
	return r.overridden(p, 0)
}

// overridden makes p govern requests that bring a limit. One of the same period shares the counter of the rule. All
// that holds whatever the rule says about shadow mode, quotas and replacements.
func (r *rules) overridden(p *policy.Policy, period int64) *policy.Policy {
	p.Limits = []limit.Limit{{Algorithm: limit.FixedWindow, Capacity: 1, Period: period, Calendar: r.calendars[period]}}
	p.Calendars = r.calendars
	p.Endpoint.LimitNames = []string{""}
	p.Charging, p.MinCost, p.Shadow, p.Quota, p.QuotaBy = limit.Always, 0, false, false, nil
	p.Replaces, p.Metadata = nil, nil
	return p
}

// hasValuesInAlias tells whether the name of the statistics depends on the request.
func (r *rule) hasValuesInAlias() bool {
	for a := r; a != nil; a = a.above {
		if a.ValueToMetric {
			return true
		}
	}
	return r.DetailedMetric
}

// alias is the name of the rule's statistics without the domain. With a descriptor it is the one for that request.
func (r *rule) alias(descriptor []policy.Entry, detailed bool) string {
	key, value := r.Key, r.Value
	if last := len(r.pattern) - 1; descriptor != nil && !r.ShareThreshold && (detailed || r.ValueToMetric) {
		key, value = descriptor[last].Key, descriptor[last].Value
	}
	above := ""
	if r.above != nil {
		above = r.above.alias(descriptor, detailed)
	}
	if r.noDots {
		return above + "." + strings.ReplaceAll(joined(key, value), ".", "_")
	}
	return above + "." + joined(key, value)
}

func joined(key, value string) string {
	if value == "" {
		return key
	}
	return key + "_" + value
}

// compiler makes the policies of a domain.
type compiler struct {
	Options
	domain string
	root   level
	rules  []*rule // those that become policies, in the order of the configuration
	file   string  // that is being read
	used   []bool  // for each entry of the overlay, shared by all domains
	faults policy.Faults
}

func (c *compiler) fault(d *Descriptor, format string, args ...any) {
	c.faults = append(c.faults, policy.Fault{File: c.file, Line: d.Line, Text: fmt.Sprintf(format, args...)})
}

// add puts the rules of list into l, which follows the rule above.
func (c *compiler) add(l *level, above *rule, list []Descriptor) {
	if l.byEntry == nil {
		l.byEntry = map[policy.Entry]*rule{}
	}
	for i := range list {
		d := &list[i]
		entry := policy.Entry{Key: d.Key, Value: d.Value}
		if d.Key == "" {
			c.fault(d, "a descriptor needs a key, that of an entry in Envoy's requests")
			continue
		}
		if same := l.byEntry[entry]; same != nil {
			c.fault(d, "%q is also at %s:%d: keep one", joined(d.Key, d.Value), same.file, same.Line)
			continue
		}
		c.check(d)
		r := &rule{Descriptor: d, file: c.file, above: above, noDots: c.NoDots}
		var err error
		if r.metadata, err = policy.EncodeMetadata(d.Metadata); err != nil {
			c.fault(d, "metadata cannot be sent to Envoy: %v", err)
		}
		r.setPattern()
		l.byEntry[entry] = r
		if strings.Contains(d.Key+d.Value, "*") {
			l.wildcards = append(l.wildcards, r)
		}
		if d.Limit != nil || len(d.Descriptors) == 0 { // without both it is an exception from other rules
			c.rules = append(c.rules, r)
		}
		switch {
		case len(d.Descriptors) == 0:
		case len(r.pattern) == policy.MaxEntries:
			c.fault(d, "descriptors are nested more than %d deep, and requests do not have as many entries", policy.MaxEntries)
		default:
			c.add(&r.next, r, d.Descriptors)
		}
	}
}

// check reports fields of d that make no sense.
func (c *compiler) check(d *Descriptor) {
	if d.ShareThreshold && !strings.Contains(d.Key+d.Value, "*") {
		c.fault(d, "share_threshold needs a wildcard value, so that several values can share the limit: remove it")
	}
	l := d.Limit
	if l == nil {
		return
	}
	switch known := unitSeconds[strings.ToLower(l.Unit)] > 0; {
	case l.Unlimited && known:
		c.fault(d, "the limit has a unit and is unlimited: remove one of them")
	case !l.Unlimited && !known:
		c.fault(d, "unit is %q, want second, minute, hour, day, week, month or year", l.Unit)
	}
	if slices.Contains(l.Replaces, "") {
		c.fault(d, "replaces has an entry without a name")
	} else if slices.Contains(l.Replaces, l.Name) {
		c.fault(d, "the limit replaces itself: remove %q from replaces, or give the limit another name", l.Name)
	}
}

var unitSeconds = map[string]int64{
	"second": 1, "minute": 60, "hour": 3600, "day": 86400, "week": 7 * 86400, "month": 30 * 86400, "year": 365 * 86400,
}

// setPattern says which descriptors r governs.
func (r *rule) setPattern() {
	matcher := func(key, value string) policy.Matcher {
		m, err := policy.NewMatcher(key, strings.ReplaceAll(value, `\`, `\\`), r.ShareThreshold)
		if err != nil {
			panic(err) // only a backslash could be wrong
		}
		return m
	}
	value := r.Value
	if strings.Contains(r.Key, "*") {
		m := matcher("", joined(r.Key, r.Value))
		r.starredKey, value = &m, ""
	}
	if r.above != nil {
		r.pattern = slices.Clone(r.above.pattern)
	}
	r.pattern = append(r.pattern, matcher(r.Key, cmp.Or(value, "*")))
}

// compile makes the domain of rules without faults.
func (c *compiler) compile() *policy.Domain {
	ids, named := c.endpointIDs(), map[string][]string{}
	for i, r := range c.rules {
		if r.Limit != nil && r.Limit.Name != "" {
			named[r.Limit.Name] = append(named[r.Limit.Name], ids[i])
		}
	}
	policies := make([]*policy.Policy, len(c.rules))
	for i, r := range c.rules {
		p := &policy.Policy{
			Endpoint: c.endpoint(r), Charging: limit.Always, Shadow: r.ShadowMode,
			Quota: r.QuotaMode || c.QuotaMode, Metadata: r.metadata, Version: 1, Pattern: r.pattern, File: r.file, Line: r.Line,
		}
		p.Endpoint.ID = ids[i]
		if p.Quota {
			p.QuotaBy = r.quotaBy()
		}
		if c.SpareDenied {
			p.Charging = limit.WhereDenied
		}
		if l := r.Limit; l != nil {
			for _, name := range l.Replaces {
				p.Replaces = append(p.Replaces, named[name]...)
			}
			if !l.Unlimited {
				p.Limits, p.Endpoint.LimitNames = []limit.Limit{l.limit(c.Calendars)}, []string{l.Name}
				p.Mirror = r.mirror(p)
			}
		}
		r.policy, policies[i] = p, p
	}
	all := &rules{level: c.root, domain: c.domain, override: c.endpoint(nil), calendars: c.Calendars}
	all.override.ID = policy.OverrideID
	domain := policy.NewDomain(c.domain, policies, all)
	for _, r := range c.rules {
		if !slices.ContainsFunc(r.pattern, policy.Matcher.Shared) { // else each value has its own limit
			p := *r.policy
			r.override = all.overridden(&p, r.Limit.period())
		}
	}
	return domain
}

// quotaBy returns the keys by which quotas belong together: those of one model of one backend do.
func (r *rule) quotaBy() []string {
	keys := []string{"backend_name", "model_name_override"}
	if !slices.ContainsFunc(r.pattern, func(m policy.Matcher) bool { return slices.Contains(keys, m.Key()) }) {
		return nil
	}
	return keys
}

func (l *RateLimit) limit(calendars map[int64]limit.Calendar) limit.Limit {
	if l.RequestsPerUnit == 0 {
		return limit.None
	}
	return limit.Limit{
		Algorithm: limit.FixedWindow,
		Capacity:  int64(l.RequestsPerUnit),
		Period:    l.period(),
		Calendar:  calendars[l.period()],
	}
}

// period is in microseconds, 0 if there is no limit.
func (l *RateLimit) period() int64 {
	if l == nil {
		return 0
	}
	return unitSeconds[strings.ToLower(l.Unit)] * limit.Micro
}

// endpoint returns the endpoint of a rule without its id, or with nil that of descriptors that have no rule.
func (c *compiler) endpoint(r *rule) limit.Endpoint {
	alias, written := "", ""
	if r != nil {
		alias = r.alias(nil, false)
	}
	for a := r; a != nil; a = a.above {
		written = "." + joined(a.Key, a.Value) + written
	}
	e := limit.Endpoint{Domain: c.domain, Alias: c.domain + alias}
	written, alias = strings.TrimPrefix(written, "."), strings.TrimPrefix(alias, ".")
	e.FailMode, e.Fallback = c.Overlay.find(c.used, c.domain, written, alias, statisticsName(alias))
	return e
}

// mirroredPeriod is the shortest window whose counters have mirrors. A mirror doubles the work of Redis, and a shorter
// window soon begins again anyway.
const mirroredPeriod = 3600 * limit.Micro

// mirror returns the policy.Policy.Mirror of the rule's policy p, nil if it needs none.
//
// In envoyproxy/ratelimit a counter belongs to the descriptor, whichever rule matches it. Here its key has the id of
// the rule, which older replicas and imported policies rely on. So the counter is also kept under the key of a rule
// that has the same keys without values, which no edit of the rules changes.
func (r *rule) mirror(p *policy.Policy) *policy.Policy {
	m := &policy.Policy{Endpoint: limit.Endpoint{Domain: p.Endpoint.Domain, ID: r.id(false)}, Version: p.Version}
	isOwnKey := m.Endpoint.ID == p.Endpoint.ID
	for a := r; a != nil; a = a.above {
		if a.ShareThreshold { // There too, this counter belongs to the rule.
			return nil
		}
		// Equal ids are not enough. The id omits a value that equals its key, but then the hashes differ.
		isOwnKey = isOwnKey && a.Value == ""
		anyValue, _ := policy.NewMatcher(a.Key, "*", false) // Only a backslash can be wrong.
		m.Pattern = slices.Insert(m.Pattern, 0, anyValue)
	}
	if isOwnKey || r.Limit.period() < mirroredPeriod {
		return nil
	}
	return m
}

// id makes an endpoint id of the keys of the rule, and of its values if wanted.
func (r *rule) id(withValues bool) (id string) {
	const most = 100
	for a := r; a != nil; a = a.above {
		part := "." + idText(a.Key)
		if withValues && a.Value != "" && a.Value != a.Key { // Envoy Gateway writes both alike
			part += "_" + idText(a.Value)
		}
		id = part + id
	}
	if id = id[1:]; len(id) > most { // the beginning tells the route, the end the condition
		id = id[:most/2] + ".." + id[len(id)-most/2:]
	}
	return id
}

// endpointIDs makes an id for each rule of its keys and values. Where that is the same for several rules, or nothing
// is left, it gets a hash as well. An id does not depend on the order of the rules, because counters go by it.
func (c *compiler) endpointIDs() []string {
	ids, count := make([]string, len(c.rules)), map[string]int{}
	for i, r := range c.rules {
		ids[i] = r.id(true)
		count[ids[i]]++
	}
	for i, r := range c.rules {
		if count[ids[i]] > 1 || ids[i] == "" {
			hash := sha256.New()
			for a := r; a != nil; a = a.above {
				fmt.Fprint(hash, unicode15.EscapeNewer(fmt.Sprintf("%q %q ", a.Key, a.Value)))
			}
			ids[i] += fmt.Sprintf("-%x", hash.Sum(nil)[:4])
		}
	}
	return ids
}

var notInID = regexp.MustCompile(`[^a-z0-9._]+`)

// idText makes a key or a value a part of an endpoint_id: "/api/*" becomes "api-any".
func idText(text string) string {
	text = strings.ReplaceAll(strings.ToLower(text), "*", "any")
	return strings.Trim(notInID.ReplaceAllString(text, "-"), "-")
}
