//go:build controlplane

package kubernetes_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

const (
	values       = " --values test/platform/kubernetes/testdata/values.yaml"
	operatorCRDs = "test/platform/kubernetes/testdata/operator-crds.yaml"
)

// How long requests that fail closed may be refused. A handover takes a second, and a failover more than four. One that
// finds no leader, as happens on a busy machine, is tried again after a minute.
const (
	handover = 3500 * time.Millisecond
	failover = 75 * time.Second
)

// both are a client that fails open and must notice nothing, and one that fails closed.
func both(unavailable time.Duration) []visitor {
	return []visitor{{"fail_open", named(""), 0}, {"fail_closed", newTenant, unavailable}}
}

// Most of the time is spent waiting for pods, so what has a namespace of its own runs side by side.
func TestKubernetes(t *testing.T) {
	upgraded := &site{namespace: "upgraded"}
	if t.Run("SideBySide", func(t *testing.T) {
		for name, scenes := range map[string]func(*testing.T){
			"Chart": chart, "Upgrade": upgraded.upgrade, "EnvoyGateway": envoyGateway, "CRDs": istioAndContour,
		} {
			t.Run(name, func(t *testing.T) { t.Parallel(); scenes(t) })
		}
	}) {
		upgraded.drain(t)
		upgraded.run(t, "kubectl delete namespace $NS --wait=false")
	}
}

func chart(t *testing.T) {
	s := &site{namespace: "ratelimit"}
	install := strings.TrimSpace(excerpt.HelmInstall.Text(t)) + values + leaveAmbient
	s.scene(t, "Install", nil, func(t *testing.T) {
		s.run(t, "kubectl create -f "+operatorCRDs+"\nkubectl wait --for condition=Established -f "+operatorCRDs)
		s.run(t, install+" --set console.enabled=true,monitoring.enabled=true") // until the next upgrade
		s.await(t, `k get serviceaccount default`)
		s.run(t, `k run prometheus --image test.invalid/pause:1 --labels app.kubernetes.io/name=prometheus \
			--overrides '{"spec": {"terminationGracePeriodSeconds": 1}}'`)
		s.startEnvoy(t)
	})
	s.scene(t, "NetworkPolicies", both(0), s.networkPolicies)
	s.scene(t, "Console", both(0), s.console)
	s.scene(t, "IncidentFiles", both(0), s.incidentFiles)
	s.scene(t, "ChangePolicy", both(0), func(t *testing.T) {
		s.run(t, `sed s/blocked-before/blocked-now/ test/platform/kubernetes/testdata/values.yaml |
			helm upgrade ratelimit deploy/helm/ratelimit --namespace $NS --set image=$IMAGE --values -`+leaveAmbient)
		start := time.Now()
		s.awaitStatus(t, named("blocked-now"), http.StatusTooManyRequests)
		t.Logf("in force after %v", time.Since(start).Round(time.Second))
		s.awaitPods(t)
		if got := s.get("zz-attack"); got != http.StatusOK {
			t.Errorf("status %d: a deployment without --reuse-values has kept an incident file", got)
		}
		if got := s.run(t, outsideAmbient); got != "5" {
			t.Errorf("%s pods stay out of ambient mode, want 5", got)
		}
	})
	s.scene(t, "DeleteMaster", both(handover), s.keepingCounts(`k delete pod `+master))
	s.scene(t, "DeleteAllOfRedis", both(failover), s.keepingCounts(`k delete pods --selector app=ratelimit-redis`))
	s.scene(t, "EditWithoutRedis", nil, s.editWithoutRedis)
	// The released chart can have other Redis pods.
	s.scene(t, "GoBack", both(3*handover), s.keepingCounts(addIncident(t, "zz-attack")+
		inCheckout(t, ".cache/kubernetes/released")+"IMAGE=test.invalid/ratelimit:released\n"+excerpt.HelmGoBack.Text(t)))
	// Helm's own --wait can return or fail while a workload is still being deleted.
	const uninstall = "helm uninstall ratelimit --namespace $NS\n" +
		"while [[ $(k get pods --output name) == *ratelimit* ]]; do sleep 1; done\n"
	s.scene(t, "InstallAgain", nil, s.keepingCounts(uninstall+install))
	s.scene(t, "InstallWithoutTheSecret", nil, func(t *testing.T) {
		s.run(t, uninstall+"k delete secret ratelimit-redis")
		out, err := s.try(t.Context(), install)
		_, remedy, found := strings.Cut(out, "delete them: ")
		if err == nil || !found {
			t.Fatalf("want an error that says what to delete, got %v: %s", err, out)
		}
		s.run(t, remedy+"\n"+install+" --dry-run=server")
	})
	s.scene(t, "WithoutHelm", nil, func(t *testing.T) {
		s.run(t, "kubectl delete namespace $NS\n"+excerpt.InstallWithoutHelm.Text(t))
		s.startEnvoy(t)
		s.awaitRefusal(t)
		s.run(t, "kubectl delete namespace $NS --wait=false")
	})
}

