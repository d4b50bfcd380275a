//go:build controlplane

package kubernetes_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// inNamespace returns the commands of a page, for the namespace of the site that runs them.
func inNamespace(t *testing.T, e excerpt.Excerpt) string {
	return strings.ReplaceAll(e.Text(t), "--namespace ratelimit", "--namespace $NS")
}

// inCheckout returns commands that enter a temporary directory with the deploy/ of a checkout.
func inCheckout(t *testing.T, checkout string) string {
	deploy, err := filepath.Abs(checkout + "/deploy")
	kit.Check(t, err)
	return fmt.Sprintf("cd %q; ln -sfn %q deploy\n", t.TempDir(), deploy)
}

// addIncident returns commands that deploy an incident file. It denies the tenant that has the file's name.
func addIncident(t *testing.T, name string) string {
	return inCheckout(t, ".") + "name=" + name + `
		policies=$(mktemp -d -p .)
		echo "{domain: mesh, overrides: [{when: {tenant: $name}, always: deny}]}" >$policies/$name.yaml
		` + inNamespace(t, excerpt.IncidentAdd)
}

func removeIncident(t *testing.T, name string) string {
	return "name=" + name + "\n" + inNamespace(t, excerpt.IncidentRemove)
}

// incidentFiles adds two files and removes one. It leaves zz-attack.
func (s *site) incidentFiles(t *testing.T) {
	s.run(t, addIncident(t, "zz-incident")+addIncident(t, "zz-attack"))
	for _, tenant := range []string{"zz-incident", "zz-attack"} {
		s.awaitStatus(t, named(tenant), http.StatusTooManyRequests)
	}
	s.run(t, removeIncident(t, "zz-incident"))
	s.awaitPods(t)
	for tenant, want := range map[string]int{
		"zz-incident": http.StatusOK, "zz-attack": http.StatusTooManyRequests, "blocked-before": http.StatusTooManyRequests,
	} {
		if got := s.get(tenant); got != want {
			t.Errorf("the tenant %s gets %d, want %d", tenant, got, want)
		}
	}
	s.run(t, `k rollout status deployment/ratelimit-console`)
	s.openConsole(t)("/lookup?descriptor=tenant%3Dzz-attack", "is denied", "zz-attack.yaml")
}

// editWithoutRedis makes a policy fail open. The old pods get calls for another minute, so they need the edit too.
func (s *site) editWithoutRedis(t *testing.T) {
	// Helm would undo a change of the StatefulSet, so the servers stay, and refuse writes for lack of replicas.
	// A Sentinel can make a server save its settings at any time, so the file must be restored too.
	requireReplicas := func(n string) {
		s.run(t, `for pod in 0 1 2; do
			k exec ratelimit-redis-$pod -c redis -- sh -c '`+redisCLI+` config set min-replicas-to-write `+n+`'
			k exec ratelimit-redis-$pod -c redis -- sh -c '`+redisCLI+` config rewrite' | grep -x OK
		done`)
	}
	requireReplicas("3")
	s.awaitStatus(t, newTenant, http.StatusServiceUnavailable)
	s.run(t, inCheckout(t, ".")+`k get configmap/ratelimit --output 'jsonpath={.data.policies\.yaml}' |
			sed '/endpoint_id: closed/s/fail_closed/fail_open/' >policies.yaml
		`+excerpt.EditWithoutRedis.Text(t))
	defer s.visit(t, "after the edit", newTenant)(10 * time.Second)
	s.awaitPods(t)
	requireReplicas("1")
}

// Helm remembers other values after each of these histories. Only the API server is needed, so no pod is made.
func TestGoBack_KeepsTheValuesInTheLastTwoCharts(t *testing.T) {
	const (
		install = "helm install ratelimit deploy/helm/ratelimit --namespace $NS --set policies=mine,image=first\n"
		upgrade = "helm upgrade ratelimit deploy/helm/ratelimit --namespace $NS --reuse-values"
		kept    = `k get statefulset/ratelimit-redis configmap/ratelimit secret/ratelimit-redis --output json |
			jq '.items[] | .data // .spec.template.spec.containers[0].image'`
	)
	root := &site{}
	commits := strings.Fields(root.run(t, "tail -n 2 test/upgrade/released.txt"))
	checkouts := t.TempDir()
	for _, commit := range commits {
		root.run(t, "git archive --prefix "+commit+"/ "+commit+" deploy | tar -x -C "+checkouts)
	}
	inCurrent, inLast := inCheckout(t, "."), inCheckout(t, checkouts+"/"+commits[1])
	for _, commit := range commits {
		inOld, goBack := inCheckout(t, checkouts+"/"+commit), inNamespace(t, excerpt.HelmGoBack)
		for name, history := range map[string]string{
			"upgraded":         inOld + install + inCurrent + upgrade,
			"no-snapshots":     inOld + install + inCurrent + upgrade + " --set redis.snapshots=false",
			"endless-wait":     inOld + install + inCurrent + upgrade + " --set redis.waitForVolume=forever",
			"incident-removed": inLast + install + addIncident(t, "zz-bot") + removeIncident(t, "zz-bot"),
			"incident-left":    install + upgrade + " --set minReadySeconds=10\n" + addIncident(t, "zz-bot"),
		} {
			s := &site{namespace: commit[:8] + "-" + name}
			t.Run(s.namespace, func(t *testing.T) {
				s.run(t, "kubectl create namespace $NS; k create quota no-pods --hard pods=0,persistentvolumeclaims=0\n"+history)
				before := s.run(t, kept)
				s.run(t, inOld+"IMAGE=older\n"+goBack)
				if diff := cmp.Diff(before, s.run(t, kept)); diff != "" {
					t.Errorf("the image of Redis, the policies and the passwords (-before +after):\n%s", diff)
				}
				// A value that is left behind would fail the next edit, or return with the next upgrade.
				s.run(t, inOld+upgrade+"\n"+inCurrent+upgrade)
				got := s.run(t, `k get deployment/ratelimit --output 'jsonpath={.spec.minReadySeconds} {..image} {..args}'`)
				wantFiles := name == "incident-left"
				if !strings.HasPrefix(got, "10 older ") || strings.Contains(got, "incident-files") != wantFiles {
					t.Errorf("want minReadySeconds of 10, the older image, and incident files: %v, got %s", wantFiles, got)
				}
				s.run(t, "kubectl delete namespace $NS --wait=false")
			})
		}
	}
}
