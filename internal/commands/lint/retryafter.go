package lint

import (
	"slices"
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// secondRetryAfters notes what adds retry-after to a denial that has one from the service.
func (l *linter) secondRetryAfters(listener *listener, routes []*route) {
	if !slices.ContainsFunc(listener.filters, func(f *httpFilter) bool { return f.Is("ratelimit") }) {
		return // With RLQS, the service sends no headers.
	}
	// A whole manager would take long to convert, and its routes may come by RDS.
	sources := envoyconf.SecondRetryAfters(nodeOf(&hcmv3.HttpConnectionManager{
		LocalReplyConfig: listener.manager.GetLocalReplyConfig(),
	}))
	for _, f := range listener.filters {
		if envoyconf.FilterAppendsRetryAfter(f.Node) {
			sources = append(sources, "the filter "+f.GetName())
		}
	}
	if slices.ContainsFunc(routes, (*route).listsRetryAfter) {
		sources = append(sources, envoyconf.HeadersOfRoutes)
	}
	for _, source := range sources {
		l.note("retry-after", listener.name, source+" "+envoyconf.RetryAfterProblem)
	}
}

func (r *route) listsRetryAfter() bool {
	options := slices.Concat(r.table.GetResponseHeadersToAdd(), r.host.GetResponseHeadersToAdd(),
		r.source.GetResponseHeadersToAdd())
	for _, cluster := range r.action.GetWeightedClusters().GetClusters() {
		options = append(options, cluster.GetResponseHeadersToAdd()...)
	}
	for _, o := range options {
		if strings.EqualFold(o.GetHeader().GetKey(), "retry-after") {
			return true
		}
	}
	return false
}
