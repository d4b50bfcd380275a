//go:build controlplane

package kubernetes_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

func envoyGateway(t *testing.T) {
	s, chart := &site{namespace: "envoy-gateway-system"}, t.TempDir()
	others := []visitor{{"other tenants", newTenant, 0}}
	s.scene(t, "Install", nil, func(t *testing.T) {
		s.run(t, `chart=`+chart+`
			cp -r .cache/kubernetes/gateway/charts/gateway-helm/. $chart
			sed 's|${GatewayImage}|test.invalid/envoy:1|; s|${GatewayImagePullPolicy}|Never|' $chart/values.tmpl.yaml >$chart/values.yaml
			install() { helm install eg $chart --namespace $NS --create-namespace --wait; }
			install || install # A busy API server times out on the large CRDs, which come before all else.
			sed s/CONTROL_PLANE/$CONTROL_PLANE/ test/platform/kubernetes/testdata/gateway.yaml | kubectl create -f -
			k wait deployment/envoy --for create --timeout 3m
			k rollout status deployment/envoy`)
		s.envoy = s.run(t, `k get pods --selector app.kubernetes.io/name=envoy -o 'jsonpath={.items[0].status.podIP}'`)
		s.awaitStatus(t, newTenant, http.StatusOK)
	})
	s.generatedPatches(t, chart, others)
	s.scene(t, "DropIn", others, func(t *testing.T) {
		s.run(t, strings.Replace(excerpt.GatewayDropIn.Text(t),
			excerpt.GatewayChart, chart+" --set config.envoyGateway.rateLimit.timeout=5s", 1))
		s.run(t, "URL=http://"+s.envoy+":10000\n"+excerpt.GatewayDropInLimit.Text(t))
		s.awaitRefusal(t)
		s.awaitStatus(t, named(""), http.StatusForbidden)
	})
	s.scene(t, "ChangeLimit", others, func(t *testing.T) {
		s.run(t, `sed 's/requests: 10, unit: Second/requests: 1, unit: Year/' deploy/envoy-gateway/limit.yaml | kubectl apply -f -`)
		s.awaitLimit(t, 1)
	})
	s.scene(t, "RedisAway", others, func(t *testing.T) {
		s.run(t, `kubectl delete deployment/redis --namespace redis --cascade=foreground`)
		s.awaitLimit(t, 1)
	})
}

