//go:build slow

package deploy_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestIncidentFiles_WinOverAllOtherPoliciesAsInThePreview(t *testing.T) {
	t.Parallel()
	const want = "1000 per hour"
	override := func(limit int) string {
		return fmt.Sprintf("# A \"comment\" <&>.\noverrides: [{policy: api, when: {tenant: acme}, limits: {api: %d}}]\n", limit)
	}
	const policies = `domain: shop
policies:
  - {endpoint_id: api, per: {tenant: {jwt_claim: org}}, sliding_window: {limit: 3, window: 1h}, fail_mode: fail_open}
`
	program := kit.Binary(t)
	all := render(t, fmt.Sprintf(`
console: {enabled: true}
policies: %q
policyConfigMaps: [{name: zzz, keys: [plans.yaml]}]
extraPolicyPaths: [/overrides]
flags: [--policies=/more]
incidentFiles: {zz-incident: %q, zz-attack: %q, zz-removed: ""}
`, policies, override(1000), override(4)))
	for _, name := range []string{"ratelimit", "ratelimit-console"} {
		p := newPod(t, all, program, name, get[*appsv1.Deployment](all, name).Spec.Template.Spec)
		p.write("/etc/ratelimit", map[string]string{"policies.yaml": policies, "zzz_plans.yaml": override(5)})
		p.write("/overrides", map[string]string{"zzz.yaml": override(6)})
		p.write("/more", map[string]string{"zzz.yaml": override(7)})
		args := []string{"explain", "GET", "/api", "--claim", "org=acme"}
		for _, arg := range p.spec.Containers[0].Args {
			if path, ok := strings.CutPrefix(arg, "--policies="); ok {
				args = append(args, "--policies", p.root+path)
			}
		}
		if got := kit.Output(t, program, args...); !strings.Contains(got, want) {
			t.Errorf("%s: want %s:\n%s", name, want, got)
		}
	}

	dir := t.TempDir()
	kit.Write(t, dir+"/policies.yaml", policies)
	kit.Write(t, dir+"/overrides/zzz.yaml", override(6))
	kit.Write(t, dir+"/mine/zz-incident.yaml", override(1000))
	preview := fmt.Sprintf("cd %q; policies=mine incident=zz-incident; export TMPDIR=$PWD PATH=%q:$PATH\n%s", dir, filepath.Dir(program), excerpt.IncidentPreview.Text(t))
	if got := kit.Output(t, "sh", "-c", preview); !strings.Contains(got, want) {
		t.Errorf("the preview: want %s:\n%s", want, got)
	}
}

func TestIncidentFiles_LeaveNothingBehind(t *testing.T) {
	t.Parallel()
	const passwords = "redis: {passwords: mine}"
	without := manifests(t, "limits", chart, everyObject, passwords)
	removed := manifests(t, "limits", chart, everyObject, passwords, `incidentFiles: {zz-bot: ""}`)
	if diff := cmp.Diff(without, removed); diff != "" || strings.Contains(without, "incident-files") {
		t.Errorf("the manifests have traces of incident files (-without +removed):\n%s", diff)
	}
}

func TestIncidentFiles_ReplaceThePodsWhenTheyChange(t *testing.T) {
	t.Parallel()
	podWith := func(text string) corev1.PodTemplateSpec {
		all := decode(t, manifests(t, "limits", chart, "incidentFiles: {zz-bot: "+text+"}"))
		return get[*appsv1.Deployment](all, "limits").Spec.Template
	}
	if cmp.Equal(podWith("old"), podWith("new")) {
		t.Error("the pods stay")
	}
}
