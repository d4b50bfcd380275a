package simulation

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// notDrawn has the fields of the schema that no history has, by the reason.
var notDrawn = map[string][]string{
	"it only decides which bucket a request has, before any store is asked, so neither time nor a fault affects it": {
		"match.hosts", "match.methods", "match.query", "match.claims", "match.client_address",
		"except.hosts", "except.methods", "except.path", "except.headers", "except.query", "except.claims", "except.metadata",
		"except.client_address", "key.jwt_claim", "key.path_param", "key.query", "key.cookie", "key.metadata", "key.host",
		"key.mtls_identity", "policy.descriptor", "entry.key", "entry.value", "entry.shared",
	},
	"it is another source of a number that is drawn": {
		"match.cost", "policy.fallback_rate_per_process_micro", "token_bucket.refill_rate_micro_per_sec",
		"token_bucket.capacity_micro", "sliding_window.window_size_micro", "fixed_window.window_size_micro",
	},
	"it is passed on or checked, and changes no count":                 {"policy.metadata", "override.response", "file.override_count", "file.deny"},
	"it needs a second call from Envoy, which the world does not make": {"policy.before_auth"},
	"the ledger knows no groups of quotas; test/model checks them":     {"policy.quota_by"},
	"the ledger carries no count into a new period; test/model does":   {"override_limit.time_zone", "override_limit.start_day"},
}

func TestDefaultSeeds_DrawEveryFieldOfTheSchema(t *testing.T) {
	s := schemaWalk{isDrawn: map[string]bool{}}
	if err := json.Unmarshal([]byte(kit.Read(t, "../../docs/policy.schema.json")), &s.root); err != nil {
		t.Fatal(err)
	}
	for name, definition := range s.root["definitions"].(object) {
		s.walk(name, definition, nil)
	}
	for seed := range uint64(defaultSeeds) {
		h := draw(1 + seed).history()
		for _, e := range append(h.Edits, world.Edit{Files: h.Files}) {
			var file any
			if err := yaml.Unmarshal([]byte(e.Files["shop.yaml"]), &file); err != nil {
				t.Fatalf("seed %d: %v", 1+seed, err)
			}
			s.walk("file", s.root, file)
		}
	}
	excluded := slices.Concat(slices.Collect(maps.Values(notDrawn))...)
	for field, isDrawn := range s.isDrawn {
		if !isDrawn && !slices.Contains(excluded, field) {
			t.Errorf("no default seed has %s: draw it, or add it to notDrawn with a reason", field)
		}
	}
	for _, field := range excluded {
		if isDrawn, exists := s.isDrawn[field]; isDrawn || !exists {
			t.Errorf("%s is drawn, or the schema lacks it: remove it from notDrawn", field)
		}
	}
}

type object = map[string]any

// schemaWalk notes the fields of a schema, each with the name of its definition, and whether some value has had them.
type schemaWalk struct {
	root    object
	isDrawn map[string]bool
}

func (s schemaWalk) walk(name string, node, value any) {
	schema, _ := node.(object)
	if ref, ok := schema["$ref"].(string); ok && value != nil {
		s.walk(path.Base(ref), s.root["definitions"].(object)[path.Base(ref)], value)
	}
	for _, keyword := range []string{"anyOf", "oneOf", "allOf"} {
		alternatives, _ := schema[keyword].([]any)
		for _, alternative := range alternatives {
			s.walk(name, alternative, value)
		}
	}
	fields, _ := value.(object)
	properties, _ := schema["properties"].(object)
	for field, property := range properties {
		id := name + "." + field
		s.isDrawn[id] = s.isDrawn[id] || fields[field] != nil
		s.walk(field, property, fields[field])
	}
	for _, field := range fields {
		s.walk(name, schema["additionalProperties"], field)
	}
	if items := schema["items"]; items != nil {
		elements, _ := value.([]any)
		for _, element := range append(elements, nil) {
			s.walk(name, items, element)
		}
	}
}

