package preview

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/dropin"
	"github.com/honestlimit/ratelimit/internal/tools/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	hourly = "sliding_window: {limit: 100, window: 1h}"
	shop   = "domain: shop\npolicies:\n- {endpoint_id: api, match: {path_prefix: /api}, " +
		"per: {tenant: {header: x-tenant}, user: {header: x-user}}, " + hourly + ", fail_mode: fail_closed}\n"
	peer = "domain: shop\ndescriptors:\n- {key: tenant, rate_limit: {unit: hour, requests_per_unit: 100}}\n"
)

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "shop.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func against(t *testing.T, next string, send generate.Send, old ...string) *Report {
	t.Helper()
	set, err := policy.LoadAs(dropin.Either{}, write(t, next))
	if err != nil {
		t.Fatal(err)
	}
	return Against(dropin.Either{}, old, set, Proxies{Send: send})
}

// edit applies pairs of old and new text to shop.
func edit(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(shop) }

// check wants a text in the report, and one warning that has each of the other texts.
func check(t *testing.T, r *Report, text string, warnings ...string) {
	t.Helper()
	if got := strings.Join(strings.Fields(r.String()), " "); !strings.Contains(got, text) {
		t.Errorf("got\n%vwant %q", r, text)
	}
	if len(r.Warnings) != len(warnings) {
		t.Fatalf("got the warnings\n%v\nwant %q", r.Warnings, warnings)
	}
	for i, want := range warnings {
		if !strings.Contains(r.Warnings[i].Text, want) {
			t.Errorf("got the warning %q, want %q", r.Warnings[i].Text, want)
		}
	}
}

func TestAgainst_TellsWhatAnEditDoes(t *testing.T) {
	const (
		a, b      = "{name: a, " + hourly + "}", "{name: b, token_bucket: {rate: 5/s}}"
		exemption = "- {endpoint_id: health, match: {path: /api/health}, always: admit, replaces: [api]}\n"
	)
	limits := func(list string) string { return edit(hourly, "limits: ["+list+"]") }
	fixed := func(window string) string { return edit(hourly, "fixed_window: {limit: 100, window: "+window+"}") }
	with := func(field string) string { return edit("fail_mode", field+", fail_mode") }
	configMap := "apiVersion: v1\nkind: ConfigMap\ndata:\n  shop.yaml: |\n    " + strings.ReplaceAll(shop, "\n", "\n    ")
	for name, c := range map[string]struct {
		old, next, text string
		warnings        []string
	}{
		"comment":          {shop, "# hello\n" + shop, "no changes", nil},
		"ConfigMap":        {configMap, shop, "no changes", nil},
		"lower":            {shop, edit("100", "50"), "100 per hour, sliding window -> 50 per hour, sliding window (tightened)", nil},
		"higher":           {shop, edit("100", "200"), "loosened policy api", nil},
		"shorter window":   {shop, edit("1h", "1min"), "loosened policy api", nil},
		"both":             {shop, edit("100", "10", "1h", "1min"), "changed policy api", nil},
		"deny":             {shop, edit(hourly+", fail_mode: fail_closed", "always: deny"), "tightened policy api", nil},
		"admit":            {shop, edit(hourly+", fail_mode: fail_closed", "always: admit"), "loosened exemption api", nil},
		"another limit":    {shop, limits(b + "," + a), "tightened policy api", nil},
		"a limit less":     {limits(a + "," + b), limits(b), "loosened policy api", nil},
		"order of limits":  {limits(a + "," + b), limits(b + "," + a), "differs only in order", nil},
		"concurrency":      {shop, with("running: {limit: 3, for_at_most: 1min}"), "tightened policy api", nil},
		"wider":            {shop, edit("{path_prefix: /api}", "{}"), "/api/** -> all requests (wider)", nil},
		"narrower":         {shop, edit("/api", "/api/v1"), "(narrower)", nil},
		"elsewhere":        {shop, edit("/api", "/apis"), "/api/** -> /apis/** note: generate sidecars again", nil},
		"except":           {shop, with("except: {path: /api/free}"), "except not set -> /api/free (wider)", nil},
		"shadow":           {with("shadow: true"), shop, "shadow true -> not set (enforced)", nil},
		"fail mode":        {shop, edit("closed", "open"), "fail_closed -> fail_open note: until they are generated", nil},
		"cost":             {shop, with("cost: 5"), "cost not set -> 5", nil},
		"exemption":        {shop, shop + exemption, "added exemption health", nil},
		"removed":          {shop + exemption, shop, "removed exemption health", nil},
		"renamed":          {shop, edit("id: api", "id: v2"), "endpoint_id api -> v2", []string{"endpoint_id was api"}},
		"renamed, limited": {shop, edit("id: api", "id: v2", "/api", "/api/v2"), "api -> v2", []string{"endpoint_id was api"}},
		"version":          {shop, with("policy_version: 2"), "changed policy", []string{"policy_version changes"}},
		"key":              {shop, edit("user:", "person:"), "changed policy", []string{"keys change"}},
		"source of a key":  {shop, edit("{header: x-user}", "client_address"), "keeps a client's usage only if", nil},
		"shard_by":         {shop, shop + "shard_by: [tenant]", "shard_by not set -> tenant", []string{"shard_by changes"}},
		"shard_by all":     {shop, shop + "shard_by: [tenant, user]", "shard_by not set -> tenant; user", nil},
		"algorithm":        {shop, fixed("1h"), "changed policy", []string{"starts unused"}},
		"counts":           {shop, limits("{counts: requests, " + hourly + "}"), "changed policy", []string{"starts unused"}},
		"longer fixed":     {fixed("1h"), fixed("1d"), "tightened policy", nil},
		"shorter fixed":    {fixed("1d"), fixed("1h"), "loosened policy", []string{"drops a count"}},
		"start_day":        {fixed("1mo"), fixed("1mo, start_day: 15"), "changed policy", nil},
		"headers": {
			shop, edit("/api}", "/api, headers: {user-agent: '*bot*', x-plan: free}}"), "(narrower)",
			[]string{"does not send header user-agent, and does not send header x-plan"},
		},
		"before_auth": {shop, with("before_auth: true"), "changed policy", []string{"no filter before authentication"}},
		"domain": {
			shop, edit("shop", "shpo"), "domain shop -> shpo", []string{"usage is reset", "to the new domain shpo"},
		},
		"new domain":   {shop, shop + "---\n" + edit("shop", "shpo"), "added policy api", []string{"domain shpo is new"}},
		"drop-in":      {peer, strings.Replace(peer, "100", "5", 1), "tightened policy tenant", nil},
		"drop-in unit": {peer, strings.Replace(peer, "hour", "minute", 1), "loosened policy", []string{"drops a count"}},
		"invalid":      {edit("100", "many"), shop, "the old version is invalid", nil},
		"empty":        {"", shop, "added policy api", nil},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, against(t, c.next, generate.SendAll, write(t, c.old)), c.text, c.warnings...)
		})
	}
}

