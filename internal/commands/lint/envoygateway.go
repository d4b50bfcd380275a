package lint

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// gatewayCluster is the rate limit service that Envoy Gateway runs for BackendTrafficPolicies.
const gatewayCluster = "ratelimit_cluster"

// addPatchPolicy reads what ratelimit generate has put into an EnvoyPatchPolicy: the cluster, and filters that go to
// the front or to the end.
func (c *config) addPatchPolicy(resource map[string]any) error {
	var policy struct {
		Spec struct {
			JSONPatches []struct {
				Type, Name string
				Operation  struct {
					Path  string
					Value any
				}
			}
		}
	}
	text, err := json.Marshal(resource)
	err = errors.Join(err, json.Unmarshal(text, &policy))
	managers := map[string]*hcmv3.HttpConnectionManager{}
	for _, p := range policy.Spec.JSONPatches {
		value, _ := p.Operation.Value.(map[string]any)
		if name, _ := value["name"].(string); !strings.HasPrefix(name, envoyconf.Generated) {
			continue
		}
		if strings.HasSuffix(p.Type, ".Cluster") {
			err = errors.Join(err, c.addCluster(value))
			continue
		}
		m, f := managers[p.Name], &hcmv3.HttpFilter{}
		if m == nil {
			routes := &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: withOtherRoutes(&routev3.RouteConfiguration{})}
			m = &hcmv3.HttpConnectionManager{RouteSpecifier: routes}
			managers[p.Name] = m
			c.listeners = append(c.listeners, &listener{name: "listener " + p.Name, manager: m, partial: true})
		}
		err = errors.Join(err, envoyDialect.decode(value, f))
		if p.Operation.Path == "/http_filters/0" {
			m.HttpFilters = slices.Insert(m.HttpFilters, 0, f)
		} else {
			m.HttpFilters = append(m.HttpFilters, f)
		}
	}
	return err
}

// isOfGateway tells whether the limits of a filter come from Envoy Gateway, and not from the policy files.
func (l *linter) isOfGateway(q question) bool {
	return q.cluster() == gatewayCluster && l.set.Domain(q.domain) == nil
}

// unpatched finds a listener of Envoy Gateway that should have the generated filters: some proxy has their cluster, or
// the policies need them.
func (l *linter) unpatched(listener *listener) {
	isPatch := func(f *httpFilter) bool {
		q := question{config: f.rateLimit}
		return f.isGenerated || isRateLimit(f.HttpFilter) && q.cluster() != gatewayCluster
	}
	if slices.ContainsFunc(listener.filters, isPatch) {
		return
	}
	hosts := l.routes[listener.manager.GetRds().GetRouteConfigName()].GetVirtualHosts()
	servesBackends := slices.ContainsFunc(hosts, func(host *routev3.VirtualHost) bool {
		return host.GetMetadata().GetFilterMetadata()["envoy-gateway"] != nil &&
			slices.ContainsFunc(host.GetRoutes(), func(r *routev3.Route) bool { return r.GetRoute() != nil })
	})
	if servesBackends && l.expectsGenerated() {
		l.fail("patch", listener.name, "it lacks the generated filters, so no policy with match or per limits its requests")
	}
}

func (l *linter) expectsGenerated() bool {
	hasMatch := func(domain string) bool { return len(manifest.Matched(l.set.Domain(domain))) > 0 }
	return l.clusters[envoyconf.Generated] != nil || l.set != nil && slices.ContainsFunc(l.set.Domains(), hasMatch)
}

// aheadOfAIGateway finds a late stage in front of the filter that chooses the route by the model in the request's body.
func (l *linter) aheadOfAIGateway(r *route, s stage, where string) {
	const name = "envoy.filters.http.ext_proc/aigateway"
	isRouting := func(f *httpFilter) bool { return f.GetName() == name }
	if s.name == match.Late && slices.ContainsFunc(r.filters[s.position:], isRouting) {
		l.fail("generated/order", where, s.filter+" is in front of "+name+
			", so requests to models have no route yet, and are not counted")
	}
}
