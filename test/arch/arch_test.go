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
		"internal/console", "internal/summary", "internal/tools/policytest",
		"internal/dropin", "internal/evaluator", "internal/match", "internal/redis/redisconn", "internal/server",
		"internal/server/describe", "internal/telemetry", "internal/tools/drill", "internal/tools/drill/page",
		"internal/tools/generate", "internal/tools/lint", "internal/tools/load", "internal/tools/preflight",
		"internal/tools/accesslog", "internal/lookup", "internal/tools/replay", "internal/tools/replay/output",
		"internal/tools/preview", "internal/tools/report", "internal/top", "internal/usage", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"deploy/redis":           {},
	"envoy":                  {},
	"internal/chart":         {"pkg/failure"},
	"internal/compare":       {"pkg/rls"},
	"internal/denial":        {},
	"internal/dropin":        {"internal/redis/redisconn", "pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/dropin/mirror": {"pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/evaluator": {
		"internal/denial", "internal/dropin/mirror", "internal/match", "internal/receipt", "internal/suffix", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/fingerprint": {},
	"internal/envoyregex":  {"internal/match"},
	"internal/httpapi": {
		"internal/evaluator", "internal/match", "internal/receipt", "internal/usage", "pkg/failure", "pkg/limit",
		"pkg/policy",
	},
	"internal/intake":  {"internal/rawio"},
	"internal/rawio":   {},
	"internal/lab":     {"deploy/redis", "internal/redis/redisconn"},
	"internal/match":   {},
	"internal/proxies": {"internal/envoyregex", "internal/evaluator", "internal/fingerprint", "internal/match", "internal/queue", "pkg/limit", "pkg/policy"},
	"internal/queue":   {"pkg/limit"},
	"internal/quota":   {"pkg/limit"},
	"internal/receipt": {"internal/match", "pkg/limit"},
	"internal/jitter":  {},
	"internal/redis/cluster": {
		"internal/jitter", "internal/redis/redisconn", "internal/redis/redisstore", "internal/redis/releases", "internal/suffix",
		"pkg/failure", "pkg/limit",
	},
	"internal/redis/redisconn":  {"internal/jitter", "internal/rawio"},
	"internal/redis/redisstore": {"internal/jitter", "internal/redis/redisconn", "internal/reserve", "internal/suffix", "pkg/failure", "pkg/limit", "scripts"},
	"internal/redis/releases":   {"internal/redis/redisconn", "pkg/failure", "pkg/limit"},
	"internal/redis/sentinel":   {"internal/redis/redisconn"},
	"internal/refund":           {"internal/slidinglog", "pkg/limit"},
	"internal/reserve":          {"internal/suffix", "pkg/limit"},
	"internal/rlqs":             {"internal/evaluator", "internal/quota", "internal/suffix", "pkg/failure", "pkg/limit", "pkg/policy"},
	"internal/server": {
		"internal/denial", "internal/match",
		"internal/console", "internal/summary", "internal/chart", "internal/compare", "internal/dropin", "internal/dropin/mirror", "internal/evaluator",
		"internal/httpapi", "internal/intake", "internal/proxies", "internal/redis/cluster", "internal/redis/redisconn",
		"internal/redis/redisstore", "internal/redis/sentinel", "internal/rlqs", "internal/server/describe",
		"internal/telemetry", "internal/top", "internal/usage", "pkg/emergency", "pkg/failure", "pkg/limit",
		"pkg/memstore", "pkg/policy", "pkg/rls",
	},
	"internal/summary": {"internal/denial", "internal/top"},
	"internal/console": {
		"internal/chart", "internal/denial", "internal/evaluator", "internal/lookup", "internal/match", "internal/server/describe",
		"internal/summary", "internal/top", "internal/usage", "pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/server/describe": {"internal/summary", "internal/evaluator", "internal/match", "internal/queue", "pkg/limit", "pkg/policy"},
	"internal/telemetry": {
		"internal/summary", "internal/denial", "internal/compare", "internal/dropin/mirror", "internal/evaluator", "internal/intake", "internal/match",
		"internal/proxies", "internal/redis/cluster", "internal/redis/redisstore", "internal/redis/sentinel",
		"internal/rlqs", "internal/top", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy", "pkg/rls",
	},
	"internal/tools/accesslog": {},
	"internal/tools/drill": {
		"internal/lab", "internal/redis/redisconn", "internal/tools/load", "pkg/failure", "pkg/policy", "scripts",
	},
	"internal/tools/drill/page": {"internal/chart", "internal/tools/drill"},
	"internal/tools/envoyconf":  {"internal/match", "internal/yamlfile"},
	"internal/tools/generate":   {"internal/denial", "internal/envoyregex", "internal/match", "internal/proxies", "internal/tools/envoyconf", "internal/tools/yamledit", "pkg/limit", "pkg/policy"},
	"internal/tools/yamledit":   {"internal/tools/envoyconf"},
	"internal/tools/lint": {
		"internal/match", "internal/proxies", "internal/tools/envoyconf", "internal/tools/report", "pkg/failure",
		"pkg/limit", "pkg/policy",
	},
	"internal/tools/load": {},
	"internal/lookup":     {"internal/evaluator", "internal/match", "internal/proxies", "internal/server/describe", "pkg/policy"},
	"internal/tools/policytest": {
		"internal/denial", "internal/evaluator", "internal/lookup", "internal/match", "internal/server/describe",
		"internal/tools/proxymodel", "internal/yamlfile", "pkg/failure", "pkg/policy",
	},
	"internal/tools/proxymodel": {
		"internal/evaluator", "internal/match", "internal/receipt", "pkg/emergency", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy",
	},
	"internal/tools/preflight": {
		"internal/redis/redisconn", "internal/tools/report", "pkg/failure", "pkg/limit", "scripts",
	},
	"internal/tools/preview": {
		"internal/match", "internal/proxies", "internal/server/describe", "internal/tools/generate", "pkg/limit", "pkg/policy",
	},
	"internal/tools/replay": {
		"internal/evaluator", "internal/match", "internal/refund", "internal/tools/accesslog", "internal/tools/proxymodel",
		"pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/tools/replay/output": {
		"internal/chart", "internal/match", "internal/server/describe", "internal/tools/accesslog", "internal/tools/replay",
		"pkg/failure", "pkg/limit", "pkg/policy",
	},
	"internal/tools/report": {},
	"internal/suffix":       {},
	"internal/top":          {},
	"internal/usage":        {"internal/evaluator", "internal/queue", "pkg/emergency", "pkg/failure", "pkg/limit", "pkg/memstore", "pkg/policy"},
	"internal/yamlfile":     {},
	"pkg/emergency":         {"pkg/failure", "pkg/limit", "pkg/memstore"},
	"pkg/failure":           {"internal/jitter", "internal/queue", "internal/reserve", "internal/suffix", "pkg/limit"},
	"pkg/limit":             {"internal/slidinglog"},
	"internal/slidinglog":   {},
	"pkg/memstore":          {"internal/refund", "internal/suffix", "pkg/failure", "pkg/limit"},
	"pkg/policy":            {"internal/denial", "internal/fingerprint", "internal/match", "internal/queue", "internal/yamlfile", "internal/suffix", "pkg/limit"},
	"pkg/rls":               {"internal/denial", "internal/evaluator", "internal/intake", "internal/match", "pkg/failure", "pkg/limit", "pkg/policy"},
	"scripts":               {"internal/refund", "internal/slidinglog", "pkg/limit"},
}

// allowedLibraries lists which packages may import a library that the others do not need.
var allowedLibraries = map[string][]string{
	"github.com/redis/go-redis/": {
		"internal/redis/redisconn", "internal/redis/redisstore", "internal/redis/cluster", "internal/lab", "internal/tools/preflight",
		"internal/tools/drill",
	},
	"github.com/prometheus/client_golang/": {"internal/telemetry", "internal/dropin", "internal/server"},
	"github.com/rs/zerolog":                {"internal/telemetry", "internal/server", "cmd/ratelimit"},
	"go.opentelemetry.io/":                 {"internal/telemetry", "internal/server"},
	"google.golang.org/grpc": {
		"pkg/rls", "internal/intake", "internal/telemetry", "internal/tools/load", "internal/compare", "internal/dropin", "internal/rlqs", "internal/server", "cmd/ratelimit",
	},
	"github.com/envoyproxy/go-control-plane": {
		"pkg/rls", "internal/tools/load", "internal/tools/lint", "internal/compare", "internal/dropin", "internal/rlqs", "internal/server",
	},
	"go.yaml.in/yaml/": {
		"internal/tools/envoyconf", "internal/tools/generate", "pkg/policy", "internal/yamlfile", "internal/tools/lint", "internal/dropin",
		"internal/tools/yamledit", "internal/tools/policytest",
	},
	"github.com/HdrHistogram/":   {"internal/tools/load"},
	"github.com/KimMachineGun/":  {"cmd/ratelimit"},
	"github.com/alecthomas/kong": {"cmd/ratelimit"},
}

// testOnly are packages that exist for tests and for people who try things out; no product package may import them.
var testOnly = []string{"internal/storetest", "test/", "tools/"}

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
		if strings.HasPrefix(path, module+"internal/tools/") {
			t.Errorf("internal/server depends on %s: move what both need out of internal/tools", path)
		}
	}
}
