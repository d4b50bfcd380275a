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
// docs/architecture.md.
var allowedImports = map[string][]string{
	"pkg/limit":                 {},
	"pkg/policy":                {"pkg/limit"},
	"pkg/emergency":             {"internal/evaluator", "pkg/limit", "internal/failure", "pkg/memstore"},
	"internal/failure":          {"pkg/limit"},
	"pkg/failure":               {"internal/evaluator", "internal/failure", "pkg/limit"},
	"internal/evaluator":        {"pkg/limit", "pkg/policy", "internal/failure"},
	"pkg/rls":                   {"internal/evaluator", "pkg/limit", "pkg/policy", "internal/failure"},
	"scripts":                   {"pkg/limit"},
	"envoy":                     {},
	"pkg/memstore":              {"pkg/limit", "internal/failure"},
	"internal/redis/redisconn":  {},
	"internal/redis/redisstore": {"pkg/limit", "internal/failure", "scripts", "internal/redis/redisconn"},
	"internal/redis/sentinel":   {"internal/failure", "internal/redis/redisconn"},
	"internal/redis/cluster":    {"pkg/limit", "internal/failure", "internal/redis/redisconn", "internal/redis/redisstore"},
	"internal/tools/load":       {},
	"internal/quota":            {"pkg/limit"},
	"internal/rlqs":             {"pkg/limit", "pkg/policy", "internal/failure", "internal/quota", "internal/evaluator"},
	"internal/usage":            {"pkg/limit", "pkg/policy", "internal/failure", "internal/evaluator"},
	"internal/httpapi":          {"pkg/limit", "pkg/policy", "internal/failure", "internal/evaluator", "internal/usage"},
	"internal/compare":          {"pkg/rls"},
	"internal/dropin":           {"pkg/limit", "pkg/policy", "internal/failure", "internal/evaluator", "pkg/rls", "internal/redis/redisconn"},
	"internal/tools/generate":   {"pkg/limit", "pkg/policy"},
	"internal/tools/report":     {},
	"internal/tools/lint":       {"pkg/limit", "pkg/policy", "internal/failure", "internal/tools/report"},
	"internal/tools/preflight":  {"pkg/limit", "internal/failure", "scripts", "internal/redis/redisconn", "internal/tools/report"},
	"internal/tools/drill": {
		"pkg/policy", "internal/failure", "scripts", "internal/redis/redisconn", "internal/tools/load", "internal/lab",
	},
	"internal/tools/drill/page": {"internal/failure", "internal/tools/drill"},
	"internal/lab":              {"deploy/redis", "internal/redis/redisconn"},
	"deploy/redis":              {},
	"internal/top":              {},
	"internal/telemetry": {
		"pkg/limit", "pkg/policy", "internal/failure", "pkg/rls", "pkg/memstore", "internal/redis/redisstore",
		"internal/redis/sentinel", "internal/redis/cluster", "internal/compare", "internal/rlqs", "internal/top", "internal/evaluator",
	},
	"internal/server/describe": {"pkg/limit", "pkg/policy", "internal/evaluator"},
	"internal/server": {
		"internal/evaluator", "internal/httpapi", "internal/usage",
		"pkg/limit", "pkg/policy", "internal/failure", "pkg/emergency", "pkg/rls", "pkg/memstore",
		"internal/redis/redisconn", "internal/redis/redisstore", "internal/redis/sentinel", "internal/redis/cluster", "internal/telemetry",
		"internal/tools/drill", "internal/tools/drill/page", "internal/compare", "internal/dropin", "internal/rlqs",
		"internal/server/describe", "internal/top",
	},
	"cmd/ratelimit": {
		"internal/usage",
		"pkg/limit", "pkg/policy", "internal/failure", "internal/server", "internal/server/describe", "internal/redis/redisconn",
		"internal/telemetry", "internal/dropin", "internal/tools/load", "internal/tools/preflight", "internal/tools/drill",
		"internal/tools/drill/page", "internal/tools/report", "internal/tools/lint", "internal/evaluator", "internal/tools/generate",
		"internal/top",
	},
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
		"pkg/rls", "internal/telemetry", "internal/tools/load", "internal/compare", "internal/dropin", "internal/rlqs", "internal/server", "cmd/ratelimit",
	},
	"github.com/envoyproxy/go-control-plane": {
		"pkg/rls", "internal/tools/load", "internal/tools/lint", "internal/compare", "internal/dropin", "internal/rlqs", "internal/server",
	},
	"go.yaml.in/yaml/":           {"internal/tools/generate", "pkg/policy", "internal/tools/lint", "internal/dropin"},
	"github.com/HdrHistogram/":   {"internal/tools/load"},
	"github.com/KimMachineGun/":  {"cmd/ratelimit"},
	"github.com/alecthomas/kong": {"cmd/ratelimit"},
}

// testOnly are packages that exist for tests and for people who try things out; no product package may import them.
var testOnly = []string{"internal/storetest", "test/"}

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
			t.Errorf("%s is not listed: add it to allowedImports and to docs/architecture.md", p.ImportPath)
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
