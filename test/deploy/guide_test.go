package deploy_test

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

func TestValues_OfTheGuideAddASidecarForOverrides(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/overrides-from-a-database.md")
	if err != nil {
		t.Fatal(err)
	}
	values := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1]
	pod := get[*appsv1.Deployment](render(t, string(values)), "ratelimit").Spec.Template.Spec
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
		"ratelimit": {"policies at /etc/ratelimit", "passwords at /passwords", "overrides at /overrides"},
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
