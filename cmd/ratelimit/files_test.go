package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

const (
	ownLimits    = "domain: shop\npolicies:\n- {endpoint_id: a, descriptor: [{key: a}], always: deny}\n"
	dropInLimits = "domain: shop\ndescriptors:\n- {key: ip, value: 192.0.2.7, rate_limit: {unit: day, requests_per_unit: 1}}\n"
	configMap    = "kind: ConfigMap\ndata:\n  notes: none\n  shop.yaml: "
)

type fileTree map[string]string

func (f fileTree) write(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range f {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestInput_IsReadOrReported(t *testing.T) {
	block := func(text string) string { return configMap + strings.ReplaceAll("|\n"+text, "\n", "\n    ") }
	overlay := func(text string) fileTree { return fileTree{"config/sub/a": dropInLimits, "overlay": text} }
	for name, c := range map[string]struct {
		files fileTree
		args  string
		code  int
		want  string
	}{
		"two paths":        {fileTree{"a,b": ownLimits, "c": mesh}, "explain --policies @a,b --policies @c a=1", 1, "mesh, shop"},
		"one file twice":   {fileTree{"a.yaml": ownLimits}, "check @ @a.yaml", 0, "a.yaml:3"},
		"JSON":             {fileTree{"a.yaml": ownLimits, "b.json": "{}"}, "check @", 0, "b.json: the file is not read"},
		"subdirectory":     {fileTree{"a.yaml": ownLimits, "b/c.yaml": mesh}, "check @", 1, "b: subdirectories are not"},
		"ConfigMap":        {fileTree{"a": block("---\n" + ownLimits)}, "check @a", 0, "a:8)"},
		"ConfigMap error":  {fileTree{"a": block(ownLimits + "colour: red")}, "check @a", 1, "a:8:5: unknown key"},
		"ConfigMap key":    {fileTree{"a": block(ownLimits)}, "check @a", 0, `a:3:3: "notes" is not read`},
		"ConfigMap rules":  {fileTree{"a": block(dropInLimits)}, "check @a", 0, "a:7)"},
		"ConfigMap string": {fileTree{"a": configMap + strconv.Quote(dropInLimits)}, "check @a", 0, "a:4)"},
		"ConfigMap empty":  {fileTree{"a": configMap}, "check @a", 1, "no ConfigMap"},
		"beside":           {fileTree{"config/a": dropInLimits, "config.env": "A=b"}, "check @config", 0, "config.env: the file is not"},
		"metric name":      {overlay("- {rule: ip_192_0_2_7, fail_mode: fail_closed}"), "import @config/sub/a", 0, "fail_mode: fail_closed"},
		"fallback":         {overlay("- {fail_mode: fail_open, fallback_rate_per_process: 7/s}"), "import @config", 0, "process: 7/s"},
		"no rule":          {overlay("- {rule: b, fail_mode: fail_closed}"), "check @config", 0, "overlay:1: the overlay entry has no"},
		"second document":  {overlay("[]\n---\n- {}"), "check @config", 0, "overlay:3: only the first"},
		"invalid overlay":  {overlay("- {fail_mode: maybe}"), "check @config", 1, "overlay:1: fail_mode"},
		"quoted number":    {fileTree{"a": strings.Replace(dropInLimits, "1}", "'1'}", 1)}, "check @a", 1, "without quotes"},
		"large for lint":   {fileTree{"a": strings.Repeat("#", 8<<20+1)}, "lint @a", 1, "larger than 8 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := c.files.write(t)
			t.Setenv("RUNTIME_ROOT", dir)
			if c.files["overlay"] != "" {
				t.Setenv("RATELIMIT_OVERLAY", filepath.Join(dir, "overlay"))
			}
			if name == "large for lint" {
				t.Setenv("RUNTIME_ROOT", "")
			}
			got := ratelimit(t, strings.Fields(strings.ReplaceAll(c.args, "@", dir+"/"))...)
			if got.code != c.code || !strings.Contains(unwrapped(got.out+got.errOut), c.want) {
				t.Errorf("got %+v, want exit code %d and %q", got, c.code, c.want)
			}
		})
	}
}

func TestInput_ServeLoadsEveryPathAndLogsWhatItSkips(t *testing.T) {
	t.Parallel()
	dir := fileTree{"a.yaml": ownLimits, "b.json": "{}"}.write(t)
	overridden := []string{"RATELIMIT_POLICIES=" + filepath.Join(dir, "missing")}
	s := startServe(t, overridden, "--policies", dir, "--policies", policyFile(t, mesh))
	s.awaitLog(t, map[string]any{"message": "part of the configuration has no effect"})
	for _, domain := range []string{"mesh", "shop"} {
		s.awaitLog(t, map[string]any{"message": "enforcing", "domain": domain})
	}
}
