package policy_test

import (
	"fmt"
	"strings"
	"testing"
)

const nineAnHour = "fixed_window: {limit: 9, window: 1h}"

func TestNotes_NameOverridesThatNeverApply(t *testing.T) {
	const (
		raise = "{policy: a, when: {k: acme}, limits: {a: 50}},\n"
		plan  = "{policy: a, when: {k: [acme, globex]}, limits: {a: 20}},\n"
	)
	for _, c := range []struct{ fields, overrides, want string }{
		{"", raise + plan, "p.yaml:4:35: this override loses to the later one at p.yaml:5"},
		{"", strings.ReplaceAll(raise+plan, "acme", "192.0.2.1"), "loses to the later one"},
		{"", plan + raise, ""},
		{"", raise + strings.Replace(plan, "acme", "initech", 1), ""},
		{"", raise + strings.Replace(plan, "20", "50", 1), ""},
		{"", raise + strings.Replace(plan, "}}", "}, until: 2100-01-01T00:00:00Z}", 1), ""},
		{"", "{when: {k: “evil”}, always: deny}", "curly quotes"},
		{"", "{policy: a, when: {k: [good, ‘evil’]}, limits: {a: 1}}", "curly quotes"},
		{", match: {headers: {x-plan: „pro“}}", "", "curly quotes"},
		{"", "{when: {k: O’Briens’}, always: deny}", ""},
	} {
		set, err := parseOne(nineAnHour+c.fields, c.overrides)
		must(t, err)
		notes := set.Domain("d").Notes()
		if len(notes) != min(len(c.want), 1) || !strings.Contains(notes.Error(), c.want) {
			t.Errorf("%s%s: got %v, want %q", c.fields, c.overrides, notes, c.want)
		}
		if warnings := set.Warnings(); warnings != nil {
			t.Errorf("%s: check --strict would fail: %v", c.overrides, warnings)
		}
	}
}

func TestNotes_OfALargeExportAreFew(t *testing.T) {
	var raises, customers strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&raises, "{policy: a, when: {k: c%d}, limits: {a: 50}},\n", i)
		fmt.Fprintf(&customers, "c%d, ", i)
	}
	set, err := parseOne(nineAnHour, raises.String()+"{policy: a, when: {k: ["+customers.String()+"]}, limits: {a: 20}}")
	must(t, err)
	if notes := set.Domain("d").Notes(); len(notes) != 10 {
		t.Errorf("got %d notes, want 10", len(notes))
	}
}
