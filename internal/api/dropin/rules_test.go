package dropin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/mirror"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// compile makes the domain of a file, which must be called mesh.
func compile(t *testing.T, content string) *policy.Domain {
	t.Helper()
	l := Files{}.Compile([]policy.File{{Name: "mesh.yaml", Content: []byte(content)}})
	for _, faults := range append([]policy.Faults{l.Unclear}, l.Faults["mesh"]) {
		if faults != nil {
			t.Fatal(faults)
		}
	}
	return l.Domains["mesh"]
}

// entries makes a descriptor of "a=x b=y".
func entries(text string) (d []policy.Entry) {
	for _, pair := range strings.Fields(text) {
		key, value, _ := strings.Cut(pair, "=")
		d = append(d, policy.Entry{Key: key, Value: value})
	}
	return d
}

const paths = `domain: mesh
descriptors:
  - {key: path, value: /api/*, rate_limit: {unit: minute, requests_per_unit: 1}}
  - {key: path, value: /api/v1/*, rate_limit: {unit: minute, requests_per_unit: 2}}
  - key: path
    value: /api/v1/users
    descriptors:
      - {key: method, value: GET, rate_limit: {unit: minute, requests_per_unit: 3}}
  - key: path
    rate_limit: {unit: minute, requests_per_unit: 4}
    descriptors:
      - {key: method, rate_limit: {unit: minute, requests_per_unit: 5}}
  - {key: path, value: /health}
  - {key: host*, rate_limit: {unit: minute, requests_per_unit: 6}}
`

func TestRules_ChooseLikeEnvoyproxyRatelimit(t *testing.T) {
	domain := compile(t, paths)
	for descriptor, want := range map[string]int64{
		"path=/api/x":                   1,
		"path=/api/v1/x":                1, // the first in the file, not the most specific
		"path=/api/v1/users method=GET": 3,
		"path=/api/v1/users method=PUT": 0, // no second try with path alone
		"path=/api/v1/users":            0,
		"path=/api/x method=GET":        0,
		"path=/":                        4,
		"path=":                         4,
		"path=/ method=GET":             5,
		"path=/ method=GET more=x":      0,
		"path=/health":                  0,
		"host=x":                        6,
		"hostname=x":                    6,
		"method=GET":                    0,
		"":                              0,
	} {
		got := int64(0)
		if p := domain.Match(entries(descriptor)); p != nil && len(p.Limits) > 0 {
			got = p.Limits[0].Capacity
		}
		if got != want {
			t.Errorf("%q has the limit %d, want %d", descriptor, got, want)
		}
	}
}

func TestRules_TakeAnEmptyValueForAValue(t *testing.T) {
	domain := compile(t, `domain: mesh
descriptors:
  - {key: user, rate_limit: {unit: minute, requests_per_unit: 1}}
  - {key: user, value: "*", rate_limit: {unit: minute, requests_per_unit: 2}}
`)
	if got := domain.Match(entries("user=")).Limits[0].Capacity; got != 2 {
		t.Errorf("an empty value has the limit %d, want that of the star", got)
	}
}

func TestRules_MatchWithoutAllocating(t *testing.T) {
	domain, descriptor := compile(t, paths), entries("path=/api/v1/users method=GET")
	if n := testing.AllocsPerRun(100, func() { domain.Match(descriptor) }); n > 0 {
		t.Errorf("a descriptor is matched with %v allocations", n)
	}
}

func TestRules_SayWhatCounts(t *testing.T) {
	domain := compile(t, `domain: mesh
descriptors:
  - key: user
    value: root
    rate_limit: {unlimited: true, replaces: [{name: total}, {name: unknown}]}
  - key: user
    shadow_mode: true
    rate_limit: {unit: Week, requests_per_unit: 4294967295, name: total}
  - {key: all, quota_mode: true, rate_limit: {unit: YEAR, requests_per_unit: 7, name: total}}
  - {key: none, rate_limit: {unit: second}}
`)
	of := func(descriptor string) *policy.Policy { return domain.Match(entries(descriptor)) }
	if p := of("user=root"); len(p.Limits) > 0 || len(p.Replaces) != 2 {
		t.Errorf("an unlimited rule that replaces two others has the limits %v and replaces %v", p.Limits, p.Replaces)
	}
	week := limit.NewFixedWindow(limit.MaxCapacity, 7*24*3600e9)
	if p := of("user=x"); p.Limits[0] != week || !p.Shadow || p.Charging != limit.Always || p.Endpoint.LimitNames[0] != "total" {
		t.Errorf("got %+v", p)
	}
	if p := of("all=x"); !p.Quota || p.Endpoint.FailMode != limit.FailOpen {
		t.Errorf("got %+v", p)
	}
	if p := of("none=x"); p.Limits[0] != limit.None {
		t.Errorf("a limit of 0 became %v", p.Limits)
	}
}

