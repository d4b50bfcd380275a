package main

import (
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	ocrPolicy = `{endpoint_id: ocr, match: {path: /ocr}, per: {tenant: {header: x-tenant}}, ` + onePerDay + `}`
	refused   = "warn: This cannot be looked up. "
)

var verdictForm = regexp.MustCompile(`(?s)id="answer">.*?class="icon (\w+)".*?<h1>(.*?)</h1>\s*<p>(.*?)</p>`)

// verdict asks once, and returns the tone, the headline and the reason, as in "good: acme is within its limits. Its".
// The fields are names and values in turn.
func (f *fleet) verdict(fields ...string) string {
	f.t.Helper()
	form := url.Values{}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	page := post(f.t, f.url+"/lookup", form)
	found := verdictForm.FindStringSubmatch(page)
	if found == nil || !strings.Contains(page, "<form") {
		f.t.Fatalf("the answer to %.200q has no verdict, or no form:\n%s", fields, page)
	}
	return html.UnescapeString(fmt.Sprintf("%s: %s. %s", found[1], found[2], found[3]))
}

// awaitVerdict waits until the verdict begins with a text.
func (f *fleet) awaitVerdict(want string, fields ...string) {
	f.t.Helper()
	var got string
	defer func() {
		if f.t.Failed() {
			f.t.Log(got)
		}
	}()
	labtest.Eventually(f.t, fmt.Sprintf("%q gets the verdict %q", fields, want), func() bool {
		got = f.verdict(fields...)
		return strings.HasPrefix(got, want)
	})
}

func TestLookup_UnderstandsOrRefusesWhatIsTyped(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [`+ocrPolicy+`,
		{endpoint_id: api, match: {path: /api}, per: {org: {jwt_claim: org}}, `+onePerDay+`}]}`)
	for _, tenant := range []string{"acme", "Acme Inc", "CN=a,O=b", "c2VjcmV0=="} {
		f.mustPass(1, 2, "/ocr", fmt.Sprintf(`"x-tenant": %q`, tenant))
	}
	fetch(t, http.MethodPost, "http://"+f.apis[0]+"/v1/check",
		`{"domain": "shop", "request": {"method": "GET", "url": "/api", "claims": {"org": "acme"}}}`)
	f.awaitVerdict("denied: acme is denied", "client", "acme")
	check := func(want string, fields ...string) {
		t.Helper()
		if got := f.verdict(fields...); !strings.HasPrefix(got, want) || strings.Contains(got, " --header") {
			t.Errorf("%.200q: got %q, want %q", fields, got, want)
		}
	}
	const byOCR, byAPI = "denied: This request is denied by ocr", "denied: This request is denied by api"
	for _, line := range []string{"POST /ocr HTTP/1.1", `"POST /ocr HTTP/2"`, "post\t/ocr", "/ocr HTTP/1.1", `POST 'https://a.test/ocr'`} {
		check(byOCR, "request", line, "headers", "x-tenant: acme")
	}
	for _, line := range []string{
		"", "POST", "POST ocr", "POST HTTP/1.1", "curl -X POST https://a.test/ocr", "curl https://a.test/ocr", `"POST /ocr`,
		`POST /ocr"`, "“POST /ocr”", `[2027-01-05T10:00:00Z] "POST /ocr HTTP/1.1" 429`,
	} {
		check(refused+"Method and URL: ", "request", line, "headers", "x-tenant: acme")
	}
	for _, line := range []string{"x-tenant acme", "-H 'x-tenant: acme'", "'x-tenant: acme'", `x-tenant: "acme"`, "x-tenant: acme x-plan: pro"} {
		check(refused+"Headers: ", "request", "POST /ocr", "headers", line)
	}
	for _, text := range []string{`org="acme"`, "org=acme plan=pro", "name=Acme Inc\r\nroles=[\"a\", \"b\"]\r\norg='acme'"} {
		check(byAPI, "request", "GET /api", "claims", text)
	}
	for _, text := range []string{
		"org: acme", "org = acme", "org= acme", "org=acme, plan=pro", "org=acme,plan=pro", `{"org": "acme"}`, `org="acme`,
		"org=“acme”", "org=[acme]", "org=acme plan:pro", "org=Acme Inc plan=pro", "org=a\norg=acme", "--claim org=acme",
		"org=acme&plan=pro", "org=acme&",
	} {
		check(refused+"JWT claims: ", "request", "GET /api", "claims", text)
	}
	check(refused+"Metadata: ", "request", "GET /api", "metadata", "model=large")
	check(refused+"Client address: ", "request", "GET /api", "client_address", "192.0.2.1:80")
	check(byOCR, "descriptor", `endpoint_id=ocr tenant="Acme Inc"`)
	check(refused+"Descriptor: ", "descriptor", "endpoint_id=ocr\ntenant: acme")

	for _, text := range []string{`"Acme Inc"`, "Acme Inc", "'Acme Inc'", `"CN=a,O=b"`, "c2VjcmV0== org=x", "Acme Inc org=x", "acme tenant=acme"} {
		check("denied: "+text+" is denied by ocr", "client", text)
	}
	for _, text := range []string{"tenant: acme", "x-tenant:acme", "tenant acme", "tenant = acme", `"acme`, "“acme”", "acme,", "acme plna=pro", "POST /ocr"} {
		check(refused+"Client: ", "client", text)
	}
	for _, text := range []string{"tenant=acme&org=x", "acme&org=x", "acme;org=x"} {
		check(refused+"Client: ", "client", text)
	}
	check(refused+"Metadata: ", "request", "GET /api", "metadata", "llm:model=large&llm:size=1")
	check(`good: tenant="a&b=c" is within`, "client", `tenant="a&b=c"`)
	check("good: AT&T is within", "client", "AT&T")
	check(refused+"Give only one", "client", "acme", "request", "POST /ocr", "headers", "x-tenant: globex")
	check(refused+"The form has more than 64 KiB", "client", strings.Repeat("x", 70_000))
	for _, size := range []int{70_000, 300_000} {
		form := "request=POST+/kept&headers=x-long:" + strings.Repeat("x", size) // in the order of a browser
		resp, err := http.Post(f.url+"/lookup", "application/x-www-form-urlencoded", strings.NewReader(form))
		kit.Check(t, err)
		page, err := io.ReadAll(resp.Body)
		kit.Check(t, errors.Join(err, resp.Body.Close()))
		if resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(page), `value="POST /kept"`) {
			t.Errorf("after a header of %d bytes, the status is %d, or the form has lost the request", size, resp.StatusCode)
		}
	}
	check(refused+"No client in the file of --names", "policy", "ocr", "bucket", "unknown")
}

