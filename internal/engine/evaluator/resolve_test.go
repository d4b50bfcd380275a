package evaluator

import (
	"fmt"
	"strings"
	"testing"
)

func TestDescriptors_GiveTheseRules(t *testing.T) {
	domain := load(t).Domain("shop")
	for c, want := range map[call]string{
		"unknown=a":                    "",
		"rate=a":                       "enforce rate [10/1h]",
		"rate=big":                     "enforce rate [99/1h]",
		"rate=big 3/min":               "enforce rate [3/1min]",
		"rate=a 0/min":                 "deny rate [0/1s]",
		"rate=vip":                     "exempt rate [10/1h] by admit",
		"rate=abuser":                  "deny rate [10/1h] by deny",
		"rate=both":                    "deny rate [10/1h] by deny",
		"rate=zero":                    "deny rate [0/1h]", // The allowlist does not exempt from it.
		"probe=a":                      "exempt probe",
		"banned=a 3/min":               "deny banned [0/1s]",
		"chat=a":                       "enforce chat [1000/1d] [3 running at once]",
		"ocr=a 7/min":                  "enforce ocr [7 running at once]",
		"unknown=a 3/min":              "enforce (override) [3/1min]",
		"tried=a":                      "enforce tried [5/1h] as a dry run",
		"tried=a 3/min":                "enforce (override) [3/1min]; enforce tried [3/1min] as a dry run",
		"open=office other=a":          "exempt (override) by admit",
		"endpoint_id=keyed tenant=":    "enforce keyed [10/1h] without header x-tenant",
		"endpoint_id=optional tenant=": "",
	} {
		hits, _ := c.At(0)
		rules, err := LookupDescriptor(domain, "shop", hits.Descriptor)
		var got []string
		for _, r := range rules {
			text := fmt.Sprint(r.Action(), " ", r.Policy.Endpoint.ID)
			for _, b := range r.Buckets() {
				text += fmt.Sprint(" ", b.Limits)
			}
			if r.Listed() != "" {
				text += " by " + string(r.Listed())
			}
			if r.Mode == DryRun {
				text += " as a dry run"
			}
			if r.Missing != nil {
				text += " without " + r.Missing.String()
			}
			got = append(got, text)
		}
		if strings.Join(got, "; ") != want || err != nil {
			t.Errorf("%s: %q, %v, want %q", c, got, err, want)
		}
	}
}
