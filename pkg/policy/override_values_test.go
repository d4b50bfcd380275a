package policy_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// keyed has ten lines.
const keyed = `domain: shop
policies:
  - {endpoint_id: all, match: {path: '/u/{id}'}, sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open, per: {
      client: client_address, site: host, id: {path_param: id}, q: {query: q, if_missing: share}, org: {header: x-org, if_missing: share}}}
  - {endpoint_id: other, per: {site: {header: x-site, if_missing: skip}}, sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: api, descriptor: [{key: plan, shared: true}, {key: tenant}], fail_mode: fail_open,
     limits: [{name: rate, token_bucket: {rate: 10/s}}, {name: monthly, fixed_window: {limit: 100, window: 1mo}}]}
  - {endpoint_id: vip, descriptor: [{key: plan}, {key: tenant, value: 'vip-*'}], always: admit}
  - {endpoint_id: ip, descriptor: [{key: remote_address}], token_bucket: {rate: 1/s}, fail_mode: fail_open}
overrides:
`

func parseKeyed(t *testing.T, overrides string) (*policy.Domain, string) {
	t.Helper()
	set, err := policy.Parse("f.yaml", []byte(keyed+overrides))
	if err != nil {
		t.Fatalf("%s: %v", overrides, err)
	}
	return set.Domain("shop"), set.Warnings().Error()
}

// isDenylisted tells whether an override without a policy denies a request.
func isDenylisted(t *testing.T, d *policy.Domain, r match.Request) bool {
	t.Helper()
	r.IsComplete = true
	x, err := (&evaluator.Evaluation{Request: r}).Explain(d)
	must(t, err)
	return x.List != nil && x.List.Always == policy.Deny
}

func TestOverrides_MatchAddressesAsPeopleTypeThem(t *testing.T) {
	for typed, covers := range map[string]string{
		"192.0.2.7, 192.0.2.8":                    "192.0.2.7 192.0.2.8",
		"192.0.2.7\n      192.0.2.8":              "192.0.2.7 192.0.2.8",
		"|\n      192.0.2.7 # a\n      192.0.2.8": "192.0.2.7 192.0.2.8",
		"192.0.2.7:443":                           "192.0.2.7 192.0.2.7",
		"192.0.2.*":                               "192.0.2.0 192.0.2.255",
		"192.0.*.*":                               "192.0.0.0 192.0.255.255",
		"192.0.2.1-192.0.2.9":                     "192.0.2.1 192.0.2.9",
		"192.0.2.250 - 192.0.3.4":                 "192.0.2.250 192.0.3.4",
		"192.0.2.0 /24":                           "192.0.2.0 192.0.2.255",
		"192.0.2.0/255.255.255.128":               "192.0.2.0 192.0.2.127",
		"192.000.002.007":                         "192.0.2.7 192.0.2.7",
		`"192.0.2.7 "`:                            "192.0.2.7 192.0.2.7",
		"192.0.2.7\u00a0":                         "192.0.2.7 192.0.2.7",
		"\u200b192.0.2.7":                         "192.0.2.7 192.0.2.7",
		"192.0.2.0/24 ; SBL123":                   "192.0.2.0 192.0.2.255",
		"2001:DB8:0::0001":                        "2001:db8::1 2001:db8::1",
		"'[2001:db8::1]'":                         "2001:db8::1 2001:db8::1",
		"'[2001:db8::1]:443'":                     "2001:db8::1 2001:db8::1",
		"2001:db8::/64":                           "2001:db8:: 2001:db8::ffff:ffff:ffff:ffff",
		"2001:db8::5-2001:db8::1:0":               "2001:db8::5 2001:db8::1:0",
	} {
		d, warnings := parseKeyed(t, "- always: deny\n  when:\n    client: "+typed+"\n")
		first, last := netip.MustParseAddr(strings.Fields(covers)[0]), netip.MustParseAddr(strings.Fields(covers)[1])
		for client, want := range map[netip.Addr]bool{first.Prev(): false, first: true, last: true, last.Next(): false} {
			if got := isDenylisted(t, d, match.Request{Path: "/", Client: client.String()}); got != want || warnings != "" {
				t.Errorf("%q denies %v: %v, want %v; %s", typed, client, got, want, warnings)
			}
		}
	}
}

