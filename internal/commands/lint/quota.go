package lint

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	xdsv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	quotav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rate_limit_quota/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// bucketMetadata is where the quota filter tells later filters the bucket of a request.
const bucketMetadata = "envoy.extensions.http_filters.rate_limit_quota.bucket"

// quotaFilter checks a rate_limit_quota filter on a route. The faults are those of Envoy 1.38 to 1.40.
type quotaFilter struct {
	*linter
	route  *route
	where  string
	domain string
	before []*httpFilter
	// failsClosed: a filter behind refuses requests that have no bucket.
	failsClosed bool
}

func isQuota(f *hcmv3.HttpFilter) bool {
	return f.GetTypedConfig().MessageIs(&quotav3.RateLimitQuotaFilterConfig{})
}

func (l *linter) quotas(r *route) {
	for i, f := range r.filters {
		config := unpack(f.GetTypedConfig(), &quotav3.RateLimitQuotaFilterConfig{})
		if config == nil {
			continue
		}
		q := quotaFilter{
			linter: l, route: r, where: "filter " + f.GetName() + " of " + r.listener.name, domain: config.GetDomain(),
			before: r.filters[:i], failsClosed: r.refusesWithout(bucketMetadata, r.filters[i+1:]),
		}
		if isPartial(config.GetFilterEnabled()) || isPartial(config.GetFilterEnforced()) {
			l.fail("quota-trial", q.where, "Envoy ignores filter_enabled and filter_enforced, and denies requests as usual")
		}
		if config.GetBucketMatchers().GetOnNoMatch() == nil && !q.failsClosed {
			l.warn("quota-dropped", q.where, "a request that fits no matcher passes without a limit")
		}
		l.cluster(r, config.GetRlqsServer())
		q.matcher(config.GetBucketMatchers(), "")
	}
}

func isPartial(p *corev3.RuntimeFractionalPercent) bool {
	whole := map[typev3.FractionalPercent_DenominatorType]uint32{
		typev3.FractionalPercent_HUNDRED: 100, typev3.FractionalPercent_TEN_THOUSAND: 10_000,
		typev3.FractionalPercent_MILLION: 1_000_000,
	}
	return p != nil && p.GetDefaultValue().GetNumerator() < whole[p.GetDefaultValue().GetDenominator()]
}

// matcher checks all buckets of a matcher. Conditions is the text of the predicates on the way to it.
func (q quotaFilter) matcher(m *xdsv3.Matcher, conditions string) {
	for _, field := range m.GetMatcherList().GetMatchers() {
		q.onMatch(field.GetOnMatch(), conditions+field.GetPredicate().String())
	}
	tree := m.GetMatcherTree()
	for _, branches := range []*xdsv3.Matcher_MatcherTree_MatchMap{tree.GetExactMatchMap(), tree.GetPrefixMatchMap()} {
		for _, value := range slices.Sorted(maps.Keys(branches.GetMap())) {
			q.onMatch(branches.GetMap()[value], conditions+tree.GetInput().String())
		}
	}
	q.onMatch(m.GetOnNoMatch(), conditions)
}

func (q quotaFilter) onMatch(m *xdsv3.Matcher_OnMatch, conditions string) {
	if m.GetKeepMatching() {
		q.fail("quota-trial", q.where, "keep_matching is meant as a preview, but Envoy denies requests by that bucket")
	}
	if m.GetMatcher() != nil {
		q.matcher(m.GetMatcher(), conditions)
	}
	if b := unpack(m.GetAction().GetTypedConfig(), &quotav3.RateLimitQuotaBucketSettings{}); b != nil {
		q.fallbacks(b)
		q.id(b, strings.ToLower(conditions))
	}
}

