package lint

import (
	"slices"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

var checkingHealth = ofKinds([]string{"health_check"})

// probes notes the routes without authentication and the health checks that policies cover.
func (l *linter) probes(of *listener, routes []*route) {
	filters := of.manager.GetHttpFilters()
	matters := func(f *hcmv3.HttpFilter) bool {
		return authenticates(f) || mayAuthenticate(f) || checkingHealth.MatchString(typeOf(f))
	}
	if l.set == nil || !slices.ContainsFunc(filters, matters) {
		return
	}
	var place envoyconf.Stage
	isChecked := map[string]bool{}
	for _, r := range routes {
		for _, s := range r.stages() {
			if isChecked[s.filter] || l.set.Domain(s.domain) == nil {
				continue
			}
			isChecked[s.filter] = true
			if place.Filters == nil {
				place.Routes = nodeOf(r.table)
				for _, f := range filters {
					place.Filters = append(place.Filters, nodeOf(f))
				}
			}
			place.Position = slices.Index(filters, r.filters[s.position])
			place.Domain, place.IsEarly = l.set.Domain(s.domain), s.name == match.Early
			for _, n := range place.ProbeNotes() {
				l.results.Add(report.Result{
					Check: "probes", Status: report.Pass, Where: []string{n.Where + " of " + of.name},
					Reason: n.Reason, Remedy: n.Remedy,
				})
			}
		}
	}
}

// nodeOf returns a message in the form that package envoyconf reads.
func nodeOf(m proto.Message) *yaml.Node {
	text, _ := protojson.Marshal(m) // Types that are not linked in have become Structs.
	all, _ := envoyconf.Read(text)
	if len(all) == 0 {
		return nil
	}
	return all[0].Content[0]
}