func (s *site) upgrade(t *testing.T) {
	s.scene(t, "InstallReleased", nil, func(t *testing.T) {
		// The volumes of an older installation lack a permission.
		s.run(t, `sed -i 's/ +pttl//' .cache/kubernetes/released/deploy/redis/users.acl`)
		s.run(t, `helm install ratelimit .cache/kubernetes/released/deploy/helm/ratelimit --namespace $NS --create-namespace \
			--set image=test.invalid/ratelimit:released,redis.image=docker.io/library/redis:8.6-alpine`+values)
		s.startEnvoy(t)
		s.run(t, `k create quota memory --hard limits.memory=8Gi`) // The released chart fits it, and so must each upgrade.
	})
	for _, step := range []struct{ name, script string }{
		{"Upgrade", inNamespace(t, excerpt.HelmUpgrade)},
		{"Rollback", `helm rollback ratelimit 1 --namespace $NS`},
		{"UpgradeAgain", inNamespace(t, excerpt.HelmUpgrade)},
	} {
		s.scene(t, step.name, both(3*handover), func(t *testing.T) {
			s.keepingCounts(step.script)(t)
			s.wantSnapshots(t)
		})
	}
	s.scene(t, "AfterUpgrade", nil, func(t *testing.T) {
		for _, pod := range []string{"0", "1", "2"} {
			if got := s.run(t, "k exec ratelimit-redis-"+pod+" -c redis -- sh -c '"+redisCLI+" acl dryrun ratelimit pttl rl:a'"); got != "OK" {
				t.Errorf("Redis %s: %s", pod, got)
			}
		}
		s.run(t, `k logs ratelimit-redis-0 -c sentinel | grep 'this image has no getent'`)
		if got := s.run(t, outsideAmbient); got != "0" {
			t.Errorf("the upgrade has taken %s pods out of ambient mode", got)
		}
	})
	// The master hands over to pod 0, and that to a new pod.
	s.scene(t, "NewRedisVersion", both(2*handover), func(t *testing.T) {
		s.keepingCounts(inNamespace(t, excerpt.NewRedisVersion))(t)
		if got := s.run(t, `k exec ratelimit-redis-0 -c redis -- cat /state/redis.conf | grep replica-priority`); got != "replica-priority 100" {
			t.Errorf("pod 0 has saved %s", got)
		}
	})
	s.scene(t, "RollService", both(0), s.keepingCounts(`k rollout restart deployment/ratelimit`))
	// The next master can be the next pod that is replaced.
	s.scene(t, "RollRedis", both(3*handover), s.keepingCounts(`k rollout restart statefulset/ratelimit-redis`))
	s.scene(t, "KillMaster", both(failover), s.keepingCounts(awaitSnapshot+`redis $pod shutdown nosave now || true
		k wait pod/$pod --timeout 2m --for 'jsonpath={.status.containerStatuses[0].restartCount}=1'`))
}

func (s *site) drain(t *testing.T) {
	s.scene(t, "DrainEveryNode", both(3*handover), s.keepingCounts(`for node in node-{1,2,3}; do
			kubectl drain $node --delete-emptydir-data --pod-selector 'app in (ratelimit, ratelimit-redis)'
			kubectl uncordon $node
		done`))
}