func TestAgainst_WarnsOfANewPathWithSendMatching(t *testing.T) {
	r := against(t, edit("/api", "/scan"), generate.SendMatching, write(t, shop))
	check(t, r, "changed policy", "does not call the service for /scan/**")
}

func TestAgainst_WarnsOfAWrongPath(t *testing.T) {
	file := write(t, shop)
	check(t, against(t, shop, generate.SendAll, t.TempDir(), filepath.Dir(file)), "no changes")
	check(t, against(t, shop, generate.SendAll, t.TempDir()), "added policy api")
	check(t, against(t, shop, generate.SendAll, file+".gone"), "", "Correct --against")
	check(t, against(t, shop, generate.SendAll, filepath.Dir(filepath.Dir(file))), "", "Correct --against")
}

func TestAgainst_CountsOverridesWithoutTheirValues(t *testing.T) {
	sized := func(n, size int) string {
		return fmt.Sprintf("- {policy: api, when: {tenant: secret%d}, limits: {api: %d}}\n", n, size)
	}
	old := shop + "overrides:\n" + sized(1, 5) + sized(2, 5) + sized(3, 5)
	next := shop + "overrides:\n" + sized(2, 6) + sized(1, 5) + "- {when: {tenant: secret4}, always: admit}\n"
	r := against(t, next, generate.SendAll, write(t, old))
	check(t, r, "overrides 0 added, 1 changed, 1 removed allowlist 1 added, 0 changed, 0 removed")
	if text, err := json.Marshal(r); err != nil || strings.Contains(string(text)+r.String(), "secret") {
		t.Errorf("got %s, %v", text, err)
	}
}
