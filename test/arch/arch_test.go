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

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const module = "github.com/honestlimit/ratelimit/"

// layers has the folders of each layer, lowest first, as docs/internals/architecture.md describes them.
var layers = [][]string{
	{"internal/base", "deploy/redis"},
	{"pkg/limit", "scripts"},
	{"internal/policy", "pkg/policy"},
	{"internal/engine", "pkg/failure", "pkg/memstore", "pkg/emergency"},
	{"internal/redis"},
	{"internal/api", "pkg/rls"},
	{"internal/observe"},
	{"internal/explain"},
	{"internal/server"},
	{"internal/commands", "cmd/ratelimit"},
}

// allowedLibraries lists the folders that may import a library that the others do not need.
var allowedLibraries = map[string][]string{
	"github.com/redis/go-redis/":             {"internal/redis", "internal/commands"},
	"github.com/prometheus/client_golang/":   {"internal/api/dropin", "internal/observe/telemetry", "internal/server"},
	"github.com/rs/zerolog":                  {"internal/observe/telemetry", "internal/server", "cmd/ratelimit"},
	"go.opentelemetry.io/":                   {"internal/observe/telemetry", "internal/server"},
	"github.com/envoyproxy/go-control-plane": {"internal/api", "pkg/rls", "internal/server", "internal/commands"},
	"google.golang.org/grpc": {
		"internal/api", "pkg/rls", "internal/observe/telemetry", "internal/server", "internal/commands", "cmd/ratelimit",
	},
	"go.yaml.in/yaml/":           {"internal/base/yamlfile", "pkg/policy", "internal/api/dropin", "internal/commands"},
	"github.com/HdrHistogram/":   {"internal/commands/load"},
	"github.com/KimMachineGun/":  {"cmd/ratelimit"},
	"github.com/alecthomas/kong": {"cmd/ratelimit"},
}

// testOnly are the folders for tests and for people who try things out. They are in no layer.
var testOnly = []string{"test", "tools"}

type pkg struct {
	ImportPath string
	Imports    []string
}

// product returns every package of the module that ends up in the binary or is offered to others.
func product(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports", module+"...")
	cmd.Dir = kit.Root(t)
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
		if !isIn(p.ImportPath, testOnly) {
			all = append(all, p)
		}
	}
	if len(all) < len(layers) {
		t.Fatalf("go list found %d packages, want at least %d", len(all), len(layers))
	}
	return all
}

// isIn tells whether path is one of the folders, or below one.
func isIn(path string, folders []string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return strings.HasPrefix(path+"/", folder+"/") })
}

// layerOf returns the index in layers, or -1.
func layerOf(path string) int {
	return slices.IndexFunc(layers, func(folders []string) bool { return isIn(path, folders) })
}

func TestPackages_ImportOnlyTheirLayerAndThoseBelow(t *testing.T) {
	for _, p := range product(t) {
		layer := layerOf(p.ImportPath)
		if layer < 0 {
			t.Errorf("%s is in no layer: move it into one of %v", p.ImportPath, layers)
			continue
		}
		for _, imported := range p.Imports {
			switch own, isOwn := strings.CutPrefix(imported, module); {
			case !isOwn:
			case isIn(own, testOnly):
				t.Errorf("%s imports %s, which is not part of the product", p.ImportPath, own)
			case layerOf(own) > layer:
				t.Errorf("%s imports %s, which is in a higher layer: move what both need down", p.ImportPath, own)
			}
		}
	}
}

func TestPackages_KeepLibrariesOut(t *testing.T) {
	for _, p := range product(t) {
		for _, imported := range p.Imports {
			for library, users := range allowedLibraries {
				if strings.HasPrefix(imported, library) && !isIn(p.ImportPath, users) {
					t.Errorf("%s imports %s, only %v may", p.ImportPath, imported, users)
				}
			}
		}
	}
}

// The layers alone would let pkg/rls bring a Redis client into every program that embeds it.
func TestPackages_ForEmbeddersLinkNoRedisAndNoTelemetry(t *testing.T) {
	unwanted := []string{"github.com/redis", "github.com/prometheus", "github.com/rs/zerolog", "go.opentelemetry.io"}
	for _, path := range strings.Fields(output(t, "go", "list", "-deps", "./pkg/...")) {
		if isIn(path, unwanted) {
			t.Errorf("pkg/ depends on %s, so every program that embeds it would too", path)
		}
	}
}