func TestExplain_UnderstandsOrRefusesAPastedRequest(t *testing.T) {
	t.Parallel()
	file := policyFile(t, `{domain: shop, policies: [`+ocrPolicy+`]}`)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"POST", "/ocr HTTP/1.1"}, "matches policy ocr"},
		{[]string{"POST", "/ocr", "HTTP/1.1"}, "matches policy ocr"},
		{[]string{"POST /ocr?a=b HTTP/1.1"}, "matches policy ocr"},
		{[]string{"curl", "https://a.test/ocr"}, "must be only a method and a URL"},
		{[]string{"tenant=acme"}, "need a method and a URL"},
	} {
		got := ratelimit(t, append([]string{"explain", "--policies", file, "-H", "x-tenant: acme"}, c.args...)...)
		if !strings.Contains(unwrapped(got.out+got.errOut), c.want) {
			t.Errorf("%q: want %q in\n%s%s", c.args, c.want, got.out, got.errOut)
		}
	}
}

func TestLookup_SaysWhatARequestGetsInAnOutage(t *testing.T) {
	t.Parallel()
	const policies = `{domain: shop, policies: [` + ocrPolicy + `,
		{endpoint_id: search, match: {path: /search}, per: {tenant: {header: x-tenant}}, token_bucket: {rate: 9/s}, fail_mode: fail_open}],
		overrides: [{when: {tenant: vip}, always: admit}, {when: {tenant: abuser}, always: deny}]}`
	for name, start := range redisTopologies {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address, nodes := start(t)
			f := newDesk(t, policies, address)
			request := func(path, tenant string) []string {
				return []string{"request", "GET " + path, "headers", "x-tenant: " + tenant}
			}
			f.awaitVerdict("good: This request is within its limits", request("/ocr", "acme")...)
			for _, node := range nodes {
				kit.Check(t, node.Kill())
			}
			f.awaitVerdict("bad: acme gets 503 from ocr, because Redis is unavailable", "client", "acme")
			for _, c := range []struct {
				path, tenant string
				status       int
				verdict      string
			}{
				{"/ocr", "acme", 503, "bad: This request gets 503 from ocr"},
				{"/search", "acme", 200, "warn: This request is limited by each replica alone"},
				{"/ocr", "vip", 200, "warn: This request is within its limits"},
				{"/ocr", "abuser", 429, "denied: This request is denied by"},
			} {
				f.awaitVerdict(c.verdict, request(c.path, c.tenant)...)
				status, _ := fetch(t, http.MethodPost, "http://"+f.apis[0]+"/v1/check", fmt.Sprintf(
					`{"domain": "shop", "request": {"method": "GET", "url": %q, "headers": {"x-tenant": %q}}}`, c.path, c.tenant))
				if status != c.status {
					t.Errorf("%s of %s gets %d, want %d", c.path, c.tenant, status, c.status)
				}
			}
			f.shows("/policy?domain=shop&id=ocr", nil, "Now, without Redis Denies requests")
		})
	}
}

