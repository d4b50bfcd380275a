package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
)

// maxExtraReads bounds the policies whose lists a look-up asks the replicas for, because the overview lacks them.
const maxExtraReads = 3

// recentDenials returns a phrase for each rule whose bucket is among the most denied, by the key of the rule. A dry run
// sees one moment, and a fast token bucket has room in many moments although it denies most requests.
func (h *handler) recentDenials(ctx context.Context, p *lookupPage, f findings) map[string]string {
	recent, lists, extraReads := map[string]string{}, map[top.Name]top.List{}, 0
	var unknown []string
	var covered []evaluator.Coverage
	for _, t := range f.trials {
		covered = append(covered, t.covered...)
	}
	covered = append(covered, f.unjudged...)
	for i := range covered {
		c := &covered[i]
		if len(c.Buckets()) == 0 {
			continue
		}
		name := top.Name{Domain: f.decider.domain, EndpointID: c.Policy.Endpoint.ID, Kind: top.Denied}
		hasDenied := slices.ContainsFunc(p.Denials, func(d summary.Denial) bool {
			return d.Domain == name.Domain && d.EndpointID == name.EndpointID
		})
		list, isListed := lists[name]
		if !isListed {
			list, isListed = listOf(p.Top, name)
		}
		if !isListed && hasDenied && p.Top != nil && extraReads < maxExtraReads {
			extraReads++
			list, isListed = listOf(h.Read(ctx, summary.Query{Domain: name.Domain, Policy: name.EndpointID}).Top, name)
		}
		if isListed {
			lists[name] = list
		}
		if recent[c.Key()] = denialsOf(c, list); recent[c.Key()] != "" {
			continue
		}
		if (hasDenied && !isListed || list.OthersAtMost > 0) && !slices.Contains(unknown, name.EndpointID) {
			unknown = append(unknown, name.EndpointID)
		}
	}
	if unknown != nil {
		why := "The replicas list only the most denied clients"
		if p.Top == nil {
			why = "Start the replicas with " + problems.ForBothModes("--top")
		}
		p.Unchecked = append(p.Unchecked, fmt.Sprintf("whether it is among the clients that %s denied recently. %s",
			strings.Join(unknown[:min(len(unknown), listRows)], ", "), why))
	}
	return recent
}

func listOf(r *top.Report, name top.Name) (top.List, bool) {
	for _, l := range cmp.Or(r, &top.Report{}).Lists {
		if l.Name == name {
			return l, true
		}
	}
	return top.List{}, false
}

// denialsOf says how often the list has the bucket of c. It returns "" if it has not for certain.
func denialsOf(c *evaluator.Coverage, list top.List) string {
	i := slices.IndexFunc(list.Buckets, func(b top.Bucket) bool { return b.Hash == top.Hash(c.Key()) && b.Count > 0 })
	if i < 0 {
		return ""
	}
	b := list.Buckets[i]
	text := number(b.Count) + " denied in the last 5 minutes"
	if b.Count < b.AtMost {
		return "at least " + text
	}
	return text
}
