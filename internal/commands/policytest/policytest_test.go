package policytest_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/policytest"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const docs = "../../../docs/"

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	return paths
}

func policies(tb testing.TB, text string) *policy.Set {
	tb.Helper()
	set, err := policy.Parse("p.yaml", []byte(text))
	must(tb, err)
	return set
}

func run(tb testing.TB, set *policy.Set, name, text string) *policytest.Report {
	tb.Helper()
	tests, faults := policytest.Parse(set, name, []byte(text))
	if faults != nil {
		tb.Fatal(faults)
	}
	return policytest.Run(tb.Context(), set, tests, time.Date(2027, time.January, 4, 15, 4, 5, 0, time.UTC))
}

func wantPass(tb testing.TB, set *policy.Set, name, text string) *policytest.Report {
	tb.Helper()
	report := run(tb, set, name, text)
	if report.Failed() > 0 {
		tb.Errorf("\n%v", report)
	}
	return report
}

const shop = `domain: shop
policies:
  - {endpoint_id: ocr, match: {path: /ocr}, sliding_window: {limit: 2, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: total, match: {methods: [POST]}, token_bucket: {rate: 10/s}, fail_mode: fail_open}
  - {endpoint_id: mesh, descriptor: [{key: a}], token_bucket: {rate: 10/s}, fail_mode: fail_open}
overrides:
  - {when: {client_address: 10.0.0.0/8}, always: admit}
`

func withSteps(steps string) string { return "tests: [{name: a, steps: [" + steps + "]}]" }

func TestRun_DecidesLikeTheServiceBehindGeneratedFilters(t *testing.T) {
	wantPass(t, policies(t, read(t, "testdata/policies.yaml")), "testdata/tests.yaml", read(t, "testdata/tests.yaml"))
}