func TestOverrides_NameOneClientBehindNAT64(t *testing.T) {
	for _, typed := range []string{"192.0.2.1", "192.0.2.0/31", "64:ff9b::192.0.2.1", "64:ff9b::192.0.2.0/127"} {
		d, _ := parseKeyed(t, "- {always: deny, when: {client: '"+typed+"'}}")
		for client, want := range map[string]bool{
			"64:ff9b::c000:201": true, "64:ff9b::c000:202": false, "2001:db8::c000:201": false,
		} {
			if got := isDenylisted(t, d, match.Request{Path: "/", Client: client}); got != want {
				t.Errorf("%s denies %s: %v, want %v", typed, client, got, want)
			}
		}
	}
}

func TestOverrides_MatchTheCanonicalValueOfAKey(t *testing.T) {
	request := match.Request{Host: "API.example.com:443", Path: "/u/0042?q=a%20b", Client: "2001:db8::1", IsComplete: true}
	for when, want := range map[string]int64{
		"site: Api.Example.COM.": 3, "site: api.example.com:8443": 3, "site: example.com": 10,
		"id: '042'": 3, "id: 42": 3, "id: '%342'": 3, "id: 420": 10,
		"q: a b": 3, "q: a+b": 3, "q: A b": 10, "q: (missing)": 10,
		"org: (missing)": 3, "org: ''": 3, "org: (missing), id: '042'": 3,
		"client: '2001:db8::1'": 3, "client: '2001:db8::/64'": 3,
	} {
		d, warnings := parseKeyed(t, "- {policy: all, when: {"+when+"}, limits: {all: 3}}")
		x, err := (&evaluator.Evaluation{Request: request}).Explain(d)
		must(t, err)
		if got := evaluator.Lookup(d, x.Descriptors[0])[0].Tokens.Limits[0].Tokens(); got != want || warnings != "" {
			t.Errorf("%s: the limit is %d, want %d; %s", when, got, want, warnings)
		}
	}
}

func TestOverrides_OfAMissingValueAreShownAsTheyAreEnforced(t *testing.T) {
	for _, written := range []string{"(missing)", "''"} {
		d, _ := parseKeyed(t, "- {policy: all, when: {org: "+written+"}, limits: {all: 3}}")
		for _, asked := range []string{policy.MissingValue, ""} {
			rules := evaluator.Lookup(d, descriptor("endpoint_id", "all", "client", "192.0.2.1", "id", "1", "org", asked, "q", "a", "site", "a"))
			if got := rules[0].Tokens.Limits[0].Tokens(); got != 3 {
				t.Errorf("with %s, %q has a limit of %d, want 3", written, asked, got)
			}
		}
	}
	// Routes without that key have no anonymous requests.
	if d, _ := parseKeyed(t, "- {when: {org: (missing)}, always: deny}"); isDenylisted(t, d, match.Request{Path: "/health"}) {
		t.Error("a denylist for (missing) denies a route without the key")
	}
}

