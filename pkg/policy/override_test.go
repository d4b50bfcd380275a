package policy_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const plans = `domain: shop
policies:
  - {endpoint_id: api, descriptor: [{key: plan, shared: true}, {key: tenant}], fail_mode: fail_open,
     limits: [{name: rate, token_bucket: {rate: 10/s}}, {name: monthly, fixed_window: {limit: 100, window: 1mo}}]}
`

func TestOverrides_ErrorsHaveTheLineAndNoValue(t *testing.T) {
	for override, want := range map[string]string{
		"{policy: apu, when: {tenant: s3cret}, always: deny}":                         `did you mean "api"`,
		"{policy: api, when: {tenant: s3cret}, limits: {montly: 1}}":                  `did you mean "monthly"`,
		"{policy: api, when: {tenent: s3cret}, always: deny}":                         `did you mean "tenant"`,
		"{when: {tenant: a, s3cret}, always: deny}":                                   "unknown key in when",
		"{when: s3cret, always: deny}":                                                "when must be a mapping",
		"s3cret":                                                                      "an override must be a mapping",
		"{when: {tenant: [[s3cret]]}, always: deny}":                                  "a list of values",
		"{when: {tenant: *s3cret}, always: deny}":                                     "not YAML",
		"{when: {}, always: deny}":                                                    "when is empty",
		"{always: deny}":                                                              "needs when",
		"{when: {tenant: 10.0.0.0/33}, always: deny}":                                 "invalid CIDR range",
		"{when: {tenant: &a s3cret}, always: deny, until: *a}":                        "only be used inside when",
		"{when: &a {s3cret: 1}, policy: api, limits: *a}":                             "only be used inside when",
		"{when: {<<: s3cret}, always: deny}":                                          "needs a mapping",
		"{when: {<<: {s3cret: 1}}, always: deny}":                                     "unknown key in when",
		"{when: {tenant: &s3cret [*s3cret]}, always: deny}":                           "recursive",
		"{when: {tenant: *.s3cret}, always: deny}":                                    "in quotes",
		"{when: {tenant: s3cret}, limits: {rate: 1/s}}":                               "needs policy",
		"{when: {tenant: s3cret}}":                                                    "needs limits",
		"{when: {tenant: s3cret}, always: deny, until: soon}":                         "want a date",
		"{policy: api, when: {tenant: s3cret}, limits: {rate: 50}}":                   "like 10/s",
		"{policy: api, when: {tenant: s3cret}, limits: {monthly: {start_day: 32}}}":   "from 1 to 31",
		"{policy: api, when: {tenant: s3cret}, limits: {monthly: {time_zone: Mars}}}": "IANA",
	} {
		_, err := policy.Parse("f.yaml", []byte(plans+"overrides:\n  - "+override))
		if text := fmt.Sprint(err); !strings.HasPrefix(text, "f.yaml:6:") || !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
			t.Errorf("%s: got %v, want line 6 and %q, without the value", override, err, want)
		}
	}
}

func TestOverrides_EmptyAndExpiredListsAreValid(t *testing.T) {
	for _, list := range []string{"", "[]", "[{when: {tenant: []}, always: deny}]", "[{when: {tenant: a}, always: deny, until: 2001-01-01}]"} {
		set, err := policy.Parse("f.yaml", []byte(plans+"---\noverrides: "+list))
		if err != nil {
			t.Fatal(err)
		}
		if found := set.Domain("shop").Overrides(time.Time{}, nil, []policy.Entry{{Key: "tenant", Value: "a"}}); len(found) > 0 {
			t.Errorf("%s matches", list)
		}
	}
}

func TestOverrides_AreReloadedAndSurviveABrokenFile(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "plans.yaml", plans)
	source := loaded(t, dir, nil)
	for _, step := range []struct {
		file string
		want int
	}{
		{"overrides: [{when: {tenant: a}, always: deny}]", 1},
		{"overrides: [{when", 1},
		{"overrides: []\n---\n" + strings.Replace(plans, "shop", "second", 1), 1},
		{"overrides: []", 0},
	} {
		write(t, dir, "customers.yaml", step.file)
		source.Reload()
		if all, _ := source.Current().Domain("shop").CountOverrides(time.Now()); all != step.want {
			t.Errorf("%q leaves %d overrides, want %d", step.file, all, step.want)
		}
	}
}

func TestWarnings_FindWeakDenialsAndRangesAsText(t *testing.T) {
	const open = "{endpoint_id: free, descriptor: [{key: plan, value: free}, {key: tenant}], always: admit}, "
	for policies, want := range map[string]string{
		open + "{endpoint_id: x, descriptor: [{key: plan}, {key: tenant, value: a}], always: deny}]":              "x can lose to free",
		open + "{endpoint_id: x, descriptor: [{key: plan, value: free}, {key: tenant, value: a}], always: deny}]": "",
		open + "{endpoint_id: x, descriptor: [{key: plan, value: 'p*'}, {key: tenant}], always: deny}]":           "",
		"{endpoint_id: x, descriptor: [{key: remote_address, value: '2001:db8::/32'}], always: admit}]":           "compared as text",
		"{endpoint_id: x, descriptor: [{key: masked_remote_address, value: 192.0.2.0/24}], always: admit}]":       "",
		"{endpoint_id: x, descriptor: [{key: plan}, {key: tenant}], token_bucket: {rate: 1/s}, fail_mode: fail_open}], " +
			"overrides: [{policy: x, when: {plan: pro}, limits: {x: 2/s}}]": "Add shared: true",
	} {
		set, err := policy.Parse("f.yaml", []byte("{domain: shop, policies: ["+policies+"}"))
		if err != nil {
			t.Fatal(err)
		}
		if got := append(set.Mistakes(), set.Domain("shop").Warnings()...).Error(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", policies, got, want)
		}
	}
}

func BenchmarkOverrides(b *testing.B) {
	const customers = 20_000
	file, descriptors := []byte(plans+"overrides:\n"), [][]policy.Entry{}
	for i := range customers {
		tenant := fmt.Sprintf("%036d", i)
		file = fmt.Appendf(file, "  - {policy: api, when: {tenant: ['%s']}, limits: {monthly: %d}}\n", tenant, 1000+i)
		descriptors = append(descriptors, []policy.Entry{{Key: "plan", Value: "pro"}, {Key: "tenant", Value: tenant}})
	}
	load := func(b *testing.B, file []byte) *policy.Domain {
		set, err := policy.Parse("f.yaml", file)
		if err != nil {
			b.Fatal(err)
		}
		return set.Domain("shop")
	}
	b.Run("load", func(b *testing.B) {
		var before, after runtime.MemStats
		var domain *policy.Domain
		runtime.GC()
		runtime.ReadMemStats(&before)
		for b.Loop() {
			domain = load(b, file)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/(1<<20), "MiB-kept")
		runtime.KeepAlive(domain)
	})
	for name, file := range map[string][]byte{"lookup without": []byte(plans), "lookup with": file} {
		b.Run(name, func(b *testing.B) {
			domain := load(b, file)
			for i := 0; b.Loop(); i++ {
				evaluator.Lookup(domain, descriptors[i*7919%customers])
			}
		})
	}
}
