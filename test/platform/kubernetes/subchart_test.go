//go:build controlplane

package kubernetes_test

import (
	"os"
	"strings"
	"testing"
)

// The chart is a dependency of an application's chart, in a cluster with another domain, and with an assigned user.
func TestSubchart(t *testing.T) {
	if os.Getenv("CLUSTER_DOMAIN") == "cluster.local" {
		t.Fatal("this needs a cluster with another domain: run `make subchart`")
	}
	s := &site{namespace: "shop"}
	s.scene(t, "Install", nil, func(t *testing.T) {
		s.run(t, `dir=`+t.TempDir()+`
			cp -r test/platform/kubernetes/testdata/shop $dir
			helm package deploy/helm/ratelimit --destination $dir/shop/charts
			{ echo limits:; sed 's/^/  /' test/platform/kubernetes/testdata/values.yaml; } |
				helm install shop $dir/shop --namespace $NS --create-namespace --values - \
					--set limits.image=$IMAGE,limits.clusterDomain=$CLUSTER_DOMAIN`)
		s.startEnvoy(t)
		if got := s.run(t, `k exec ratelimit-redis-0 -c redis -- stat -c %u /state/redis.conf`); got != "1000680000" {
			t.Errorf("Redis runs as the user %s", got)
		}
	})
	s.scene(t, "ParentKeepsItsPods", nil, func(t *testing.T) {
		s.await(t, `k exec stranger -- nc -w 3 shop 8000 -e true`) // No NetworkPolicy of the subchart is in the way.
		pods := s.run(t, `k get endpointslices --selector kubernetes.io/service-name=shop \
			-o 'jsonpath={.items[*].endpoints[*].targetRef.name}'`)
		if len(strings.Fields(pods)) != 1 {
			t.Errorf("the parent's Service has the pods %s, want only its own", pods)
		}
	})
	s.scene(t, "ConsoleFindsTheCountInRedis", nil, func(t *testing.T) {
		s.run(t, `k rollout status deployment/ratelimit-console`)
		s.consolePages(t)
	})
	s.scene(t, "DeleteMaster", both(failover), s.keepingCounts(`k delete pod `+master))
}
