//go:build controlplane

package istio_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// standIns are the programs of the guide. Istiod reads files, so kubectl only writes the one in $1.
const standIns = `applied=$1 PROXIES=1
ratelimit() { "$` + serviceVariable + `" "$@" --timeout 3s; }
kubectl() {
  case $1 in
  apply) cat >$applied.new && mv $applied.new $applied ;;
  delete) cat >/dev/null && rm $applied ;;
  port-forward) exec sleep infinity ;;
  esac
}
`

// The commands of the guide install the limits, change them five times and remove them, while a gateway has traffic.
func lifeCycle(t *testing.T) {
	m := start(t, setup{policies: "domain: mesh\npolicies:\n  - " + kit.TrafficPolicy + "\n", applied: "\n", mode: "PERMISSIVE"})
	here := strings.NewReplacer("deploy/istio/policies.yaml", m.policyFile,
		"localhost:9090", replicas[0].ip+":9090", "localhost:15000", gateway.ip+":15000")
	applied := strings.Replace(m.resourceFile, "file.yaml", "applied.yaml", 1)
	follow := func(e excerpt.Excerpt) {
		kit.Output(t, "timeout", "120", "bash", "-c", standIns+here.Replace(e.Text(t)), "bash", applied)
	}
	traffic := kit.StartTraffic(t, "http://"+gateway.ip+":8080")
	traffic.Await(t, 500)
	follow(excerpt.IstioClusters)
	follow(excerpt.IstioFilters)
	traffic.AwaitLimits(t)
	for i := range 5 {
		header := fmt.Sprint("x-key-", i)
		m.addPolicy(t, header, "match: {path: /other}, per: {"+header+": {header: "+header+"}}, "+fourPerHour)
		follow(excerpt.IstioFilters)
		kit.AwaitPage(t, gateway.ip+":15000", "/config_dump?resource=dynamic_listeners&mask=active_state", header)
		traffic.Await(t, 1800)
	}
	traffic.ExpectRemoval()
	follow(excerpt.IstioUninstall)
	if _, err := os.Stat(applied); err == nil {
		t.Error("the guide has not deleted the resources")
	}
	kit.AwaitPage(t, gateway.ip+":15000", "/stats", "cluster_manager.cluster_removed: 2")
	traffic.Await(t, 500)
	traffic.Stop(t)
}
