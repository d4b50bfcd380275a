//go:build slow

package deploy_test

import (
	"path"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

func TestValues_OfTheGuideAddASidecarForOverrides(t *testing.T) {
	pod := get[*appsv1.Deployment](render(t, excerpt.ValuesForOverrides.Text(t)), "ratelimit").Spec.Template.Spec
	mounts := map[string][]string{}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		for _, m := range c.VolumeMounts {
			if slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name }) {
				mounts[c.Name] = append(mounts[c.Name], m.Name+" at "+m.MountPath)
			}
		}
	}
	export := []string{"billing at /billing", "policies at /etc/ratelimit", "overrides at /overrides"}
	want := map[string][]string{
		"first-export": export, "export": export,
		"ratelimit": {
			"policies at /etc/ratelimit", "policy-cache at /var/cache/ratelimit", "passwords at /passwords",
			"overrides at /overrides",
		},
	}
	if diff := cmp.Diff(want, mounts); diff != "" {
		t.Errorf("mounts (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"serve", "--policies=/etc/ratelimit", "--policies=/overrides"}, pod.Containers[0].Args[:3]); diff != "" {
		t.Errorf("arguments (-want +got):\n%s", diff)
	}
	if len(pod.InitContainers) != 1 || pod.InitContainers[0].Name != "first-export" {
		t.Errorf("the init containers are %v", pod.InitContainers)
	}
}

func TestValues_OfTheGuideMountEachTeamAndThePolicyCache(t *testing.T) {
	values := excerpt.ValuesForTeams.Text(t)
	pod := get[*appsv1.Deployment](render(t, values), "ratelimit").Spec.Template.Spec
	container, got := pod.Containers[0], map[string]corev1.VolumeSource{}
	for _, m := range container.VolumeMounts {
		if m.SubPath != "" || m.ReadOnly {
			t.Errorf("%s has a subPath, which gets no edits, or is read-only", m.Name)
		}
		for _, v := range pod.Volumes {
			if v.Name == m.Name && v.Secret == nil {
				got[m.MountPath] = v.VolumeSource
			}
		}
	}
	configMap := func(name string, optional *bool) corev1.VolumeSource {
		reference := corev1.LocalObjectReference{Name: name}
		return corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: reference, Optional: optional}}
	}
	cache := container.Env[0]
	want := map[string]corev1.VolumeSource{
		"/etc/ratelimit":         configMap("ratelimit", nil),
		"/etc/ratelimit/pdftalk": configMap("pdftalk-limits", new(true)),
		"/etc/ratelimit/search":  configMap("search-limits", new(true)),
		path.Dir(cache.Value):    {EmptyDir: &corev1.EmptyDirVolumeSource{}},
	}
	if diff := cmp.Diff(want, got); diff != "" || cache.Name != "RATELIMIT_POLICY_CACHE" {
		t.Errorf("the variable is %s, and the volumes are (-want +got):\n%s", cache.Name, diff)
	}
}
