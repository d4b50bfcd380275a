package main

import (
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// Each secret is in another field, or has another form.
const withSecrets = `{domain: shop, policies: [
	{endpoint_id: api, per: {tenant: {header: x-tenant}}, ` + onePerDay + `,
		match: [{path: /api, headers: {x-cheap: s3cret-cost}, cost: 1}, {path: /api, claims: {plan: free}}, {path: /api}],
		except: [{headers: {x-monitor: s3cret-a}}, {headers: {x-monitor: [s3cret-a, s3cret-b]}},
			{query: {token: {wildcard: "s3cret-c*"}}}, {headers: {cookie: {wildcard: "*s3cret-d*", ignore_case: true}}}]},
	{endpoint_id: staff, match: {headers: {x-staff: 's3cret-"e'}}, always: admit, replaces: [api]}]}`

func TestPages_HideTheValuesOfConditionsOnHeadersAndQueries(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, withSecrets)
	replica, shown := f.replicas[0], map[string]string{}
	for _, site := range []string{"http://" + replica.Admin, f.url} {
		for _, path := range []string{
			"/", "/policies", "/state", "/metrics", "/summary", "/summary?domain=shop&policy=api",
			"/policy?domain=shop&id=api", "/policy?domain=shop&id=staff",
		} {
			_, shown[site+path] = fetch(t, http.MethodGet, site+path, "")
		}
		for _, form := range []url.Values{
			{"request": {"GET /api"}, "headers": {"x-tenant: acme"}},
			{"request": {"GET /other"}},
			{"descriptor": {"endpoint_id=api\ntenant=acme"}},
			{"client": {"acme"}},
		} {
			shown[site+" "+form.Encode()] = post(t, site+"/lookup", form)
		}
		page := shown[site+"/policy?domain=shop&id=api"]
		if !strings.Contains(page, "x-monitor=(hidden)") || !strings.Contains(page, "plan=&#34;free&#34;") {
			t.Errorf("%s does not show the name of the header, or the claim:\n%s", site, page)
		}
	}
	for _, args := range [][]string{{"check", f.dir}, {"explain", "--policies", f.dir, "GET", "/api"}} {
		if got := ratelimit(t, args...); !strings.Contains(got.out, `x-monitor="s3cret-a"|"s3cret-b"`) {
			t.Errorf("%s hides the values from the owner of the files:\n%s", args[0], got.out)
		}
	}

	// A template has inserted a file with its last line break.
	kit.Write(t, filepath.Join(f.dir, "mesh.yaml"), strings.NewReplacer(
		"s3cret-b", `"s3cret-b\n"`, "s3cret-c*", `s3cret-c*\n`).Replace(withSecrets))
	f.shows("/", nil, "control character")
	_, shown["the error"] = replica.get(t, "/policies")
	shown["the log"] = replica.Log()
	for where, text := range shown {
		if _, rest, found := strings.Cut(text, "s3cret"); found {
			t.Errorf("%s shows s3cret%.20s", where, rest)
		}
	}
}

// The pages and the log show the same errors as check.
func TestErrors_QuoteNoTokenAfterATypo(t *testing.T) {
	for _, except := range []string{
		`{headers: {x-monitor:s3cret}}`, `{headers: "x-monitor: s3cret"}`, `{headers: {x-monitor: abc,s3cret}}`,
		`{headers: {"x-monitor: s3cret": a}}`, `{query: probe=s3cret}`, `{query: {probe=s3cret}}`, `{path: "/a?probe=s3cret"}`,
	} {
		got := ratelimit(t, "check", policyFile(t, "{domain: shop, policies: [{endpoint_id: a, except: "+except+", "+onePerDay+"}]}"))
		if text := got.out + got.errOut; got.code != 1 || !strings.Contains(text, ".yaml:1:") || strings.Contains(text, "s3cret") {
			t.Errorf("%s: %+v", except, got)
		}
	}
}