// fallbacks checks what holds while a bucket has no assignment.
func (q quotaFilter) fallbacks(b *quotav3.RateLimitQuotaBucketSettings) {
	first, expired := b.GetNoAssignmentBehavior().GetFallbackRateLimit(), b.GetExpiredAssignmentBehavior()
	if first.GetTokenBucket() != nil {
		q.fail("quota-crash", q.where, "Envoy crashes at the second request of a bucket that has no assignment")
	}
	switch later := expired.GetFallbackRateLimit(); {
	case first.GetRequestsPerTimeUnit() != nil || later.GetRequestsPerTimeUnit() != nil:
		q.fail("quota-fallback", q.where, "Envoy ignores requests_per_time_unit, so that fallback limits nothing")
	case later.GetTokenBucket() != nil && later.GetTokenBucket().GetFillInterval().AsDuration() < time.Second:
		q.fail("quota-fallback", q.where, "a token bucket with a fill_interval below 1s limits nothing")
	case expired.GetReuseLastAssignment() != nil:
		q.fail("quota-fallback", q.where, "Envoy ignores reuse_last_assignment: an assignment ends all the same")
	case later != nil && expired.GetExpiredAssignmentBehaviorTimeout().AsDuration() < time.Second:
		q.fail("quota-fallback", q.where, "expired_assignment_behavior does nothing without its timeout")
	case later.GetTokenBucket() == nil && !denies(later) && !denies(first) && !q.route.metered():
		q.warn("quota-fallback", q.where, "if the service is down until an assignment ends, nothing limits the bucket")
	}
}

func denies(s *typev3.RateLimitStrategy) bool {
	return s.GetBlanketRule() == typev3.RateLimitStrategy_DENY_ALL
}

// id checks how the id of a bucket is made, and which policies govern it.
func (q quotaFilter) id(b *quotav3.RateLimitQuotaBucketSettings, conditions string) {
	values := b.GetBucketIdBuilder().GetBucketIdBuilder()
	if len(values) == 0 {
		q.fail("quota-id", q.where, "a bucket without a bucket_id_builder can never get an assignment")
		return
	}
	var entries []entry
	for _, key := range slices.Sorted(maps.Keys(values)) {
		e := entry{key: key, value: values[key].GetStringValue()}
		if input := values[key].GetCustomValue(); input != nil {
			e.value = unknown
			q.input(e, input.GetTypedConfig(), conditions)
		}
		entries = append(entries, e)
	}
	if q.set != nil {
		q.policies(entries)
	}
}

var withoutValue = regexp.MustCompile(`DynamicMetadataInput|HttpAttributesCelMatchInput`)

// input checks where the value of an entry comes from.
func (q quotaFilter) input(e entry, input *anypb.Any, conditions string) {
	var d descriptor
	var header matcherv3.HttpRequestHeaderMatchInput
	var parameter matcherv3.HttpRequestQueryParamMatchInput
	switch kind := input.GetTypeUrl() + string(input.GetValue()); { // see typeOf
	case input.UnmarshalTo(&header) == nil:
		q.route.fromHeader(&d, &e, header.GetHeaderName(), false, q.before)
	case input.UnmarshalTo(&parameter) == nil:
		e.chosen = "the query parameter " + parameter.GetQueryParam()
		d.lacks = []string{e.chosen}
	case withoutValue.MatchString(kind):
		q.fail("quota-id", q.where, withoutValue.FindString(kind)+" gives no value for "+e.key+", so nothing is limited")
	case strings.Contains(kind, "SourceIPInput") && q.route.listener.isEdge():
		e.chosen = "its address"
	}
	name := strings.ToLower(header.GetHeaderName() + parameter.GetQueryParam())
	if len(d.lacks) > 0 && !q.failsClosed && !strings.Contains(conditions, `"`+name+`"`) {
		q.fail("quota-dropped", q.where, "a request without "+d.lacks[0]+" passes without a limit")
	}
	if e.chosen != "" {
		q.warn("quota-buckets", q.where, "a client gets a new bucket by changing "+e.chosen+
			": its first request passes, and tens of thousands of buckets stop Envoy's main thread for seconds")
	}
}

// policies checks those that govern a bucket whose entries are in the order of their keys.
func (q quotaFilter) policies(entries []entry) {
	found := false
	if domain := q.set.Domain(q.domain); domain != nil {
		for _, p := range domain.Policies() {
			if !fits(p.Pattern.Sorted(), entries) {
				continue
			}
			q.sent[p], found = true, true
			if field := p.NeedsQuestions(); field != "" {
				q.fail("quota-policy", q.where, fmt.Sprintf("policy %s has %s, which RLQS does not support: its requests "+
					"are denied", p.Endpoint.ID, field))
			}
		}
	}
	if !found {
		q.noPolicy(q.where, q.domain, entries)
	}
}