// generatedPatches follows the guide from its Install to its Uninstall. Another test has the namespace of the service.
func (s *site) generatedPatches(t *testing.T, chart string, others []visitor) {
	dir := t.TempDir()
	// With before_auth, a request makes two calls. So keep --timeout well below half of client.Timeout.
	ours := strings.NewReplacer(excerpt.GatewayChart, chart, "-n ratelimit", "-n limits",
		"generate envoy-gateway", "generate envoy-gateway --service ratelimit.limits.svc.cluster.local:8081 --timeout 3s")
	commands := func(e excerpt.Excerpt) string {
		return `cd ` + dir + `; URL=http://` + s.envoy + `:10000/address PROXIES=1
			POD=$(k get pods --selector app.kubernetes.io/name=envoy -o name)
			` + ours.Replace(e.Text(t))
	}
	awaitPath := func(t *testing.T, path, status string) {
		t.Helper()
		s.await(t, `[ "$(curl -s -o /dev/null -w '%{http_code}' http://`+s.envoy+`:10000`+path+`)" = `+status+` ]`)
	}
	s.scene(t, "Generate", others, func(t *testing.T) {
		s.run(t, `cp test/platform/kubernetes/testdata/gateway-policies.yaml `+dir+`/policies.yaml; ln -s "$PWD/deploy" `+dir+`
			helm install ratelimit deploy/helm/ratelimit -n limits --create-namespace --wait --set image=$IMAGE \
				--set redis.url=redis://redis.redis.svc.cluster.local:6379 --set 'flags={--budget=900ms}' \
				--set-file policies=`+dir+`/policies.yaml`)
		// Helm ignores --version for a chart in a directory.
		s.run(t, commands(excerpt.GatewayEnablePatches)+`grep -x "version: $installed" `+chart+"/Chart.yaml")
		s.run(t, commands(excerpt.GatewayObjects)+commands(excerpt.GatewayClusters)+commands(excerpt.GatewayGenerate))
		s.awaitLimit(t, 1)
		s.run(t, commands(excerpt.GatewayLint))
		if got := s.run(t, commands(excerpt.GatewayRequests)); !strings.HasPrefix(got, "200\n") || !strings.HasSuffix(got, "\n429") {
			t.Errorf("the requests of the guide get %q", got)
		}
	})
	s.scene(t, "ChangePolicy", others, func(t *testing.T) {
		s.run(t, "sed -i s/blocked-before/blocked-now/ "+dir+"/policies.yaml\n"+commands(excerpt.GatewayChangePolicy)+
			"kubectl annotate pods -n limits --all touched=yes # The kubelet then updates their files immediately.")
		awaitPath(t, "/blocked-now", "429")
	})
	for _, outage := range []struct {
		name, deployment string
		allowed          int
	}{
		{"RedisDown", "redis -n redis", 2}, // Each of the two replicas allows the whole limit.
		{"ServiceDown", "ratelimit -n limits", 1},
	} {
		s.scene(t, outage.name, others, func(t *testing.T) {
			s.run(t, "kubectl scale --replicas 0 deployment/"+outage.deployment)
			awaitPath(t, "/closed", "503")
			s.awaitLimit(t, outage.allowed)
			s.run(t, "kubectl scale --replicas 1 deployment/"+outage.deployment)
			awaitPath(t, "/closed", "200")
		})
	}
	s.scene(t, "PatchFails", others, func(t *testing.T) {
		s.run(t, strings.Replace(commands(excerpt.GatewayGenerate), "--policies", "--name-scheme v2 --policies", 1))
		awaitPath(t, "/blocked-now", "200")
		s.await(t, `kubectl get envoypatchpolicy/ratelimit-eg --no-headers | grep 'True *False'`)
	})
	s.scene(t, "Uninstall", others, func(t *testing.T) {
		s.run(t, commands(excerpt.GatewayUninstall)+"helm uninstall ratelimit -n limits")
	})
}

// awaitLimit waits until each new tenant gets 200 for its first request, and 429 within allowed+1 requests.
func (s *site) awaitLimit(t *testing.T, allowed int) {
	t.Helper()
	awaitInARow(t, 20, fmt.Sprint("a limit of ", allowed), func() error {
		tenant, statuses := newTenant(), make([]int, allowed+1)
		for i := range statuses {
			statuses[i] = s.get(tenant)
		}
		if statuses[0] != http.StatusOK || !slices.Contains(statuses, http.StatusTooManyRequests) {
			return fmt.Errorf("statuses %v", statuses)
		}
		return nil
	})
}

// The API server takes our files by the real CRDs, and refuses them with a misspelt field.
func istioAndContour(t *testing.T) {
	s := &site{namespace: "default"}
	for _, c := range []struct{ crds, file, field string }{
		{"istio/kubernetes/customresourcedefinitions.gen.yaml", "istio/ratelimit.yaml", "applyTo"},
		{"contour/examples/contour/01-crds.yaml", "contour/extension-service.yaml", "timeoutPolicy"},
	} {
		s.run(t, "kubectl create -f .cache/kubernetes/"+c.crds)
		validate := " deploy/" + c.file + " | grep -v '^  namespace:' | k apply --dry-run=server --validate=strict -f -"
		s.await(t, "cat"+validate)
		if out, _ := s.try(t.Context(), "sed s/"+c.field+"/misspelt/"+validate); !strings.Contains(out, "unknown field") {
			t.Errorf("%s with a misspelt field: %s", c.file, out)
		}
	}
}
