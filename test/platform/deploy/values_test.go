//go:build slow

package deploy_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

func TestValues_ConfigureEachKindOfPod(t *testing.T) {
	const settings = `podLabels: {k: %[1]s}, podAnnotations: {k: %[1]s}, nodeSelector: {k: %[1]s},
  tolerations: [{key: %[1]s}], priorityClassName: %[1]s,
  affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: %[1]s}]}}`
	all := render(t, fmt.Sprintf("---\n{imagePullSecrets: [{name: registry}], %s, redis: {%s}}",
		fmt.Sprintf(settings, "ratelimit"), fmt.Sprintf(settings, "ratelimit-redis")))
	for name, pod := range map[string]corev1.PodTemplateSpec{
		"ratelimit":       get[*appsv1.Deployment](all, "ratelimit").Spec.Template,
		"ratelimit-redis": get[*appsv1.StatefulSet](all, "ratelimit-redis").Spec.Template,
	} {
		got := []string{
			pod.Labels["app"], pod.Labels["k"], pod.Annotations["k"], pod.Spec.NodeSelector["k"],
			pod.Spec.Tolerations[0].Key, pod.Spec.PriorityClassName,
			pod.Spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].TopologyKey,
			pod.Spec.ImagePullSecrets[0].Name,
		}
		if diff := cmp.Diff(append(slices.Repeat([]string{name}, 7), "registry"), got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestValues_ReachTheirObjects(t *testing.T) {
	all := render(t, `
imagePullPolicy: Never
autoscaling: {enabled: true, maxReplicas: 9}
http: {enabled: true, port: 8000, clients: [{podSelector: {matchLabels: {app: shop}}}]}
policyConfigMaps: [{name: team, keys: [policies.yaml]}]
redis:
  storageClass: fast
  storageSize: 5Gi
  resources: {limits: {memory: 3Gi}}
  sentinelResources: {limits: {memory: 128Mi}}
`)
	service := get[*appsv1.Deployment](all, "ratelimit").Spec
	container, sources := service.Template.Spec.Containers[0], service.Template.Spec.Volumes[0].Projected.Sources
	redis := get[*appsv1.StatefulSet](all, "ratelimit-redis").Spec
	claim, servers := redis.VolumeClaimTemplates[0].Spec, redis.Template.Spec.Containers
	ingress := get[*networkingv1.NetworkPolicy](all, "ratelimit").Spec.Ingress[1]
	for _, c := range []struct {
		name      string
		got, want any
	}{
		{"pull policy", container.ImagePullPolicy, "Never"},
		{"replicas", service.Replicas, nil},
		{"maxReplicas", get[*autoscalingv2.HorizontalPodAutoscaler](all, "ratelimit").Spec.MaxReplicas, 9},
		{"--http", slices.Contains(container.Args, "--http=:8000"), true},
		{"container port", container.Ports[2].ContainerPort, 8000},
		{"Service port", get[*corev1.Service](all, "ratelimit").Spec.Ports[2].Port, 8000},
		{"NetworkPolicy port", ingress.Ports[0].Port, container.Ports[2].Name},
		{"HTTP clients", ingress.From[0].PodSelector.MatchLabels["app"], "shop"},
		{"the chart's policies", sources[0].ConfigMap.Name, "ratelimit"},
		{"further policies", sources[1].ConfigMap.Items[0].Path, "team_policies.yaml"},
		{"storage class", *claim.StorageClassName, "fast"},
		{"storage size", claim.Resources.Requests.Storage(), "5Gi"},
		{"Redis memory", servers[0].Resources.Limits.Memory(), "3Gi"},
		{"Sentinel memory", servers[1].Resources.Limits.Memory(), "128Mi"},
	} {
		if fmt.Sprint(c.got) != fmt.Sprint(c.want) {
			t.Errorf("%s: got %v, want %v", c.name, c.got, c.want)
		}
	}
}

// A Secret's name may be longer than a volume's, and have dots.
func TestValues_MountSecretsOfAnyName(t *testing.T) {
	secrets := []string{"my-redis", "redis.tls", "redis-tls", strings.Repeat("a", 64), "passwords", "2026"}
	all := render(t, `{console: {enabled: true}, secrets: ["`+strings.Join(secrets, `", "`)+`"]}`)
	for _, name := range []string{"ratelimit", "ratelimit-console"} {
		pod := get[*appsv1.Deployment](all, name).Spec.Template.Spec
		volumes, mounted := map[string]*corev1.SecretVolumeSource{}, map[string]*corev1.SecretVolumeSource{}
		for _, v := range pod.Volumes {
			if _, isTaken := volumes[v.Name]; isTaken || validation.IsDNS1123Label(v.Name) != nil {
				t.Errorf("%s: the volume name %s is invalid or taken", name, v.Name)
			}
			volumes[v.Name] = v.Secret
		}
		for _, m := range pod.Containers[0].VolumeMounts {
			mounted[m.MountPath] = volumes[m.Name]
		}
		for _, secret := range secrets {
			if got := mounted["/secrets/"+secret]; got == nil || got.SecretName != secret {
				t.Errorf("%s: /secrets/%s has %v", name, secret, got)
			}
		}
		if volumes["my-redis"] == nil {
			t.Errorf("%s: extraContainers cannot mount a Secret by its name", name)
		}
	}
}

// "helm upgrade --reuse-values" renders the chart without the defaults of values that the installed version lacks.
func TestValues_NewerOnesMayBeAbsent(t *testing.T) {
	got := render(t, `
http: null
console: null
autoscaling: null
minReadySeconds: null
incidentFiles: null
podLabels: null
podAnnotations: null
policyConfigMaps: null
teamConfigMaps: null
extraPolicyPaths: null
extraVolumes: null
extraVolumeMounts: null
extraInitContainers: null
extraContainers: null
redis: {passwords: mine, podLabels: null, resources: null, sentinelResources: null, storageSize: null, snapshots: null}
`)
	if diff := cmp.Diff(render(t, "redis: {passwords: mine}"), got); diff != "" {
		t.Errorf("(-with defaults +without):\n%s", diff)
	}
}

func TestValues_SchemaRejectsInvalidOnes(t *testing.T) {
	for _, value := range []string{
		"podLabels.app=other", "redis.storageclass=fast", "http.port=9090", "autoscaling.minReplicas=0",
		"policyConfigMaps[0].name=team", "imagePullSecrets={registry}", "extraPolicyPaths={overrides}",
		"extraContainers[0].name=export", "extraVolumeMounts[0].name=overrides", "teamConfigMaps.a/b=limits",
		"teamConfigMaps.search=Limits", "console.enable=true", "monitoring.envoySelector.a/b=c", "env[0].value=1",
		"enabled=no", "fullnameOverride=Limits", "fullnameOverride=" + strings.Repeat("a", 47), "clusterDomain=.corp",
		"podSecurityContext.runAsUser=1000", "redis.podSecurityContext.fsGroup=1000",
		"incidentFiles.zz-attack.yaml=text", "incidentFiles.a/b=text",
		"redis.waitForVolume=5m", "redis.waitForVolume=0", "redis.passwords=S3cret!", "clusterDomain=svc.corp.example",
		"podSecurityContext.runAsNonRoot=true,podSecurityContext.enabled=false",
	} {
		cmd := helmCommand(t, "template", chart, "--set", value)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "schema") {
			t.Errorf("%s: want a schema error, got %v: %.200s", value, err, out)
		}
	}
}

// Values that set only a small limit must not collide with the default requests.
func TestValues_NoRequestExceedsItsLimit(t *testing.T) {
	t.Parallel()
	for limits, want := range map[string]string{
		"{cpu: 0.2, memory: 128Mi}":      "200m 128Mi",
		"{cpu: 100m, memory: 100000000}": "100m 100M",
		"{cpu: 2, memory: 1G}":           "350m 256Mi",
	} {
		all := render(t, "resources: {limits: "+limits+"}")
		requests := get[*appsv1.Deployment](all, "ratelimit").Spec.Template.Spec.Containers[0].Resources.Requests
		if got := fmt.Sprint(requests.Cpu(), requests.Memory()); got != want {
			t.Errorf("with the limits %s, the requests are %s, want %s", limits, got, want)
		}
	}
	cmd := helmCommand(t, "template", chart, "--set", "resources.requests.memory=640Mi")
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "raise resources.limits.memory") {
		t.Errorf("a request that was raised above the limit: want an error with the remedy, got %v: %.200s", err, out)
	}
}

func TestValues_SentinelsLimitIsSmallButNeverBelowItsRequest(t *testing.T) {
	t.Parallel()
	for resources, want := range map[string]string{
		"{}": "128Mi", "null": "128Mi", "{requests: null}": "128Mi", "{limits: null}": "0", "{limits: {memory: 1Gi}}": "1Gi",
		"{requests: {memory: 100M}}": "128Mi", "{requests: {memory: 256Mi}}": "256Mi", "{requests: {memory: 200000000}}": "200M",
	} {
		pod := get[*appsv1.StatefulSet](render(t, "redis: {sentinelResources: "+resources+"}"), "ratelimit-redis").Spec.Template.Spec
		for _, c := range []corev1.Container{pod.InitContainers[0], pod.Containers[1]} {
			if got := c.Resources.Limits.Memory().String(); got != want {
				t.Errorf("with %s, %s has the limit %s, want %s", resources, c.Name, got, want)
			}
		}
	}
}