func TestOverrides_WithoutEffectGetAWarningWithTheirLine(t *testing.T) {
	const plan, customer = "- {policy: api, when: {plan: pro}, limits: {monthly: 1000}}\n", "- {policy: api, when: {tenant: s3cret}, limits: {monthly: 5000}}\n"
	deny := func(when string) string { return "- always: deny\n  when: {" + when + "}" }
	denyIn := func(id, when string) string { return deny(when) + "\n  policy: " + id }
	for overrides, want := range map[string]string{
		deny("client: s3cret"):                                        "matches no client",
		deny("client: 192.0.2.010"):                                   "without leading zeros",
		deny("client: 192.0.2.0 255.255.255.0"):                       "matches no client",
		deny("client: 192.0.2.0/255.0.255.0"):                         "matches no client",
		deny("client: 192.0.2.9-192.0.2.1"):                           "matches no client",
		deny("client: 192.0.2.1-9"):                                   "matches no client",
		deny("client: 192.0.2.1 ; a 192.0.2.2 ; b"):                   "matches no client",
		deny("remote_address: [192.0.2.1, 192.0.2]"):                  "matches no client",
		deny("tenant: 192.0.2.0 /24"):                                 "matches no address",
		deny("tenant: 's3cret '"):                                     "space at one end",
		deny("tenant: s3\u200bcret"):                                  "invisible character",
		deny("tenant: 's3cret, b'"):                                   "write a list",
		deny("tenant: 's3cret*'"):                                     "the * in this value",
		deny("tenant: 42.0"):                                          "export IDs as strings",
		deny("tenant: null"):                                          "has no value",
		deny("site: S3cret.example.com"):                              "different sources",
		deny("tenant: s3cret, remote_address: 192.0.2.1"):             "in one descriptor",
		deny("client: 192.0.2.1/2"):                                   "far wider",
		deny("client: ''"):                                            "if_missing: share",
		deny("endpoint_id: s3cret"):                                   "no policy of this domain",
		denyIn("all", "site: 'https://s3cret.example.com'"):           "without scheme",
		denyIn("other", "site: (missing)"):                            "if_missing: share",
		denyIn("vip", "tenant: s3cret"):                               "does not accept this value",
		denyIn("api", "tenant: vip-s3cret"):                           "more specific policy",
		"- policy: api\n  limits: {}\n  when: {tenant: s3cret}":       "limits is empty",
		customer + plan:                                               "after the one for a customer at f.yaml:11",
		customer + strings.Replace(customer, "5000", "6000", 1):       "same when as the one at f.yaml:11",
		"- {when: {tenant: s3cret}, always: deny}\noverride_count: 1": "write it before overrides",

		plan + customer + customer: "",

		customer + strings.Replace(plan, "monthly: 1000", "rate: 5/s", 1):                  "",
		customer + strings.Replace(plan, "1000", "{start_day: 2}", 1):                      "",
		strings.Replace(customer, "{tenant", "{plan: free, tenant", 1) + plan:              "",
		customer + strings.Replace(customer, "5000}", "6000}, until: 2127-01-01", 1):       "",
		deny("tenant: ['CN=a, O=b', 1.2.3, 'a:b:c', '192.0.2.1:80', a b, é, 1.5, '42.0']"): "",
		deny("client: [0.0.0.0/0, 192.0.2.1/24], endpoint_id: all"):                        "",
		deny("tenant: []"):                  "",
		deny("client: 192.0.2.1, org: a"):   "",
		denyIn("vip", "tenant: vip-s3cret"): "",
	} {
		_, got := parseKeyed(t, overrides)
		isRight := strings.HasPrefix(got, "f.yaml:12:") && strings.Contains(got, want) && !strings.Contains(got, "\n")
		if want == "" {
			isRight = got == ""
		}
		if !isRight || strings.Contains(got, "s3cret") {
			t.Errorf("%s\ngot %q, want %q at line 12, without the value", overrides, got, want)
		}
	}
}

func TestOverrides_BelowTheCostOfARequestGetAWarning(t *testing.T) {
	warningsOf := func(fields string, limits ...string) string {
		text := `{domain: shop, policies: [{endpoint_id: a, per: {org: host}, fail_mode: fail_open, ` + fields + `,
			running: {limit: 9, for_at_most: 1s}, limits: [{name: day, fixed_window: {limit: 900, window: 1d}},
			{name: rate, token_bucket: {rate: 900/s, burst: 900}}, {name: calls, token_bucket: {rate: 9/min}, counts: requests}]}], overrides: [`
		for i, l := range limits {
			text += fmt.Sprintf("{policy: a, when: {org: o%d}, limits: {%s}},\n", i, l)
		}
		set, err := policy.Parse("f.yaml", []byte(text+"]}"))
		must(t, err)
		return set.Warnings().Error()
	}
	for fields, want := range map[string]string{
		"cost: {response_header: a, estimate: 500}": "at most 499, so a request with the estimate of 500 in a is",
		"cost: 500":                    "the cost of 500",
		"min_cost: 500":                "the cost of 500",
		"match: {path: /a, cost: 500}": "the cost of 500",
	} {
		for _, small := range []string{"day: 499", "rate: 499/s", "rate: {burst: 499}"} {
			if got := warningsOf(fields, small); !strings.Contains(got, want) {
				t.Errorf("%s with %s: got %q, want %q", fields, small, got, want)
			}
		}
		if got := warningsOf(fields, "day: 500", "day: 0", "rate: 0/s", "calls: 1/min", "running: 1"); got != "" {
			t.Errorf("%s: got %q, want no warning", fields, got)
		}
	}
	var many []string
	for i := range 400 {
		many = append(many, fmt.Sprint("day: ", 1+i))
	}
	if got := warningsOf("cost: 500", many...); strings.Count(got, "\n") != 10 || !strings.Contains(got, "390 more") {
		t.Errorf("want ten warnings and a count, got:\n%s", got)
	}
}