func TestRun_ReportsWhereAndWhyATestFails(t *testing.T) {
	report := run(t, policies(t, shop), "t.yaml", `tests:
  - name: too many
    steps:
      - {wait: 1min}
      - {request: GET /ocr, repeat: 5, expect: 200}
  - {name: full again, steps: [{request: GET /ocr, expect: 200}]}
`)
	const want = `FAIL  too many
  t.yaml:5: GET /ocr, request 3 of 5, at 2027-01-04T00:01:00Z
    status: expected 200, got 429
    why: denied for rate_limit: The client has used up a limit.
         ocr (p.yaml:3) denies it, with 0 of 2 left
ok    full again
note: p.yaml:5: no test reaches policy mesh of domain shop, because a test cannot send a hand-written descriptor
note: p.yaml:4: no test reaches policy total of domain shop
`
	if diff := cmp.Diff(want, report.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRun_EachExpectationCanFail(t *testing.T) {
	for fields, want := range map[string]string{
		"POST /ocr, expect: {status: 200}":                  "status: expected 200, got 429",
		"POST /ocr, expect: {policy: total}":                "policy: expected total, got ocr",
		"POST /ocr, expect: {policies: []}":                 "policies: expected (none), got ocr, total",
		"POST /ocr, expect: {shadow_denied: [ocr]}":         "shadow_denied: expected ocr, got (none)",
		"POST /ocr, expect: {denied_for: denylist}":         "denied_for: expected denylist, got rate_limit",
		"POST /ocr, expect: {delay: 1s}":                    "delay: expected 1s, got 0s",
		"POST /ocr, expect: {body: stop}":                   "body: expected stop, got (none)",
		"POST /ocr, expect: {headers: {retry-after: null}}": "headers.retry-after: expected (none), got 3",
		"POST /orc, expect: {policy: ocr}":                  "ocr (p.yaml:3) does not apply: ",
		"GET /orc, expect: 429":                             "ocr (p.yaml:3) does not apply: ",
		"POST /ocr, client_address: 10.0.0.1, expect: 429":  "an override with always: admit matches (p.yaml:7)",
	} {
		report := run(t, policies(t, shop), "t.yaml", withSteps("{request: POST /ocr, repeat: 2}, {request: "+fields+"}"))
		if report.Failed() != 1 || !strings.Contains(report.String(), want) {
			t.Errorf("%s: want a failure with %q, got\n%v", fields, want, report)
		}
	}
}

func TestRun_TellsOfADenialForAMissingKey(t *testing.T) {
	set := policies(t, `{domain: shop, policies: [
	  {endpoint_id: ocr, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 9, window: 1h}, fail_mode: fail_open},
	  {endpoint_id: other, match: {headers: {x-tenants: all}}, always: deny, shadow: true}]}`)
	for fields, want := range map[string]struct {
		failed, notes int
		text          string
	}{
		"expect: 429":                                                {0, 1, "note: t.yaml:1: GET / is denied only because a key is missing"},
		"headers: {accept: a}, expect: 429":                          {0, 1, "x-tenant"},
		"headers: {x-tenants: a}, expect: 429":                       {0, 1, "denied_for: missing_key"},
		"expect: 200":                                                {1, 0, "denied for missing_key"},
		"headers: {x-tennant: a}, expect: 429":                       {0, 1, "no policy reads the header x-tennant: did you mean x-tenant?"},
		"headers: {X-Tenatn: a}, expect: 429":                        {0, 1, "the header x-tenatn: did you mean x-tenant? If not, add denied_for"},
		"headers: {x_tenant: a}, expect: 429":                        {0, 1, "did you mean x-tenant?"},
		"headers: {x-tennant: a}, expect: 200":                       {1, 0, "did you mean x-tenant?"},
		"headers: {x-tennant: a}, expect: {denied_for: missing_key}": {},
		"headers: {x-tennant: a, x-tenant: a}, expect: 200":          {},
	} {
		report := run(t, set, "t.yaml", withSteps("{request: GET /, repeat: 2, "+fields+"}"))
		if report.Failed() != want.failed || len(report.Tests[0].Notes) != want.notes || !strings.Contains(report.String(), want.text) {
			t.Errorf("%s: want %+v, got\n%v", fields, want, report)
		}
	}
}

func TestRun_ADateIsWrittenLikeUntil(t *testing.T) {
	want := time.Date(2027, time.January, 31, 23, 0, 0, 0, time.UTC)
	for _, date := range []string{"2027-01-31 23:00:00Z", "2027-02-01 00:00+01", "2027-02-01t00:00:00.0+0100", "2027-01-31 23:00:00 UTC"} {
		report := run(t, policies(t, shop), "t.yaml", "tests: [{name: a, date: "+date+", steps: [{request: GET /, expect: 418}]}]")
		if got := report.Tests[0].Failure.Time; !got.Equal(want) {
			t.Errorf("%s is read as %v", date, got)
		}
	}
}

func BenchmarkRun_100000Requests(b *testing.B) {
	const (
		step   = "{request: POST /chat, headers: {x-tenant: acme}, response: {headers: {x-tokens: 2}}, repeat: 100000, expect: 200}"
		tenant = "endpoint_id: chat, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 200000, window: 1h}, fail_mode: fail_closed"
		early  = "endpoint_id: address, before_auth: true, per: {client: client_address}, token_bucket: {rate: 100000/s}, fail_mode: fail_open"
	)
	for _, c := range []struct{ name, policies string }{
		{"one limit", "{" + tenant + "}"},
		{"two stages and an end", "{" + early + "}, {" + tenant + ", cost: {response_header: x-tokens, estimate: 1}}"},
	} {
		b.Run(c.name, func(b *testing.B) {
			set := policies(b, "{domain: shop, policies: ["+c.policies+"]}")
			for b.Loop() {
				wantPass(b, set, "t.yaml", withSteps(step))
			}
		})
	}
}

func BenchmarkRun_ATestForEachPolicy(b *testing.B) {
	for _, n := range []int{300, 3000} {
		file, tests := "domain: shop\npolicies:\n", "tests:\n"
		for i := range n {
			file += fmt.Sprintf("- {endpoint_id: p%d, match: {path: /%[1]d}, token_bucket: {rate: 9/s}, fail_mode: fail_open, "+
				"fallback_rate_per_process: 5/s}\n", i)
			tests += fmt.Sprintf("- {name: t%d, steps: [{redis: down}, {request: GET /%[1]d, expect: 200}]}\n", i)
		}
		set := policies(b, file)
		b.Run(fmt.Sprint(n, " policies"), func(b *testing.B) {
			for b.Loop() {
				wantPass(b, set, "t.yaml", tests)
			}
		})
	}
}
