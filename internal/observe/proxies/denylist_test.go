package proxies

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func withOverride(t *testing.T, fields string) *policy.Set {
	t.Helper()
	file := filepath.Join(t.TempDir(), "policies.yaml")
	text := "domain: mesh\noverrides: [{" + fields + "}]\n" +
		"policies: [{" + ocr + perTenant + ", token_bucket: {rate: 1/s}, fail_mode: fail_closed}]\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := policy.Load(policy.Own, file)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestTracker_NamesPartialDenylistsAndKeepsTheProxyCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const denylist = "when: {client_address: 203.0.113.0/24}, always: deny"
		s := newService(t, ocr+perTenant)
		all, matching := gateway(s.set), sidecar(s.set)
		want := func(why string, m *manifest.Manifest, domains ...string) {
			t.Helper()
			during(func() { s.check(1, m) })
			s.want(1)
			if got := s.Status().PartialDenylists; !slices.Equal(got, domains) {
				t.Errorf("%s: got %q, want %q", why, got, domains)
			}
		}
		want("no denylist", matching)
		s.set = withOverride(t, "when: {client_address: 203.0.113.0/24}, always: admit")
		want("an allowlist", matching)
		s.set = withOverride(t, "policy: ocr, when: {tenant: evil}, always: deny")
		want("the denylist of a policy", matching)
		s.set = withOverride(t, denylist+", until: "+time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
		want("a denylist", matching, "mesh")
		want("generated with --send all", all)
		want("rolled back", matching, "mesh")
		time.Sleep(time.Hour)
		want("expired", matching)
	})
}