func TestOverrides_AnAllowlistNeedsItsKeysInOnePolicy(t *testing.T) {
	const file = `{domain: shop, policies: [{endpoint_id: a, per: {org: host}, always: deny},
		{endpoint_id: b, per: {client: client_address}, always: deny}], overrides: [{when: {org: a, client: 192.0.2.1}, always: %s}]}`
	for always, warns := range map[string]bool{"admit": true, "deny": false} {
		set, err := policy.Parse("f.yaml", fmt.Appendf(nil, file, always))
		must(t, err)
		if got := set.Warnings().Error(); strings.Contains(got, "no policy has them together") != warns {
			t.Errorf("with %s, the warnings are %q", always, got)
		}
	}
}

func TestOverrides_OnOneLineAreToldApartByTheirColumn(t *testing.T) {
	const row = `{policy: api, when: {tenant: a}, limits: {monthly: %d}}`
	_, got := parseKeyed(t, fmt.Sprintf("  ["+row+", "+row+"]", 1, 2))
	if want := "f.yaml:11:89: this override has the same when as the one at f.yaml:11:33,"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOverrides_RawRowsAreNotQuoted(t *testing.T) {
	if _, err := policy.Parse("f.yaml", []byte("s3cret|5000\nother|6000\n")); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("got %v, want an error without the rows", err)
	}
}

func TestOverrides_WarnOfAPlanInALaterFile(t *testing.T) {
	for how, packing := range packagings {
		d := deploy(t, packing, fileSet{
			"policies.yaml":  plans + "overrides: [{policy: api, when: {plan: pro}, limits: {monthly: 1000}}]",
			"customers.yaml": "overrides: [{policy: api, when: {tenant: acme}, limits: {monthly: 5000}}]",
		})
		if got := d.Current().Warnings().Error(); !strings.Contains(got, "override for a plan comes after") {
			t.Errorf("in %s, the warnings are %q", how, got)
		}
	}
}

