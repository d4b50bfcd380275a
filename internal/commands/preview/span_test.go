package preview

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// ofTeam loads a policy of a team that has /v2/a.
func ofTeam(t *testing.T, path string) *policy.Policy {
	t.Helper()
	dir := filepath.Dir(write(t, "domain: shop\nteams: [{directory: blue, match: {path_prefix: /v2/a}, if_invalid: skip}]"))
	if err := os.Mkdir(dir+"/blue", 0o700); err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("policies: [{endpoint_id: blue.a, match: {path: %q}, always: deny}]", path)
	if err := os.WriteFile(dir+"/blue/a.yaml", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := policy.Load(policy.Own, dir)
	if err != nil {
		t.Fatal(err)
	}
	return set.Domain("shop").Policies()[0]
}

func TestConfinedSpan_IsShownByItsWrittenName(t *testing.T) {
	t.Parallel()
	p := ofTeam(t, "/{f...}.css")
	details, err := json.Marshal(describe.DetailsOf(p).Match)
	if err != nil {
		t.Fatal(err)
	}
	for place, shown := range map[string]any{
		"check": describe.Block(p), "JSON": string(details), "summary": describe.Summary(p), "rows": describe.Rows(p),
		"preview": pair{next: p}.fields(),
	} {
		if got := fmt.Sprint(shown); !strings.Contains(got, "/v2/a/{f...}.css") || strings.Contains(got, "_rest") {
			t.Errorf("%s shows %s, want /v2/a/{f...}.css", place, got)
		}
	}
	if got, want := p.Spec.Alternatives[0].Path.Text, "/v2/a/{f_rest_rest...}.css"; got != want {
		t.Errorf("the hashed text is %s, want %s as released", got, want)
	}
	if got := (pair{old: p, next: ofTeam(t, "/v2/a/{f...}.css")}).fields(); len(got) > 0 {
		t.Errorf("writing out the team's path shows as %v, want no change", got)
	}
	if got := describe.Block(ofTeam(t, "/{f_rest...}.css")); !strings.Contains(got, "/v2/a/{f_rest...}.css") {
		t.Errorf("a written name is not kept:\n%s", got)
	}
}
