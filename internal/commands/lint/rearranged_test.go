//go:build slow

package lint_test

import (
	"slices"
	"strings"
	"testing"
)

func TestRun_FindsEachGeneratedFilterThatWasRemoved(t *testing.T) {
	set := load(t, twoStages)
	for kind, file := range generated(t, set) {
		for suffix, want := range map[string]string{
			".note": "generated", ".early": "generated manifest stale", ".early.fail_closed": "fail-mode", ".early.fail_open": "no-fallback",
			".facts": "generated", "": "generated", ".fail_closed": "fail-mode", ".fail_open": "no-fallback", ".response": "generated",
			".headers": "generated", ".fail_open.2": "generated",
		} {
			got, err := run(t, set, rearranged(t, file, suffix, remove))
			for check := range strings.FieldsSeq(want) {
				if err != nil || found(got)[check] == nil {
					t.Errorf("%s without %q: %s finds nothing: %v %+v", kind, suffix, check, err, got.Results)
				}
			}
		}
	}
	set = load(t, language)
	for kind, file := range generated(t, set) {
		for _, suffix := range []string{".pick", ".claims"} {
			finds(t, kind+", without "+suffix, set, rearranged(t, file, suffix, remove), "generated")
		}
	}
	set = load(t, "{domain: mesh, policies: [{endpoint_id: a, per: {client: client_address}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}")
	for kind, file := range generated(t, set) {
		finds(t, kind+", without its only stage", set, rearranged(t, file, "", remove), "generated")
		finds(t, kind+", without failure_mode_deny", set, edited(t, file, "failure_mode_deny: true", "failure_mode_deny: false"), "fail-mode")
	}
}

func TestRun_FindsGeneratedFiltersThatWereMoved(t *testing.T) {
	set := load(t, twoStages)
	files := generated(t, set)
	finds(t, "nothing", set, rearranged(t, files["edge"], "", moveBy(0)), "")
	for _, kind := range []string{"edge", "istio"} {
		finds(t, kind+", an outage filter ahead of its filter", set, rearranged(t, files[kind], ".fail_closed", moveBy(-2)), "fail-mode generated")
		finds(t, kind+", the buckets ahead of their rules", set, rearranged(t, files[kind], ".fail_open", moveBy(-1)), "generated")
	}
	finds(t, "a composite filter ahead of its stage", set, rearranged(t, files["edge with composite"], "", moveBy(1)), "fail-mode generated no-fallback")
	finds(t, "the mark ahead of its stage", set, rearranged(t, files["istio with composite"], ".mark", moveBy(-1)), "generated")
	finds(t, "no mark", set, rearranged(t, files["istio with composite"], ".mark", remove), "generated")
	finds(t, "the note behind the first stage", set, rearranged(t, files["edge"], ".note", moveBy(2)), "generated")
	insert := func(kind string) func(list []any, i int) []any {
		return func(list []any, i int) []any {
			config := map[string]any{"@type": "type.googleapis.com/envoy.extensions.filters.http." + kind}
			return slices.Insert(list, i, any(map[string]any{"name": "own", "typed_config": config}))
		}
	}
	finds(t, "a script ahead of the note", set, rearranged(t, files["edge"], ".note", insert("lua.v3.Lua")), "generated")
	for kind, want := range map[string]string{"rbac.v3.RBAC": "generated", "lua.v3.Lua": "generated", "cors.v3.Cors": ""} {
		finds(t, kind+" ahead of the early stage", set, rearranged(t, files["edge"], ".early", insert(kind)), want)
	}
	finds(t, "cors ahead of the note", set, rearranged(t, files["edge"], ".note", insert("cors.v3.Cors")), "")
	for suffix, want := range map[string]string{".early": "before-auth generated", ".response": "generated"} {
		finds(t, "authentication ahead of "+suffix, set, rearranged(t, files["edge"], suffix, insert("basic_auth.v3.BasicAuth")), want)
	}
	finds(t, "a stage twice", set, rearranged(t, files["edge"], ".fail_closed", func(list []any, i int) []any {
		return slices.Insert(list, i+4, slices.Clone(list[i-2:i+4])...)
	}), "two-filters")
}
