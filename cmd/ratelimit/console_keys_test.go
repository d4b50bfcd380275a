package main

import (
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const onePerDay = `sliding_window: {limit: 1, window: 24h}, fail_mode: fail_closed`

func deskWithRedis(t *testing.T, policies string) *fleet {
	t.Helper()
	return newDesk(t, policies, labtest.NewServer(t, lab.Config{}).URL())
}

// says asks once, so all that the answer depends on must have happened.
func (f *fleet) says(client string, texts ...string) (page string) {
	f.t.Helper()
	page = post(f.t, f.url+"/lookup", url.Values{"client": {client}})
	for _, text := range texts {
		if _, answer, _ := strings.Cut(page, "</form>"); !strings.Contains(answer, text) {
			f.t.Errorf("the look-up of %s lacks %q:\n%s", client, text, answer)
		}
	}
	return page
}

func TestLookup_AsksForAFixedValueInWhichRulesDiffer(t *testing.T) {
	t.Parallel()
	f, web := newDropInDesk(t, `{domain: shop, descriptors: [
		{key: user, descriptors: [{key: plan, value: free, rate_limit: {unit: day, requests_per_unit: 1}},
			{key: plan, value: pro, rate_limit: {unit: day, requests_per_unit: 100}}]},
		{key: remote_address, descriptors: [{key: path, value: /login, rate_limit: {unit: day, requests_per_unit: 1}}]}]}`)
	labtest.Eventually(t, "ann is denied", func() bool {
		code, _ := fetch(t, http.MethodPost, "http://"+web+"/json",
			`{"domain": "shop", "descriptors": [{"entries": [{"key": "user", "value": "ann"}, {"key": "plan", "value": "free"}]}]}`)
		return code == http.StatusTooManyRequests
	})
	f.looksUp("user=ann plan=free", "is denied by user.plan_free")
	f.looksUp("user=ann plan=pro", "is within its limits")
	f.says("user=ann", "cannot be judged without plan")
	f.says("ann", "ann cannot be judged without plan")
	f.says("192.0.2.1", "is within its limits")
}

func TestLookup_OffersNoOverrideThatLowersALaterLimitOrNAT64(t *testing.T) {
	t.Parallel()
	until := func(d time.Duration) string { return time.Now().Add(d).Format(time.RFC3339) }
	f := deskWithRedis(t, `{domain: shop, policies: [{endpoint_id: api, match: {path: /api}, per: {tenant: {header: x-tenant}}, `+onePerDay+`},
		{endpoint_id: ip, match: {path: /ip}, per: {client: client_address}, `+onePerDay+`},
		{endpoint_id: other, match: {path: /other}, per: {other: client_address}, `+onePerDay+`}], overrides: [
		{policy: api, when: {tenant: [soon, late]}, limits: {api: 500}},
		{policy: api, when: {tenant: soon}, limits: {api: 1}, until: `+until(30*time.Minute)+`},
		{policy: api, when: {tenant: late}, limits: {api: 1}, until: `+until(2*time.Hour)+`},
		{policy: ip, when: {client: "64:ff9b::192.0.2.1"}, limits: {ip: 50}},
		{policy: other, when: {other: "64:ff9b::192.0.2.2"}, limits: {other: 50}}]}`)
	for _, path := range []string{"/api", "/ip", "/other"} {
		f.mustPass(1, 2, path, `"x-tenant": "soon"`)
	}
	f.mustPass(1, 2, "/api", `"x-tenant": "late"`)
	for client, isOffered := range map[string]bool{"soon": false, "late": true, "client=192.0.2.1": false, "other=192.0.2.1": true} {
		if text := printed(f.looksUp(client, "Reset its usage"), "overrides:"); (text != "") != isOffered {
			t.Errorf("the override for %s is %q", client, text)
		}
	}
}

func TestLookup_GivesEachHiddenKeyItsOwnPlaceholder(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {api: 9}}], policies: [
		{endpoint_id: api, per: {plan: {header: x-plan, shared: true}, tenant: {header: x-tenant}}, `+onePerDay+`}]}`)
	const client = `"x-tenant": "sk-live-4f9a", "x-plan": "free"`
	f.mustPass(1, 2, "/", client)
	f.startConsole(f.replicas[0].Admin, "--names", namesFile(t, "tenant,plan,company\nsk-live-4f9a,free,Initech\n"))
	page := f.looksUp("Initech", "Initech is denied by api", "Replace VALUE_OF_plan and VALUE_OF_tenant with")
	if strings.Contains(page, "sk-live") {
		t.Errorf("the page shows the key:\n%s", page)
	}
	filled := strings.NewReplacer("VALUE_OF_plan", "free", "VALUE_OF_tenant", "sk-live-4f9a").Replace(page)
	f.runReset(filled)
	f.mustPass(1, 2, "/", client)
	kit.Write(t, filepath.Join(f.dir, "zz-incident.yaml"), printed(filled, "overrides:"))
	f.awaitPass("/", client)
}

func TestLookup_FindsTheBucketsOfWhatIsTyped(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {api: 9}}, {when: {id: abc}, always: deny}], policies: [
		{endpoint_id: cf, match: {path: /cf}, per: {visitor: {header: cf-connecting-ip}}, `+onePerDay+`},
		{endpoint_id: ip, match: {path: /ip}, per: {client: client_address}, `+onePerDay+`},
		{endpoint_id: api, match: {path: /api}, per: {plan: {header: x-plan, shared: true}, tenant: {header: x-tenant}}, `+onePerDay+`},
		{endpoint_id: report, match: {path: "/report/{id}"}, per: {id: {path_param: id}}, `+onePerDay+`},
		{endpoint_id: two, match: [{path: /two/export, cost: 5}, {path_prefix: /two}], per: {z: {header: x-z}},
			sliding_window: {limit: 6, window: 24h}, fail_mode: fail_closed}]}`)
	f.mustPass(1, 2, "/cf", `"cf-connecting-ip": "198.18.0.1"`)
	f.mustPass(1, 2, "/two/export", `"x-z": "z"`)
	f.mustPass(1, 2, "/report/007", "")
	f.mustPass(1, 2, "/api", `"x-tenant": "O'Neil Inc", "x-plan": "free"`)
	f.mustPass(1, 2, "/api", `"x-tenant": "Acme Inc", "x-plan": "free"`)
	f.mustPass(1, 2, "/api", `"x-tenant": "o'neil", "x-plan": "it's"`)
	f.looksUp("visitor=198.18.0.1", "is denied by cf")

	f.says("198.18.0.1", "is denied by cf")
	f.says("198.18.0.2", "is within its limits", "the key visitor is missing")
	f.says("z=z", "requests that cost more in two", "unless something that is not checked denies it")
	f.says("id=007", "is denied by report", "Raise its limits")
	f.says("id=ABC", "It is on a denylist")
	for _, pair := range []string{`tenant="Acme Inc"`, `tenant='Acme Inc'`, `'tenant=Acme Inc'`, `'tenant=O'\''Neil Inc'`} {
		f.says(pair+" plan=free", "is denied by api")
	}
	f.says("tenant=o'neil plan=it's", "is denied by api")
	f.says("tenant=Acme Inc", "This cannot be looked up", "Put a value with a space between quotes")
}
