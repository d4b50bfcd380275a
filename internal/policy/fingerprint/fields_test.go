package fingerprint_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/fingerprint"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// addedLater has the fields that are hashed only where they are set.
var addedLater = []string{
	"match.Spec.IsUnavailable", "match.Spec.MaxDelay", "match.Spec.Team", "match.Term.Attribute", "match.Term.Times", "match.Usage.Plus",
	"match.Usage.Resets", "policy.Policy.Denial", "denial.Response.Status", "denial.Response.Body",
	"denial.Response.ContentType", "denial.Response.Headers", "denial.Response.Jitter", "denial.Header.Name",
	"denial.Header.Value", "match.Condition.AnyCase", "match.Key.Prefixes", "match.Prefixes.IPv4", "match.Prefixes.IPv6",
	"policy.Key.IPv4Prefix", "policy.Key.IPv6Prefix", "match.Path.span", "match.span.segment", "match.span.following",
	"policy.Key.IgnoreCase",
	"match.Cost.Prices", "match.PriceList.Entries", "match.Price.When", "match.Price.Cost", "match.Choice.Key",
	"match.Choice.Values", "match.Usage.IsFree", "match.Usage.Included", "match.Usage.Final", "match.Inclusion.Part",
	"match.Inclusion.Whole",
}

// clearedFirst has the fields that pkg/policy sets to zero before it encodes a policy, so that their names are not
// hashed.
var clearedFirst = []string{
	"policy.Policy.Spec", "policy.Policy.Block", "policy.Policy.Body", "policy.Policy.ContentType",
	"policy.Policy.HidesNumbers",
}

func TestHashedFields_KeepTheirNames(t *testing.T) {
	want := slices.Clone(addedLater)
	for typeName, fields := range fingerprint.Released {
		for _, name := range fields {
			if isRemoved := strings.Contains(name, ":"); !isRemoved {
				want = append(want, typeName+"."+name)
			}
		}
	}
	got := map[string]bool{}
	collectFields(reflect.TypeFor[policy.Policy](), got)
	collectFields(reflect.TypeFor[match.Spec](), got)
	for _, name := range want {
		if !got[name] {
			t.Errorf("%s is gone, but deployed proxies carry hashes of that name: restore it", name)
		}
	}
	for name := range got {
		if !slices.Contains(want, name) {
			t.Errorf("%s is hashed where it is set: if it is a new field, add it to addedLater", name)
		}
	}
}

// collectFields adds the names of all fields that the encoding of a value of type t can contain.
func collectFields(t reflect.Type, names map[string]bool) {
	switch kind := t.Kind(); {
	case t.Implements(reflect.TypeFor[fmt.GoStringer]()):
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		collectFields(t.Elem(), names)
	case kind == reflect.Struct:
		for f := range t.Fields() {
			name := t.String() + "." + f.Name
			if !names[name] && !slices.Contains(clearedFirst, name) && f.Tag.Get("fingerprint") != "-" {
				names[name] = true
				collectFields(f.Type, names)
			}
		}
	}
}

func TestOf_PanicsWithTheNameOfAMissingField(t *testing.T) {
	type renamed struct{ After int }
	const typeName = "fingerprint_test.renamed"
	fingerprint.Released[typeName] = []string{"Before"}
	defer delete(fingerprint.Released, typeName)
	defer func() {
		if got, want := fmt.Sprint(recover()), typeName+" has no field Before"; !strings.Contains(got, want) {
			t.Errorf("the panic is %q, want %q in it", got, want)
		}
	}()
	fingerprint.Of(renamed{After: 1})
}