func TestDefaultSeeds_HaveEveryKindOfInput(t *testing.T) {
	ends := func(isOfKind func(policy) bool) func(scenario) bool {
		return func(s scenario) bool {
			p, first, last := s.Policies[0], s.Requests[0].At, s.Requests[len(s.Requests)-1].At
			return p.Algorithm == fixedWindow && isOfKind(p) && p.end(s.Start.Add(first), p.Window).Before(s.Start.Add(last))
		}
	}
	hasPolicy := func(is func(policy) bool) func(scenario) bool {
		return func(s scenario) bool { return slices.ContainsFunc(s.Policies, is) }
	}
	hasEdit := func(is func(edit) bool) func(scenario) bool {
		return func(s scenario) bool { return slices.ContainsFunc(s.Edits, is) }
	}
	hasFault := func(is func(world.Fault) bool) func(scenario) bool {
		return func(s scenario) bool { return slices.ContainsFunc(s.Faults, is) }
	}
	missing := map[string]func(scenario) bool{
		"the end of a local day":            ends(func(p policy) bool { return p.Window == day && p.Zone != "" }),
		"the end of a week":                 ends(func(p policy) bool { return p.Window == week && p.Starts > 0 }),
		"the end of a month in UTC":         ends(func(p policy) bool { return p.Months > 0 && p.Zone == "" && p.StartDay == 0 }),
		"the end of a local month":          ends(func(p policy) bool { return p.Months > 0 && p.Zone != "" && p.StartDay > 0 }),
		"a limit in the millions":           hasPolicy(func(p policy) bool { return p.Limit >= 1e6 }),
		"charge: always":                    hasPolicy(func(p policy) bool { return p.Charge == always }),
		"charge: where_denied":              hasPolicy(func(p policy) bool { return p.Charge == whereDenied }),
		"a fallback rate and a block":       hasPolicy(func(p policy) bool { return p.FallbackRate > 0 && p.BlockFor > 0 }),
		"a fallback rate and an estimate":   hasPolicy(func(p policy) bool { return p.FallbackRate > 0 && p.Cost == reported && p.Tokens > 0 }),
		"a fallback rate and logins":        hasPolicy(func(p policy) bool { return p.FallbackRate > 0 && p.Cost == login }),
		"a fallback rate and varying costs": hasPolicy(func(p policy) bool { return p.FallbackRate > 0 && p.ByPages }),
		"a block and varying costs":         hasPolicy(func(p policy) bool { return p.BlockFor > 0 && p.ByPages }),
		"an added policy":                   hasPolicy(func(p policy) bool { return p.From > 0 }),
		"a removed policy":                  hasPolicy(func(p policy) bool { return p.Until > 0 }),
		"a new algorithm": func(s scenario) bool {
			first, last := s.Policies[0], s.Policies[len(s.Policies)-1]
			return first.ID == last.ID && first.Algorithm != last.Algorithm
		},
		"a new window or rate": hasEdit(func(e edit) bool { return e.Window > 0 }),
		"reordered limits":     hasEdit(func(e edit) bool { return e.Reorders }),
		"a new fail mode":      hasEdit(func(e edit) bool { return e.FlipsFailMode }),
		"an invalid edit":      hasEdit(func(e edit) bool { return e.IsInvalid }),
		"an allowlist":         hasEdit(func(e edit) bool { return e.Always == "admit" }),
		"a denylist":           hasEdit(func(e edit) bool { return e.Always == "deny" }),
		"a healthy Redis":      func(s scenario) bool { return s.Faults == nil },
		"an idle week":         hasFault(func(f world.Fault) bool { return f.For > week }),
		"a long outage":        hasFault(func(f world.Fault) bool { return !f.Kind.EndsProcess() && f.For > 10*time.Minute }),
		"overlapping faults": func(s scenario) bool {
			return hasFault(func(f world.Fault) bool {
				return hasFault(func(o world.Fault) bool { return o.Kind != f.Kind && o.At < f.At && f.At < o.At+o.For })(s)
			})(s)
		},
	}
	for _, kind := range allFaults {
		missing["the fault "+string(kind)] = hasFault(func(f world.Fault) bool { return f.Kind == kind })
	}
	for seed := range uint64(defaultSeeds) {
		if s := draw(1 + seed); len(s.Requests) > 0 {
			maps.DeleteFunc(missing, func(_ string, has func(scenario) bool) bool { return has(s) })
		}
	}
	if len(missing) > 0 {
		t.Errorf("no default seed has %s", strings.Join(slices.Sorted(maps.Keys(missing)), "; "))
	}
}