func TestOverrides_AnErrorInEveryRowIsReportedBriefly(t *testing.T) {
	_, warnings := parseKeyed(t, strings.Repeat("- {when: {tenant: 'a '}, always: deny}\n", 500))
	if lines := strings.Split(warnings, "\n"); len(lines) != 11 || lines[10] != "f.yaml: and 490 more warnings of overrides" {
		t.Errorf("the warnings are\n%s", warnings)
	}
	_, err := policy.Parse("f.yaml", []byte(keyed+strings.Repeat("- {policy: apu, when: {tenant: a}, always: deny}\n", 500)))
	want := `f.yaml:11:12: no policy of this domain has the endpoint_id "apu" (also in 499 later overrides): did you mean "api"?`
	if fmt.Sprint(err) != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestOverrides_ReadTimesAsLibrariesWriteThem(t *testing.T) {
	midnight := time.Date(2127, 1, 31, 0, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"2127-01-31":                       midnight,
		"2127-01-31 00:00:00+00:00":        midnight, // PyYAML, and str() in Python
		"2127-01-31 00:00:00+00":           midnight, // PostgreSQL
		"2127-01-31 05:30:00.123456+05:30": midnight.Add(123456 * time.Microsecond),
		"2127-01-30T19:00:00-0500":         midnight, // DATE_ISO8601 in PHP
		"2127-01-31 01:00:00 +0100":        midnight, // Ruby
		"2127-01-31 00:00:00 UTC":          midnight,
		"2127-01-31T00:00Z":                midnight,
		"infinity":                         {},
		"null":                             {},
	} {
		d, _ := parseKeyed(t, "- {when: {tenant: a}, always: deny, until: "+text+"}")
		if got := d.Overrides(time.Time{}, nil, descriptor("tenant", "a"))[0].Until; !got.Equal(want) {
			t.Errorf("%s is %v, want %v", text, got, want)
		}
	}
	for text, want := range map[string]string{
		"2127-01-31 00:00:00": "has no time zone", "2127-01-31T00:00:00": "has no time zone",
		"2127-02-31 00:00:00+00": "want a date", "31.01.2127": "want a date", "''": "want a date",
	} {
		_, err := policy.Parse("f.yaml", []byte(keyed+"- {when: {tenant: a}, always: deny, until: "+text+"}"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestOverrides_ReadJSONAsLibrariesWriteIt(t *testing.T) {
	for writer, text := range map[string]string{
		"Python": `{"overrides": [{"policy": "api", "when": {"tenant": "\u00e9\ud83d\ude00/x"}, "limits": {"rate": "5/s", "monthly": 5000.0}, "until": null}]}`,
		"PHP":    `{"overrides":[{"policy":"api","when":{"tenant":"\u00e9\ud83d\ude00\/x"},"limits":{"rate":"5\/s","monthly":"5000.00"}}]}`,
		"PostgreSQL": `{"overrides" : [{"policy" : "api", "when" : {"tenant" : "é😀/x"}, "always" : null, ` +
			`"limits" : {"rate" : "5/s", "monthly" : {"limit" : 5000.00}}, "until" : "infinity"}], "override_count" : 1}`,
	} {
		for how, packing := range packagings {
			d := deploy(t, packing, fileSet{"policies.yaml": plans, "tenants.yaml": text}).Current().Domain("shop")
			limits := evaluator.Lookup(d, descriptor("plan", "pro", "tenant", "é😀/x"))[0].Tokens.Limits
			if limits[0].Tokens() != 5 || limits[1].Tokens() != 5000 {
				t.Errorf("%s in %s: the limits are %v", writer, how, limits)
			}
		}
	}
	for text, want := range map[string]string{
		`{"overrides": [{"policy": "api", "when": {"tenant": "é\/"}, "limits": {"monthly": 0.5}}]}`:   "t.json:1:83: limit is 0.5",
		`{"overrides": [{"policy": "api", "when": {"tenant": "a"}, "limits": {"monthly": "5.000"}}]}`: `t.json:1:81: limit is "5.000"`,
		`{"overrides": [{"policy": null, "when": {"tenant": "a"}, "always": "admit"}]}`:               "t.json:1:27: policy is null",
		"{\"overrides\": [\n{\"when\": {\"tenant\": \"\\/\"} \"always\": \"deny\"}]}":                 "t.json:2:27: not JSON",
		`{"overrides": [{"when": {"tenant": "a"}, "always": "deny"}`:                                  "t.json:1:58: the JSON is cut off",
	} {
		loaded := policy.Own.Compile([]policy.File{{Name: "p.yaml", Content: []byte(plans)}, {Name: "t.json", Content: []byte(text)}})
		if got := loaded.Unclear.Error() + loaded.Faults["shop"].Error(); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestOverrides_AnInvalidEscapeQuotesNoValue(t *testing.T) {
	const text = `{"overrides": [{"policy": "api", "when": {"tenant": "CORP\ursula"}, "always": "deny"}]}`
	loaded := policy.Own.Compile([]policy.File{{Name: "p.yaml", Content: []byte(plans)}, {Name: "t.json", Content: []byte(text)}})
	if got := loaded.Unclear.Error() + loaded.Faults["shop"].Error(); !strings.HasSuffix(got, `write a backslash as \\`) {
		t.Errorf("got %q", got)
	}
}

func TestOverrides_ACountedExportIsRejectedWhereverItIsCutOff(t *testing.T) {
	const block = "- limits:\n    monthly: 5000\n  policy: api\n  when:\n    plan: pro\n    tenant: acme\n  until: 2127-01-31 00:00:00+01:00\n"
	const flow = "- {policy: api, when: {tenant: acme}, limits: {monthly: 5000}}"
	for _, text := range []string{
		"domain: shop\noverride_count: 2\noverrides:\n" + block + block + "...",
		"override_count: 2\noverrides:\n" + flow + "\n" + flow,
		`{"overrides": [{"when": {"tenant": "a"}, "always": "deny"}, {"when": {"tenant": "b"}, "always": "deny"}]}`,
	} {
		for size := range len(text) + 1 {
			loaded := policy.Own.Compile([]policy.File{{Name: "p.yaml", Content: []byte(plans)}, {Name: "t.yaml", Content: []byte(text[:size])}})
			if isValid := loaded.Unclear == nil && len(loaded.Faults) == 0; isValid != (size == len(text)) {
				t.Errorf("valid: %v, with %v %v\n%s", isValid, loaded.Unclear, loaded.Faults, text[:size])
			}
		}
	}
}
