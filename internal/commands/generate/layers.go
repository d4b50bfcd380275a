package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The local_ratelimit filter cannot test a note. So the shadow rules of an rbac filter name the policy whose bucket a
// request is charged to. They name only the first that matches, so policies that overlap need different filters, which
// are called layers here.

// maxOwnLayers is how many bucket rules get a layer each. More share layers, because each costs every request some CPU.
// In a shared layer, an ambiguous path is charged only to the strictest policy that it may belong to.
const maxOwnLayers = 4

// fallbackLimits limit the requests of a stage that fail open.
type fallbackLimits struct {
	*stage
	buckets []*bucket
	layers  [][]*bucketRule
}

// bucketRule has the requests that are charged the same cost in a bucket.
type bucketRule struct {
	bucket    *bucket
	coverages []*coverage
}

// cost returns that of the rule's alternatives, if they have their own, and otherwise that of the policy.
func (r *bucketRule) cost() cost {
	if own := r.coverages[0].cost; own > 0 && !r.bucket.CountsRequests {
		return fixedCost(max(own, r.bucket.rules[0].MinCost))
	}
	return r.bucket.cost
}

func (s *stage) fallbackLimits(rules []*policy.Policy) *fallbackLimits {
	f := &fallbackLimits{stage: s, buckets: s.buckets(rules)}
	var bucketRules []*bucketRule
	for _, b := range f.buckets {
		var ofBucket []*bucketRule
		for _, r := range b.rules {
			for i, c := range s.coverages([]*policy.Policy{r}) {
				c.rest = allOf(c.rest, s.isFirstMapping(r.Spec, i))
				ofBucket = append(ofBucket, &bucketRule{b, []*coverage{c}})
			}
		}
		bucketRules = append(bucketRules, merged(ofBucket, func(s *bucketRule) any { return s.coverages[0].cost },
			func(into, s *bucketRule) { into.coverages = append(into.coverages, s.coverages...) })...)
	}
	sharesLayers := len(bucketRules) > maxOwnLayers
	if sharesLayers { // The strictest is tested first.
		for rank, b := range slices.SortedStableFunc(slices.Values(f.buckets), byRate) {
			b.name = fmt.Sprintf("%03d/%s", 1+rank, b.name)
		}
	}
	for _, next := range bucketRules {
		i := slices.IndexFunc(f.layers, func(layer []*bucketRule) bool {
			return sharesLayers && !slices.ContainsFunc(layer, next.overlaps)
		})
		if i < 0 {
			i, f.layers = len(f.layers), append(f.layers, nil)
		}
		f.layers[i] = append(f.layers[i], next)
	}
	return f
}

// isFirstMapping returns the condition that no earlier alternative with another cost takes the request. A path that
// may lead anywhere is charged for both, so that no spelling makes a request cheaper.
func (s *stage) isFirstMapping(spec *match.Spec, i int) (c condition) {
	for _, earlier := range spec.PricedAhead(i) {
		takes := coverageOf(earlier)
		if takes.rest = s.possiblyMeets(earlier); earlier.Path.IsSet() {
			takes.rest = allOf(takes.rest, not(allOf(isAmbiguous, mayGoUp)))
		}
		c = allOf(c, not(takes.withPath(pathIn)).commented("unless an earlier mapping has set the cost"))
	}
	return c
}

// overlaps tells whether two rules have the same name, or an ordinary request may belong to both.
func (r *bucketRule) overlaps(other *bucketRule) bool {
	return r.bucket == other.bucket || anyOverlap(r.coverages, other.coverages, 0)
}

// anyOverlap tells whether a coverage of each list overlap. To avoid testing all pairs, it divides long lists by their
// parts, from this one on.
func anyOverlap(as, bs []*coverage, part int) bool {
	const fewPairs, maxParts = 16, 16
	if len(as)*len(bs) <= fewPairs || part == maxParts {
		return len(as) > 0 && len(bs) > 0 && anyPair(as, bs, (*coverage).overlaps)
	}
	key := func(c *coverage) string { return c.part(part) }
	others := grouped(bs, key)
	for text, group := range grouped(as, key) {
		if text == "" && anyOverlap(group, bs, part+1) ||
			text != "" && (anyOverlap(group, others[text], part+1) || anyOverlap(group, others[""], part+1)) {
			return true
		}
	}
	return false
}