func TestLookup_Says429IfTheReplicasDenyWithOverLimit(t *testing.T) {
	t.Parallel()
	const generated = "429 (503 from generated filters and the HTTP API)"
	for name, c := range map[string]struct{ field, flag, status, overview string }{
		"the field":      {"deny: over_limit, ", "grpc_error", "429", generated},
		"the flag":       {"", "over_limit", "429", generated},
		"the field wins": {"deny: grpc_error, ", "over_limit", "503", "503"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redis := labtest.NewServer(t, lab.Config{})
			f := newDesk(t, `{domain: shop, `+c.field+`policies: [`+ocrPolicy+`]}`, redis.URL(), "--deny", c.flag)
			redis.Kill()
			f.shows("/lookup", url.Values{"descriptor": {"endpoint_id=ocr tenant=acme"}},
				"This request gets "+c.status+" from ocr", "Denied with "+c.status)
			f.awaitVerdict("bad: This request gets 503 from ocr", "request", "/ocr", "headers", "x-tenant: acme")
			f.shows("/", nil, "Limits are enforced with "+c.overview+".")
		})
	}
}

func TestConsole_SaysWhatTheRequestsOfAMisspeltDomainGet(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [`+ocrPolicy+`]}`)
	f.mustPass(1, 2, "/ocr", acme)
	f.shows("/", nil, "2 in all")
	kit.Write(t, filepath.Join(f.dir, "mesh.yaml"), `{domain: shpo, policies: [`+ocrPolicy+`]}`)
	page := f.shows("/", nil, "ocr in shop", "no longer have the domain shop", "503 for fail_closed", "correct domain")
	if strings.Contains(page, "no longer limit") {
		t.Errorf("the page says that the requests pass:\n%s", page)
	}
}

func TestLookup_IsNotGreenIfNoReplicaRuns(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [`+ocrPolicy+`,
		{endpoint_id: search, match: {path: /search}, token_bucket: {rate: 9/s}, fail_mode: fail_open}]}`)
	kit.Check(t, f.replicas[0].Kill())
	f.awaitVerdict("bad: acme gets 503 from ocr, because no replica answers", "client", "acme")
	f.awaitVerdict("bad: This request is limited only by Envoy's outage rules", "request", "/search")
}

