package httpapi

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/usage"
)

// wantUsage reads the usage of a request, and compares a summary of it.
func (f *fixture) wantUsage(url, fields, want string) {
	f.t.Helper()
	sent := fmt.Sprintf(`{"domain":"mesh","request":{"method":"GET","url":%q,%s}}`, url, fields)
	var got struct{ Descriptors []usage.Descriptor }
	if err := json.Unmarshal(f.post("usage", sent, 200).Body.Bytes(), &got); err != nil || len(got.Descriptors) != 1 {
		f.t.Fatalf("%s: got %+v, %v", sent, got, err)
	}
	var all []string
	for _, p := range got.Descriptors[0].Policies {
		text := p.ID + " " + string(p.Always)
		for _, l := range p.Limits {
			text += fmt.Sprintf(" %d/%d", l.Remaining, l.Limit)
		}
		if p.MissingKeys != nil {
			text += fmt.Sprint(" missing ", p.MissingKeys)
		}
		if p.BlockedSeconds > 0 {
			text += " blocked"
		}
		all = append(all, strings.Join(strings.Fields(text), " "))
	}
	if summary := strings.Join(all, ", "); summary != want {
		f.t.Errorf("%s %s:\n got %s\nwant %s", url, fields, summary, want)
	}
}

func TestUsage_OfARequestHasEveryPolicyThatCoversIt(t *testing.T) {
	run(t, func(f *fixture) {
		f.use(`{endpoint_id: site, match: {}, `+hourly+`},
			{endpoint_id: api, match: {path_prefix: /api}, per: {tenant: {header: t}}, block_for: 1h, `+hourly+`},
			{endpoint_id: big, match: {path: /api/big}, replaces: [api], cost: {header: n}, `+hourly+`},
			{endpoint_id: login, match: {path: /login}, per: {ip: {client_address: true}}, `+hourly+`}`,
			`overrides: [{policy: api, when: {tenant: `+identity+`}, limits: {api: 1}},
			{when: {tenant: abuser}, always: deny}, {when: {ip: 10.0.0.0/8}, always: admit}]`)
		const client = `"headers":{"t":"` + identity + `"}`
		f.wantUsage("/api", client, "api 1/1, site 100/100")
		f.checkURL("/api", 200, client)
		f.checkURL("/api", 429, client)
		f.wantUsage("/api", client, "api 0/1 blocked, site 99/100")
		f.wantUsage("/api", `"headers":{"t":["other","`+identity+`"]}`, "api 100/100, api 0/1 blocked, site 99/100")
		f.wantUsage("/api/big", client, "big 100/100, site 99/100")
		f.wantUsage("/api/big", `"headers":{"n":"101"}`, "big deny 100/100, site 99/100")
		f.wantUsage("/", `"headers":{"t":"abuser"}`, "site 99/100, (override) deny")
		f.wantUsage("/", `"client_address":"10.0.0.1"`, "site admit 99/100, (override) admit")
	})
}

func TestUsage_NamesTheKeysThatARequestLacks(t *testing.T) {
	run(t, func(f *fixture) {
		for choice, want := range map[string]string{
			"deny": "api deny missing [tenant]", "skip": "api missing [tenant]", "share": "api 100/100 missing [tenant]",
		} {
			f.use(`{endpoint_id: api, per: {tenant: {header: t, if_missing: ` + choice + `}}, ` + hourly + `}`)
			f.wantUsage("/", `"headers":{"misspelt":"a"}`, want)
		}
	})
}