const (
	leaveAmbient   = ` --set 'podLabels.istio\.io/dataplane-mode=none'`
	outsideAmbient = `k get pods --selector istio.io/dataplane-mode=none --output name | wc -l`

	redisCLI = `REDISCLI_AUTH=$(cat /passwords/all/OPERATOR_PASSWORD) redis-cli --user operator`
	// master is the name of the pod that has the master.
	master = `$(k exec ratelimit-redis-0 -c sentinel -- sh -c '` + redisCLI +
		` -p 26379 sentinel get-master-addr-by-name mymaster' | grep -o '^ratelimit-redis-.')`
)

// startEnvoy starts the Envoy of deploy/envoy, with a timeout for a busy machine, and waits until Redis decides.
func (s *site) startEnvoy(t *testing.T) {
	t.Helper()
	s.await(t, `k get serviceaccount default`)
	s.run(t, `sed -E "s/ratelimit.svc.cluster.local/$NS.svc.$CLUSTER_DOMAIN/; s/address: backend/address: $CONTROL_PLANE/
			s/timeout: (0.25|0.5|2)s/timeout: 5s/" deploy/envoy/envoy.yaml |
			k create configmap envoy --from-file envoy.yaml=/dev/stdin
		k create -f test/platform/kubernetes/testdata/envoy.yaml
		k wait pod/envoy pod/stranger --for condition=Ready --timeout 3m`)
	s.envoy = s.run(t, `k get pod envoy -o 'jsonpath={.status.podIP}'`)
	s.awaitPods(t)
}

// awaitPods waits until all pods are of the newest version and ready, the old ones are gone, and Redis decides.
func (s *site) awaitPods(t *testing.T) {
	t.Helper()
	// A ReplicaSet whose pod has met the quota tries again only after minutes, unless it is edited.
	s.run(t, `until k rollout status deployment/ratelimit --timeout 10s; do
			k annotate replicasets --selector app=ratelimit --overwrite retry=$SECONDS
		done
		k rollout status statefulset/ratelimit-redis`)
	s.await(t, `[ "$(k get pods --selector 'app in (ratelimit, ratelimit-redis)' --no-headers | awk '{print $2 $3}' | sort | xargs)" = \
		"1/1Running 1/1Running 2/2Running 2/2Running 2/2Running" ]`)
	s.awaitStatus(t, newTenant, http.StatusOK)
}

// keepsCounts plays a script, and tells whether a tenant that has used up its limit before is refused afterwards.
func (s *site) keepsCounts(t *testing.T, script string) bool {
	tenant := "once-" + newTenant()
	s.awaitStatus(t, named(tenant), http.StatusTooManyRequests)
	s.run(t, script)
	s.awaitPods(t)
	status := s.get(tenant)
	for status == http.StatusServiceUnavailable {
		s.awaitStatus(t, newTenant, http.StatusOK)
		status = s.get(tenant)
	}
	return status == http.StatusTooManyRequests
}

func (s *site) keepingCounts(script string) func(*testing.T) {
	return func(t *testing.T) {
		if !s.keepsCounts(t, script) {
			t.Error("the counts are lost")
		}
	}
}

// awaitRefusal sends requests of one tenant as fast as they are answered, until one is over the limit.
func (s *site) awaitRefusal(t *testing.T) {
	t.Helper()
	for tenant, start := newTenant(), time.Now(); s.get(tenant) != http.StatusTooManyRequests; {
		if time.Since(start) > 2*time.Minute {
			t.Fatal("no request is refused")
		}
	}
}

func (s *site) networkPolicies(t *testing.T) {
	for connection, want := range map[string]bool{
		"envoy ratelimit 8081": true, "envoy ratelimit 9090": false, "envoy ratelimit-redis 6379": false,
		"stranger $CONTROL_PLANE 8080": true, "stranger ratelimit 8081": false, "stranger ratelimit-redis 26379": false,
	} {
		pod, target, _ := strings.Cut(connection, " ")
		if out, err := s.try(t.Context(), "k exec "+pod+" -- nc -w 3 "+target+" -e true"); (err == nil) != want {
			t.Errorf("from %s: connected is %t, want %t: %s", connection, err == nil, want, out)
		}
	}
	for _, pod := range []string{"0", "1", "2"} { // No Sentinel keeps a core busy because a connection was rejected.
		s.await(t, `k exec ratelimit-redis-`+pod+` -c sentinel -- sh -c 'cat /proc/1/stat; sleep 1; cat /proc/1/stat' |
			awk '{used = $14 + $15 - used} END {exit used > 5}'`)
	}
}