func TestRules_QuotasOfOneModelBelongTogether(t *testing.T) {
	domain := compile(t, `
domain: mesh
descriptors:
  - key: backend_name
    value: openai
    descriptors:
      - key: model_name_override
        quota_mode: true
        rate_limit: {unit: day, requests_per_unit: 100}
        descriptors: [{key: tenant, quota_mode: true, rate_limit: {unit: day, requests_per_unit: 2}}]
  - {key: all, quota_mode: true, rate_limit: {unit: day, requests_per_unit: 7}}
`)
	model := []string{"backend_name", "model_name_override"}
	for descriptor, want := range map[string][]string{
		"backend_name=openai model_name_override=x": model, "backend_name=openai model_name_override=x tenant=y": model, "all=x": nil,
	} {
		if got := domain.Match(entries(descriptor)).QuotaBy; !slices.Equal(got, want) {
			t.Errorf("the quota of %s belongs to those with the same %v, want %v", descriptor, got, want)
		}
	}
}

func TestRules_ALimitOfTheRequestUsesTheCountersOfTheRule(t *testing.T) {
	domain := compile(t, paths)
	for _, descriptor := range []string{"path=/api/x", "path=/", "path=/health"} {
		d := entries(descriptor)
		own, theirs := domain.Match(d), domain.Override(d)
		if len(theirs.Limits) != 1 || theirs.Limits[0] == limit.None || own.BucketKey(d) != theirs.BucketKey(d) {
			t.Errorf("%s: got %+v", descriptor, theirs)
		}
	}
	p := domain.Override(entries("unknown=x"))
	if p.Endpoint.ID != policy.OverrideID || p.Endpoint.FailMode != limit.FailOpen || p.Limits[0].Algorithm != limit.FixedWindow {
		t.Errorf("without a rule: got %+v", p)
	}
}

func TestRules_NameStatisticsLikeEnvoyproxyRatelimit(t *testing.T) {
	domain := compile(t, `domain: mesh
descriptors:
  - key: user
    value_to_metric: true
    descriptors:
      - {key: file, value: f/*, share_threshold: true, rate_limit: {unit: day}}
      - {key: file, value: g/*, rate_limit: {unit: day}}
      - {key: file, value: h/*, detailed_metric: true, rate_limit: {unit: day}}
  - {key: path, value: /x, rate_limit: {unit: day}}
  - {key: tenant, detailed_metric: true, rate_limit: {unit: day}}
  - {key: plain, rate_limit: {unit: day}}
`)
	for descriptor, want := range map[string]string{
		"user=eve file=f/1": "mesh.user_eve.file_f/*",
		"user=eve file=g/1": "mesh.user_eve.file_g/*",
		"user=eve file=h/1": "mesh.user_eve.file_h/1",
		"user= file=g/1":    "mesh.user.file_g/*",
		"path=/x":           "mesh.path_/x",
		"tenant=a":          "mesh.tenant_a",
		"plain=a":           "mesh.plain",
	} {
		if got := domain.Match(entries(descriptor)).Endpoint.Alias; got != want {
			t.Errorf("%s: got %s, want %s", descriptor, got, want)
		}
	}
}

// A configuration must not be able to use up the memory.
func TestRules_AreNotNestedWithoutEnd(t *testing.T) {
	const levels = 4900 // more are no YAML
	content := "domain: mesh\ndescriptors: " + strings.Repeat("[{key: k, descriptors: ", levels) + "[]" + strings.Repeat("}]", levels)
	faults := Files{}.Compile([]policy.File{{Name: "mesh.yaml", Content: []byte(content)}}).Faults["mesh"]
	if len(faults) != 1 || !strings.Contains(faults.Error(), "nested more than 256 deep") {
		t.Errorf("the faults are %v", faults)
	}
}