// part returns the host for 0, and otherwise that segment of the path. It is "" if c has no single text there.
func (c *coverage) part(i int) (text string) {
	if i == 0 && len(c.hosts) == 1 {
		text = c.hosts[0]
	} else if i > 0 && len(c.paths) == 1 && i <= strings.Count(c.paths[0].text, "/") {
		segments := strings.Split(c.paths[0].text, "/")
		if followsSpan := strings.Contains(strings.Join(segments[:i], "/"), match.SpanEnd); !followsSpan {
			text = segments[i]
		}
	}
	if strings.ContainsAny(text, "*{") {
		return ""
	}
	return text
}

func (c *coverage) overlaps(other *coverage) bool {
	hostsOverlap := func(a, b string) bool { return match.CoversHost(a, b) || match.CoversHost(b, a) }
	return anyPair(c.hosts, other.hosts, hostsOverlap) && anyPair(c.paths, other.paths, pathPattern.overlaps)
}

// anyPair tells whether an element of each list overlap. An empty list stands for everything.
func anyPair[T any](as, bs []T, overlap func(a, b T) bool) bool {
	return len(as) == 0 || len(bs) == 0 || slices.ContainsFunc(as, func(a T) bool {
		return slices.ContainsFunc(bs, func(b T) bool { return overlap(a, b) })
	})
}

func (p pathPattern) overlaps(other pathPattern) bool {
	if p.hasSpan() || other.hasSpan() {
		return p.parsed().MayOverlap(other.parsed())
	}
	short, long := strings.Split(p.text, "/"), strings.Split(other.text, "/")
	if len(short) > len(long) {
		return other.overlaps(p)
	}
	for i, segment := range short {
		if segment != long[i] && !strings.Contains(segment+long[i], "{") {
			return false
		}
	}
	return p.isPrefix || len(short) == len(long)
}

func (f *fallbackLimits) layerPrefix(i int) string {
	return fmt.Sprint(envoyconf.ShadowPrefix(f.name, envoyconf.Fallback), 1+i, "_")
}

// layerRules returns the shadow rules of a layer.
func (f *fallbackLimits) layerRules(i int, w *rbacWriter) string {
	var policies []string
	for _, s := range f.layers[i] {
		policies = append(policies, fmt.Sprintf("%s:\n  permissions: %s\n  principals:%s",
			quote(s.bucket.name), f.undecided(w), indent(w.principals(f.covers(s.coverages)))))
	}
	return shadowRules(f.layerPrefix(i), policies)
}

// limiter returns the filter with the buckets. It must follow those of the layers.
func (f *fallbackLimits) limiter() string {
	var entries, descriptors []string
	for i, layer := range f.layers {
		for _, r := range layer {
			actions, _ := f.bucketKey(r.bucket)
			actions = slices.Insert(actions, 0, fromShadowRules(policy.RouteKey, f.layerPrefix(i)))
			entries = append(entries, "actions:"+list(actions)+r.cost().hitsAddend)
		}
	}
	for _, b := range f.buckets {
		_, keys := f.bucketKey(b)
		descriptors = append(descriptors, fmt.Sprintf("entries: [{key: %s, value: %s}, %s]\ntoken_bucket: %s",
			policy.RouteKey, quote(b.name), strings.Join(keys, ", "), b.tokenBucket()))
	}
	return filter(f.suffix()+".fail_open", "Limits the requests that were given a bucket, in this Envoy.",
		"local_ratelimit.v3.LocalRateLimit", fmt.Sprintf(`stat_prefix: ratelimit_fallback
filter_enabled: {default_value: {numerator: 100}}
filter_enforced: {default_value: {numerator: 100}}
rate_limited_as_resource_exhausted: true
max_dynamic_descriptors: 10000
response_headers_to_add:%s
rate_limits:%s
descriptors:%s`, list(f.denialHeaders()), list(entries), list(descriptors)))
}

// bucketKey returns the actions that follow the name of the bucket, and the entries of the descriptor that they match.
// A request counts if it goes to a cluster, and not for the second time after an internal redirect.
func (f *fallbackLimits) bucketKey(b *bucket) (actions, entries []string) {
	id := b.rules[0].Endpoint.ID
	counts := fmt.Sprintf("has(xds.cluster_name) && size(%s) == 0 ? %s : ''", redirectsNote.inCEL(), celString(id))
	actions, entries = []string{expression("bucket", counts)}, []string{"{key: bucket, value: " + quote(id) + "}"}
	for _, k := range b.keys {
		ofKey, keys := f.fallbackKey(b.rules[0], k)
		actions, entries = append(actions, ofKey...), append(entries, keys)
	}
	return actions, entries
}
