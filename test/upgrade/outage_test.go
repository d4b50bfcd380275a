//go:build slow

package upgrade_test

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// outageRules returns the filters of a fragment that act only while the service is down.
func outageRules(t *testing.T, fragment string) (rules string) {
	t.Helper()
	var f struct {
		Filters []map[string]any `yaml:"http_filters"`
	}
	kit.Check(t, yaml.Unmarshal([]byte(fragment), &f))
	for _, filter := range f.Filters {
		if name := fmt.Sprint(filter["name"]); strings.Contains(name, ".fail_") || strings.HasSuffix(name, ".facts") {
			rules += fmt.Sprintln(filter)
		}
	}
	return rules
}

func TestGeneratedConfiguration_IsStaleOnlyIfItsOutageRulesChange(t *testing.T) {
	t.Parallel()
	const (
		open     = ", fail_mode: fail_open"
		closed   = ", fail_mode: fail_closed"
		longPath = "'/api/v1/workspaces/{id}/assistants/messages/statistics'"
		crawler  = "{headers: {user-agent: {wildcard: 'Mozilla/5.0 (*) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/* (Applebot/*'}}}"
		replaces = ", replaces: [other]"
	)
	old := since("ee01219")[0]
	for fields, changes := range map[string]bool{
		"match: [{path: /a/b, cost: 1}, {path_prefix: /a, cost: 2}]" + open: true,
		"match: [{path: /a/b, cost: 1}, {path_prefix: /a, cost: 2}]":        false,
		"match: [{path: /b, cost: 1}, {path_prefix: /a, cost: 2}]" + open:   false,
		"match: {path: '/a/{id}'}, per: {k: {path_param: id}}" + open:       true,
		"match: {path: '/a/{id}'}, per: {k: {path_param: id}}":              false,
		"per: {k: {cookie: sid}}" + open:                                    true,
		"per: {k: {header: user-agent}}" + open:                             true,
		"per: {k: {header: x-a}, h: host}" + open:                           false,
		"match: {query: {a: b}}":                                            true,
		"match: {path: /a}, except: {query: {a: b}}":                        true,
		"match: {path: " + longPath + "}":                                   true,
		"match: {path: /a}, except: {path: " + longPath + "}":               true,
		"match: {path: '/a/{b}'}, except: {path: '/a/{b}.css'}":             false,

		"match: " + crawler: true,

		"match: {path: /a}, except: " + crawler + open:                         true,
		"match: {path: /a}, except: " + crawler:                                false,
		"match: {headers: {user-agent: {wildcard: '*bot*'}}}":                  false,
		"match: {}, except: {headers: {x-a: [b, c]}}":                          true,
		"match: {}, except: {headers: {x-a: b, user-agent: {wildcard: 'c*'}}}": false,
		"per: {k: {header: x-a}}" + replaces:                                   true,
		"per: {k: client_address}" + replaces:                                  false,
		"match: {}, except: {path_prefix: /a}" + replaces:                      true,
		"match: {path: /a}" + replaces:                                         true,
		"match: [{path_prefix: /a}, {path_prefix: '/b/{c}'}]" + replaces:       false,
		"per: {k: {query: key, if_missing: skip}}" + replaces:                  true,
		"per: {k: {query: key, if_missing: skip}}":                             false,
		"match: {query: {a: b}}, per: {k: {query: key}}, shadow: true" + open:  false,
	} {
		const limit = "sliding_window: {limit: 9, window: 1h}"
		if !strings.Contains(fields, open) {
			fields += closed
		}
		policies := kit.TempFile(t, "policies.yaml", fmt.Sprintf(
			"{domain: shop, policies: [{endpoint_id: a, %s, %s}, {endpoint_id: other, match: {hosts: [a.test]}, %[2]s%s}]}", fields, limit, closed))
		generate := func(program string) string {
			return kit.Output(t, program, "generate", "envoy", "--policies", policies, "--service", "127.0.0.1:8081")
		}
		before := generate(old.program)
		differs := outageRules(t, before) != outageRules(t, generate(kit.Binary(t)))
		said := fmt.Sprint(run(kit.Binary(t), nil, "lint", "--policies", policies, kit.TempFile(t, "envoy.yaml", before)))
		if isStale := strings.Contains(said, "older policies"); differs != changes || isStale != changes || strings.Contains(said, "FAIL") {
			t.Errorf("%s: the rules differ: %t, want %t. lint says:\n%s", fields, differs, changes, said)
		}
	}
}