func TestRules_ReportOnlyTheFirstFaults(t *testing.T) {
	config := "domain: mesh\ndescriptors: [" + strings.Repeat("{key: k},", 1000) + "]"
	faults := Files{}.Compile([]policy.File{{Name: "mesh.yaml", Content: []byte(config)}}).Faults["mesh"]
	if len(faults) != 101 || faults[100].Text != "and 899 more faults" {
		t.Errorf("got %d faults, the last is %v", len(faults), faults[len(faults)-1])
	}
}

func TestRules_HaveIDsThatDoNotDependOnTheirOrder(t *testing.T) {
	long := strings.Repeat("httproute/default/shop/", 9)
	rules := []string{"key: a_b, value: c", "key: a, value: b_c", "key: Plain, value: x/y", "key: " + long + "1, value: " + long + "1"}
	ids := func(order ...int) map[string]string {
		content, found := "domain: mesh\ndescriptors:\n", map[string]string{}
		for _, i := range order {
			content += "  - {" + rules[i] + ", rate_limit: {unit: day}}\n"
		}
		for _, p := range compile(t, content).Policies() {
			found[p.Pattern.String()] = p.Endpoint.ID
		}
		return found
	}
	one, other := ids(0, 1, 2, 3), ids(3, 2, 1, 0)
	distinct := map[string]bool{}
	for pattern, id := range one {
		if distinct[id] = true; other[pattern] != id {
			t.Errorf("%s is called %s and %s", pattern, id, other[pattern])
		}
		if len(id) > 128 || strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789._-") != "" {
			t.Errorf("%s is no endpoint_id", id)
		}
	}
	if len(distinct) != len(rules) || one["Plain=x/y"] != "plain_x-y" {
		t.Errorf("got %v", one)
	}
}

func TestRules_MirrorLongWindowsOfRulesWithValues(t *testing.T) {
	d := entries("tenant=acme")
	match := func(fields, unit string) *policy.Policy {
		return compile(t, "{domain: mesh, descriptors: [{key: tenant, "+fields+"rate_limit: {unit: "+unit+", requests_per_unit: 1}}]}").Match(d)
	}
	common := match("", "hour").BucketKey(d)
	for _, c := range []struct{ fields, unit, want string }{
		{"value: acme, ", "hour", common},
		{"value: a*, ", "hour", common},
		{"value: acme, ", "minute", ""},
		{"value: a*, share_threshold: true, ", "hour", ""},
		{"", "hour", ""},
	} {
		p := match(c.fields, c.unit)
		if got := mirror.Key(p, d, p.BucketKey(d)); got != c.want {
			t.Errorf("%sunit: %s has the mirror %q, want %q", c.fields, c.unit, got, c.want)
		}
	}
}

// Whichever rule matches a descriptor, one of its keys is that of the rule without values.
func TestRules_ShareOneKeyForEachDescriptor(t *testing.T) {
	rule := func(api, tenant string) string {
		return fmt.Sprintf("{key: api, value: %q, descriptors: [{key: tenant, value: %q, rate_limit: {unit: day, requests_per_unit: 1}}]}", api, tenant)
	}
	for _, descriptor := range []string{"api=api tenant=acme", "api=api tenant=tenant", "api=API tenant=-", "api=v1 tenant=tenant"} {
		d := entries(descriptor)
		common := compile(t, "{domain: mesh, descriptors: ["+rule("", "")+"]}").Match(d).BucketKey(d)
		for _, api := range []string{"", "*", d[0].Value, d[0].Value + "*"} {
			for _, tenant := range []string{"", "*", d[1].Value, d[1].Value + "*"} {
				lists := []string{rule(api, tenant)}
				if api != "" {
					lists = append(lists, rule(api, tenant)+", "+rule("", "")) // Their ids can collide.
				}
				for _, list := range lists {
					p := compile(t, "{domain: mesh, descriptors: ["+list+"]}").Match(d)
					if own := p.BucketKey(d); own != common && mirror.Key(p, d, own) != common {
						t.Errorf("%s is not counted under %s by %s", descriptor, common, list)
					}
				}
			}
		}
	}
}

func TestRules_KeepTheLargestLimit(t *testing.T) {
	domain := compile(t, "{domain: mesh, descriptors: [{key: team, rate_limit: {unit: month, requests_per_unit: 4294967295}}]}")
	if got := domain.Match(entries("team=a")).Limits[0].Capacity; got != 4294967295 {
		t.Errorf("the limit is %d, want 4294967295", got)
	}
}
