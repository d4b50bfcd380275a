// Package arch_test checks which package imports which.
package arch_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/honestlimit/ratelimit/"

// allowedImports lists which packages of this module each package may import. A new package has to be added here and to
// docs/internals/architecture.md.
var allowedImports = map[string][]string{
	"cmd/ratelimit": {
		"internal/explain/console", "internal/observe/summary", "internal/commands/policytest",
		"internal/api/dropin", "internal/engine/evaluator", "internal/policy/match", "internal/redis/redisconn", "internal/server",
		"internal/explain/describe", "internal/observe/telemetry", "internal/commands/drill", "internal/commands/drill/page",
		"internal/commands/generate", "internal/commands/lint", "internal/commands/load", "internal/commands/preflight",
		"internal/commands/accesslog", "internal/explain/lookup", "internal/commands/replay", "internal/commands/replay/output",
		"internal/commands/preview", "internal/commands/report", "internal/observe/top", "internal/engine/usage", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"deploy/redis":           {},
	"envoy":                  {},
	"internal/observe/chart": {"pkg/failure"},
	"internal/api/compare":   {"pkg/rls"},
	"internal/policy/denial": {},
	"internal/api/dropin":    {"internal/redis/redisconn", "pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/engine/mirror": {"pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/engine/evaluator": {
		"internal/policy/denial", "internal/engine/mirror", "internal/policy/match", "internal/engine/receipt", "internal/bucket/suffix", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/policy/fingerprint": {},
	"internal/policy/envoyregex":  {"internal/policy/match"},
	"internal/api/httpapi": {
		"internal/engine/evaluator", "internal/policy/match", "internal/engine/receipt", "internal/engine/usage", "pkg/failure", "pkg/limit",
		"pkg/policy",
	},
	"internal/api/intake":      {"internal/base/rawio"},
	"internal/base/rawio":      {},
	"internal/commands/lab":    {"deploy/redis", "internal/redis/redisconn"},
	"internal/policy/match":    {},
	"internal/observe/proxies": {"internal/policy/envoyregex", "internal/engine/evaluator", "internal/policy/fingerprint", "internal/policy/match", "internal/bucket/queue", "pkg/limit", "pkg/policy"},
	"internal/bucket/queue":    {"pkg/limit"},
	"internal/api/quota":       {"pkg/limit"},
	"internal/engine/receipt":  {"internal/policy/match", "pkg/limit"},
	"internal/base/jitter":     {},
	"internal/redis/cluster": {
		"internal/base/jitter", "internal/redis/redisconn", "internal/redis/redisstore", "internal/redis/releases", "internal/bucket/suffix",
		"pkg/failure", "pkg/limit",
	},
	"internal/redis/redisconn":  {"internal/base/jitter", "internal/base/rawio"},
	"internal/redis/redisstore": {"internal/base/jitter", "internal/redis/redisconn", "internal/bucket/reserve", "internal/bucket/suffix", "pkg/failure", "pkg/limit", "scripts"},
	"internal/redis/releases":   {"internal/redis/redisconn", "pkg/failure", "pkg/limit"},
	"internal/redis/sentinel":   {"internal/redis/redisconn"},
	"internal/bucket/refund":    {"internal/bucket/slidinglog", "pkg/limit"},
	"internal/bucket/reserve":   {"internal/bucket/suffix", "pkg/limit"},
	"internal/api/rlqs":         {"internal/engine/evaluator", "internal/api/quota", "internal/bucket/suffix", "pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/server": {
		"internal/policy/denial", "internal/policy/match",
		"internal/explain/console", "internal/observe/summary", "internal/observe/chart", "internal/api/compare", "internal/api/dropin", "internal/engine/mirror", "internal/engine/evaluator",
		"internal/api/httpapi", "internal/api/intake", "internal/observe/proxies", "internal/redis/cluster", "internal/redis/redisconn",
		"internal/redis/redisstore", "internal/redis/sentinel", "internal/api/rlqs", "internal/explain/describe",
		"internal/observe/telemetry", "internal/observe/top", "internal/engine/usage", "pkg/emergency", "pkg/failure", "pkg/limit",
		"pkg/memstore", "pkg/policy", "pkg/rls",
	},
	"internal/observe/summary": {"internal/policy/denial", "internal/observe/top"},
	"internal/explain/console": {
		"internal/observe/chart", "internal/policy/denial", "internal/engine/evaluator", "internal/explain/lookup", "internal/policy/match", "internal/explain/describe",
		"internal/observe/summary", "internal/observe/top", "internal/engine/usage", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/explain/describe": {"internal/observe/summary", "internal/engine/evaluator", "internal/policy/match", "internal/bucket/queue", "pkg/limit", "pkg/policy"},
	"internal/observe/telemetry": {
		"internal/observe/summary", "internal/policy/denial", "internal/api/compare", "internal/engine/mirror", "internal/engine/evaluator", "internal/api/intake", "internal/policy/match",
		"internal/observe/proxies", "internal/redis/cluster", "internal/redis/redisstore", "internal/redis/sentinel",
		"internal/api/rlqs", "internal/observe/top", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy", "pkg/rls",
	},
	"internal/commands/accesslog": {},
	"internal/commands/drill": {
		"internal/commands/lab", "internal/redis/redisconn", "internal/commands/load", "pkg/failure", "pkg/policy", "scripts",
	},
	"internal/commands/drill/page": {"internal/observe/chart", "internal/commands/drill"},
	"internal/commands/envoyconf":  {"internal/policy/match", "internal/base/yamlfile"},
	"internal/commands/generate":   {"internal/policy/denial", "internal/policy/envoyregex", "internal/policy/match", "internal/observe/proxies", "internal/commands/envoyconf", "internal/commands/yamledit", "pkg/limit", "pkg/policy"},
	"internal/commands/yamledit":   {"internal/commands/envoyconf"},
	"internal/commands/lint": {
		"internal/policy/match", "internal/observe/proxies", "internal/commands/envoyconf", "internal/commands/report", "pkg/failure",
		"pkg/limit", "pkg/policy",
	},
	"internal/commands/load":  {},
	"internal/explain/lookup": {"internal/engine/evaluator", "internal/policy/match", "internal/observe/proxies", "internal/explain/describe", "pkg/policy"},
	"internal/commands/policytest": {
		"internal/policy/denial", "internal/engine/evaluator", "internal/explain/lookup", "internal/policy/match", "internal/explain/describe",
		"internal/commands/proxymodel", "internal/base/yamlfile", "pkg/failure", "pkg/policy",
	},
	"internal/commands/proxymodel": {
		"internal/engine/evaluator", "internal/policy/match", "internal/engine/receipt", "pkg/emergency", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy",
	},
	"internal/commands/preflight": {
		"internal/redis/redisconn", "internal/commands/report", "pkg/failure", "pkg/limit", "scripts",
	},
	"internal/commands/preview": {
		"internal/policy/match", "internal/observe/proxies", "internal/explain/describe", "internal/commands/generate", "pkg/limit", "pkg/policy",
	},
	"internal/commands/replay": {
		"internal/engine/evaluator", "internal/policy/match", "internal/bucket/refund", "internal/commands/accesslog", "internal/commands/proxymodel",
		"pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/commands/replay/output": {
		"internal/observe/chart", "internal/policy/match", "internal/explain/describe", "internal/commands/accesslog", "internal/commands/replay",
		"pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/commands/report":   {},
	"internal/bucket/suffix":     {},
	"internal/observe/top":       {},
	"internal/engine/usage":      {"internal/engine/evaluator", "internal/bucket/queue", "pkg/emergency", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy"},
	"internal/base/yamlfile":     {},
	"pkg/emergency":              {"pkg/failure", "pkg/limit", "pkg/memstore"},
	"pkg/failure":                {"internal/base/jitter", "internal/bucket/queue", "internal/bucket/reserve", "internal/bucket/suffix", "pkg/limit"},
	"pkg/limit":                  {"internal/bucket/slidinglog"},
	"internal/bucket/slidinglog": {},
	"pkg/memstore":               {"internal/bucket/refund", "internal/bucket/suffix", "pkg/failure", "pkg/limit"},
	"pkg/policy":                 {"internal/policy/denial", "internal/policy/fingerprint", "internal/policy/match", "internal/bucket/queue", "internal/base/yamlfile", "internal/bucket/suffix", "pkg/limit"},
	"pkg/rls":                    {"internal/policy/denial", "internal/engine/evaluator", "internal/api/intake", "internal/policy/match", "pkg/failure", "pkg/limit", "pkg/policy"},
	"scripts":                    {"internal/bucket/refund", "internal/bucket/slidinglog", "pkg/limit"},
}

// allowedLibraries lists which packages may import a library that the others do not need.
var allowedLibraries = map[string][]string{
	"github.com/redis/go-redis/": {
		"internal/redis/redisconn", "internal/redis/redisstore", "internal/redis/cluster", "internal/commands/lab", "internal/commands/preflight",
		"internal/commands/drill",
	},
	"github.com/prometheus/client_golang/": {"internal/observe/telemetry", "internal/api/dropin", "internal/server"},
	"github.com/rs/zerolog":                {"internal/observe/telemetry", "internal/server", "cmd/ratelimit"},
	"go.opentelemetry.io/":                 {"internal/observe/telemetry", "internal/server"},
	"google.golang.org/grpc": {
		"pkg/rls", "internal/api/intake", "internal/observe/telemetry", "internal/commands/load", "internal/api/compare", "internal/api/dropin", "internal/api/rlqs", "internal/server", "cmd/ratelimit",
	},
	"github.com/envoyproxy/go-control-plane": {
		"pkg/rls", "internal/commands/load", "internal/commands/lint", "internal/api/compare", "internal/api/dropin", "internal/api/rlqs", "internal/server",
	},
	"go.yaml.in/yaml/": {
		"internal/commands/envoyconf", "internal/commands/generate", "pkg/policy", "internal/base/yamlfile", "internal/commands/lint", "internal/api/dropin",
		"internal/commands/yamledit", "internal/commands/policytest",
	},
	"github.com/HdrHistogram/":   {"internal/commands/load"},
	"github.com/KimMachineGun/":  {"cmd/ratelimit"},
	"github.com/alecthomas/kong": {"cmd/ratelimit"},
}

// testOnly are packages that exist for tests and for people who try things out; no product package may import them.
var testOnly = []string{"test/lib/storetest", "test/", "tools/"}

type pkg struct {
	ImportPath string
	Imports    []string
}

// product returns every package of the module that ends up in the binary or is offered to others.
func product(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports", module+"...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	var all []pkg
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		p.ImportPath = strings.TrimPrefix(p.ImportPath, module)
		if !isTestOnly(p.ImportPath) {
			all = append(all, p)
		}
	}
	if len(all) < len(allowedImports) {
		t.Fatalf("go list found %d packages, want %d", len(all), len(allowedImports))
	}
	return all
}

func isTestOnly(path string) bool {
	return slices.ContainsFunc(testOnly, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}

func TestPackages_ImportOnlyWhatTheyMay(t *testing.T) {
	for _, p := range product(t) {
		allowed, known := allowedImports[p.ImportPath]
		if !known {
			t.Errorf("%s is not listed: add it to allowedImports and to docs/internals/architecture.md", p.ImportPath)
			continue
		}
		for _, imported := range p.Imports {
			own, ok := strings.CutPrefix(imported, module)
			if ok && !slices.Contains(allowed, own) {
				t.Errorf("%s imports %s, it may import only %v", p.ImportPath, own, allowed)
			}
		}
	}
}

func TestPackages_KeepLibrariesOut(t *testing.T) {
	for _, p := range product(t) {
		for _, imported := range p.Imports {
			for library, users := range allowedLibraries {
				if strings.HasPrefix(imported, library) && !slices.Contains(users, p.ImportPath) {
					t.Errorf("%s imports %s, only %v may", p.ImportPath, imported, users)
				}
			}
		}
	}
}

// The tools are commands for operators, and the service must work without them.
func TestServer_DependsOnNoTool(t *testing.T) {
	for _, path := range strings.Fields(output(t, "go", "list", "-deps", "./internal/server")) {
		if strings.HasPrefix(path, module+"internal/commands/") {
			t.Errorf("internal/server depends on %s: move what both need out of internal/commands", path)
		}
	}
}
