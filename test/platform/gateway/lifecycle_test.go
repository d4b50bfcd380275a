//go:build controlplane

package gateway_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// standIns are the programs of the guide. Envoy Gateway reads files here, so kubectl only writes one of those.
const standIns = `cd "$1"; program=$2 PROXIES=1
cp resources/gateway.yaml gateways.yaml; cp envoy-gateway.yaml config.yaml; touch filters.yaml
ratelimit() { "$program" "$@" --service 127.0.0.11:9081 --timeout 20s; }
kubectl() {
  case $1 in
  apply) cp "$4" next && mv next resources/patch.yaml ;;
  delete) rm resources/patch.yaml ;;
  port-forward) exec sleep infinity ;;
  esac
}
`

const trafficRoute = `apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: traffic, namespace: default}
spec:
  parentRefs: [{name: eg}]
  rules: [{backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]}]
`

// The commands of the guide install the limits, change them five times and remove them, while a Gateway has traffic.
func TestLifeCycle(t *testing.T) {
	if peer != "" || !isInside(t) {
		return
	}
	g := prepare(t)
	file, policies := g.dir+"/policies.yaml", "domain: shop\npolicies:\n- "+kit.TrafficPolicy+"\n"
	kit.Write(t, file, policies)
	kit.Write(t, g.dir+"/resources/traffic.yaml", trafficRoute)
	service := kit.Service(t, "127.0.0.11:9081", file, g.redis)
	g.startService(t)
	g.startController(t)
	g.startEnvoys(t, 1)
	await(t, "the route", func() error {
		if (request{path: "/traffic"}).send(t).status != http.StatusOK {
			return errors.New("it is not there")
		}
		return nil
	})
	admin := strings.TrimSpace(kit.Read(t, g.admins[0]))
	here := strings.NewReplacer("localhost:9090", service.Admin, "localhost:19000", admin)
	follow := func(e excerpt.Excerpt) {
		kit.Output(t, "timeout", "180", "bash", "-c", standIns+here.Replace(e.Text(t)), "bash", g.dir, serviceProgram(t))
	}

	traffic := kit.StartTraffic(t, "http://127.0.0.1:8888")
	traffic.Await(t, 500)
	follow(excerpt.GatewayClusters)
	follow(excerpt.GatewayGenerate)
	traffic.AwaitLimits(t)
	for i := range 5 {
		header := fmt.Sprint("x-key-", i)
		policies += fmt.Sprintf("- {endpoint_id: p%d, match: {path: /other}, per: {k%[1]d: {header: %s}}, always: deny}\n", i, header)
		kit.Write(t, file, policies)
		follow(excerpt.GatewayGenerate)
		kit.AwaitPage(t, admin, "/config_dump?resource=dynamic_listeners&mask=active_state", header)
		traffic.Await(t, 1800)
	}
	traffic.ExpectRemoval()
	follow(excerpt.GatewayUninstall)
	kit.AwaitPage(t, admin, "/stats", "cluster_manager.cluster_removed: 2")
	traffic.Await(t, 500)
	traffic.Stop(t)
}
