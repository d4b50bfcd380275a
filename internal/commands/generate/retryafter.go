package generate

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// Envoy does not tell which of a request's buckets has denied it, or when that has room. So the wait is the time in
// which the likeliest of them regains the cost: the slowest of the small ones, or else the smallest. It is at most
// denial.LongWait, because a bucket counts only until the service is back.

// smallBucket is the most requests that a small bucket holds. A larger one, such as that of a monthly quota, is rarely
// emptied in an outage while a smaller one has room.
const smallBucket = 1000

// neverFits is the wait for a bucket that never has room.
const neverFits = time.Duration(math.MaxInt64)

// wait returns the time after which the requests of a rule find room in their bucket, in whole seconds.
func (r *bucketRule) wait() time.Duration {
	cost := r.cost().most
	if cost > r.bucket.Burst {
		return neverFits
	}
	const roundingError = 1e-9
	seconds := math.Ceil(float64(cost)/r.bucket.PerSecond - roundingError)
	return time.Duration(max(1, min(seconds, denial.LongWait.Seconds()))) * time.Second
}

// denialHeaders returns the headers that tell HTTP and gRPC clients when to retry. An empty value adds no header.
func (f *fallbackLimits) denialHeaders() []string {
	header := func(name, cel string) string {
		return fmt.Sprintf("header: {key: %s, value: %s}", name, quote("%CEL("+cel+")%"))
	}
	forGRPC := func(cel string) string { return f.isGRPC() + " ? (" + cel + ") : ''" }
	return []string{
		header("retry-after", f.byWait("", func(wait time.Duration) string { return strconv.Itoa(int(wait.Seconds())) })),
		header(denial.PushbackHeader, forGRPC(f.byWait(denial.NoRetry, denial.Pushback))),
		header(denial.DetailsHeader, forGRPC(f.byWait("", func(wait time.Duration) string {
			return denial.Details(denial.ResourceExhausted, "local_rate_limited", wait)
		}))),
	}
}

// byWait returns the CEL expression for the text of a request's wait.
func (f *fallbackLimits) byWait(ifNever string, text func(time.Duration) string) (cel string) {
	rules := slices.SortedStableFunc(slices.Values(slices.Concat(f.layers...)), likelierFirst)
	for len(rules) > 0 {
		wait, first := rules[len(rules)-1].wait(), len(rules)-1
		for first > 0 && rules[first-1].wait() == wait {
			first--
		}
		value := celString(ifNever)
		if wait != neverFits {
			value = celString(text(wait))
		}
		if cel != "" {
			value = fmt.Sprintf("%s ? %s : %s", f.isChargedTo(rules[first:]), value, cel)
		}
		cel, rules = value, rules[:first]
	}
	return cel
}

func likelierFirst(a, b *bucketRule) int {
	size := func(r *bucketRule) int64 { return max(smallBucket, r.bucket.Burst/r.cost().most) }
	return cmp.Or(cmp.Compare(size(a), size(b)), cmp.Compare(b.wait(), a.wait()))
}

// isChargedTo returns the CEL expression that tells whether a request meets one of some rules.
func (f *fallbackLimits) isChargedTo(rules []*bucketRule) string {
	var tests []string
	for i, layer := range f.layers {
		var names []string
		for _, r := range filtered(rules, func(r *bucketRule) bool { return slices.Contains(layer, r) }) {
			names = append(names, r.bucket.name)
		}
		name, hasName := metadataValue([]string{envoyconf.ShadowResults, f.layerPrefix(i) + envoyconf.ShadowPolicyKey})
		if names != nil {
			tests = append(tests, fmt.Sprintf("%s && %s in %s", hasName, name, celList(names)))
		}
	}
	return strings.Join(tests, " || ")
}