func TestLookup_SaysThatADenialIsOverAlthoughAnotherPolicyLacksAKey(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {api: 9}}], policies: [`+ocrPolicy+`,
		{endpoint_id: api, match: {path: /api}, per: {plan: {header: x-plan, shared: true, if_missing: share}, tenant: {header: x-tenant}}, `+onePerDay+`}]}`)
	f.startConsole(f.replicas[0].Admin, "--names", namesFile(t, "acme\tAcme, Inc\n"))
	f.mustPass(1, 2, "/ocr", acme)
	f.runReset(f.looksUp("acme", "acme is denied by ocr"))
	f.awaitVerdict("warn: acme is no longer denied by ocr", "client", "acme")
	f.awaitVerdict("warn: globex is not denied by ocr, and cannot be judged in api without plan", "client", "globex")

	f.mustPass(1, 1, "/api", acme)
	for _, client := range []string{"acme", "Acme, Inc"} {
		f.looksUp(client, "Add plan=VALUE to what you have typed", "add plan= without a value")
		f.looksUp(client+" plan=", "is denied by api")
		f.looksUp(client+" plan=pro", "1 of 9")
	}
}

// withFiles is a desk whose programs get each policy file by its name.
func withFiles(t *testing.T, first string, others ...string) *fleet {
	t.Helper()
	f := &fleet{t: t, dir: first, redis: labtest.NewServer(t, lab.Config{}).URL()}
	var more []string
	for _, file := range others {
		more = append(more, "--policies", file)
	}
	s, api := startAPI(t, append([]string{"--policies", first, "--redis", f.redis, "--no-bucket-cache"}, more...)...)
	f.replicas, f.apis = []*service{s}, []string{api}
	f.startConsole(append(more, s.Admin)...)
	f.shows("/", nil, "Available")
	return f
}

func TestLookup_OffersAnOverrideThatLoadsWhenAppended(t *testing.T) {
	t.Parallel()
	text := "domain: shop\noverrides:\n  - {policy: ocr, when: {tenant: acme}, limits: {ocr: 2}}\npolicies:\n  - " + ocrPolicy
	file := policyFile(t, text) // It has no line break at its end.
	f := withFiles(t, file)
	for _, tenant := range []string{"acme", "globex"} {
		header := fmt.Sprintf(`"x-tenant": %q`, tenant)
		f.passes(3, "/ocr", header)
		text += printed(f.looksUp(tenant, "is denied by ocr", "Append this to "+file), "overrides:")
		kit.Write(t, file, text)
		f.awaitPass("/ocr", header)
		f.looksUp(tenant, "By the override at "+file, "until")
	}
}

func TestLookup_NamesAnOverrideThatWouldWinOverTheIncidentFile(t *testing.T) {
	t.Parallel()
	dir := filepath.Dir(policyFile(t, `{domain: shop, policies: [`+ocrPolicy+`]}`))
	late := filepath.Join(dir, "zzz.yaml")
	kit.Write(t, late, "{domain: shop, overrides: [{policy: ocr, when: {tenant: acme}, limits: {ocr: 2}}]}")
	f := withFiles(t, dir)
	f.mustPass(2, 3, "/ocr", acme)
	f.looksUp("acme", "edit its override", "The override at "+late+":1 would win", "Reset its usage")

	f.mustPass(1, 2, "/ocr", `"x-tenant": "globex"`)
	page := f.looksUp("globex", "Raise its limits for an hour")
	if !regexp.MustCompile(`<code>zz-incident_\d+\.yaml</code> <button[^>]*class="copy"`).MatchString(page) {
		t.Errorf("the name of the file has no button to copy it:\n%s", page)
	}
}

func TestConsole_HelpsWhileAPolicyFileHasAnError(t *testing.T) {
	t.Parallel()
	const valid = "domain: shop\npolicies:\n  - " + ocrPolicy + "\n"
	file, second := policyFile(t, valid), filepath.Join(t.TempDir(), "second.yaml")
	kit.Write(t, second, "{domain: shop, overrides: [{policy: ocr, when: {tenant: vip}, limits: {ocr: 9}}]}")
	f := withFiles(t, file, second)
	f.mustPass(1, 2, "/ocr", acme)
	kit.Write(t, file, valid+"  - {\n")
	pages := f.looksUp("acme", "acme is denied by ocr", "first correct the policy files", "mesh.yaml:", "Reset its usage")
	if pages += f.shows("/", nil, "An edit of the policies was rejected"); strings.Contains(pages, "second.yaml") {
		t.Errorf("a correct file is blamed:\n%s", pages)
	}

	blog := filepath.Join(t.TempDir(), "blog.yaml")
	kit.Write(t, blog, "{domain: blog, policies: ["+ocrPolicy+"]}")
	f.startConsole("--policies", second, "--policies", blog, f.replicas[0].Admin)
	f.shows("/", nil, "An edit of the policies was rejected")
	f.shows("/lookup", nil, "Domain blog shop")
	form := url.Values{"domain": {"shop"}, "client": {"acme"}}
	f.shows("/lookup", form, "The policy files have errors", "mesh.yaml:")
	kit.Write(t, file, valid)
	f.shows("/lookup", form, "acme is denied by ocr", "Append this to "+second)

	kit.Check(t, os.Remove(second))
	if got := ratelimit(t, "console", "--listen", kit.Address(t), "--policies", second, f.replicas[0].Admin); got.code != 1 {
		t.Errorf("without its policy file, the console exits with %d:\n%s", got.code, got.errOut)
	}
}

func TestLookup_ReachesReplicasByADNSNameOrThroughAProxyWithALogin(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [`+ocrPolicy+`]}`)
	f.mustPass(1, 3, "/ocr", acme)
	admin := f.replicas[0].Admin
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: admin})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "oper" || password != "sesame" {
			http.Error(w, "unknown password "+password, http.StatusUnauthorized)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	const denials = "2 denied in the last 5 minutes" // Only the replica knows them.
	for address, want := range map[string]string{
		"localhost" + admin[strings.LastIndex(admin, ":"):]:     denials,
		"http://oper:sesame@" + proxy.Listener.Addr().String():  denials,
		"http://oper:sesame2@" + proxy.Listener.Addr().String(): "because no replica answers",
	} {
		f.startConsole(address)
		if pages := f.looksUp("acme", "acme is denied by ocr", want) + f.shows("/", nil); strings.Contains(pages, "sesame") {
			t.Errorf("a page shows the password:\n%s", pages)
		}
		kit.WantNotLogged(t, f.console, "sesame", "acme")
	}
}
