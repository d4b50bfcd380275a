package httpapi

import (
	"maps"
	"slices"
	"testing"
)

func TestCheck_JitterIsTheWaitOfAConcurrencyLimit(t *testing.T) {
	const override = "{policy: api, when: {api: " + identity + "}, "
	for _, c := range []struct {
		response, overrides string
		want                []string
	}{
		{"", "", []string{""}},
		{"jitter: 3s", "", []string{"1", "2", "3"}},
		{"jitter: 100ms", "", []string{"1"}},
		{"jitter: 1h", override + "limits: {running: 1}, response: {jitter: 2s}}", []string{"1", "2"}},
		{"jitter: 3s", override + "always: deny}", []string{""}},
	} {
		for _, hangs := range []bool{false, true} {
			run(t, func(f *fixture) {
				f.use("{endpoint_id: api, descriptor: [{key: api}], running: {limit: 1, for_at_most: 1h}, fail_mode: fail_open, "+
					"response: {"+c.response+"}}", "overrides: ["+c.overrides+"]")
				f.hangs = hangs
				f.send("check", body("api"))
				waits := map[string]bool{}
				for range 100 {
					waits[f.post("check", body("api"), 429).Header().Get("Retry-After")] = true
				}
				if got := slices.Sorted(maps.Keys(waits)); !slices.Equal(got, c.want) {
					f.t.Errorf("%q, the store hangs: %v: got the waits %q", c, hangs, got)
				}
			})
		}
	}
}
