package lint_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lint"
)

func TestRun_ReadsTheFilesThatGenerateReads(t *testing.T) {
	var data any
	if err := yaml.Unmarshal([]byte(sound), &data); err != nil {
		t.Fatal(err)
	}
	encoded, err := json.Marshal(data)
	if err != nil {
		t.Fatal(err)
	}
	compact := string(encoded)
	dump := `{"@type": "type.googleapis.com/envoy.admin.v3.ConfigDump", ` + compact[1:]
	for name, content := range map[string]string{
		"slash.yaml":        edited(t, sound, "prefix: /", `prefix: "\/"`),
		"nested.yaml":       edited(t, sound, "  - address", "  - - address", "    filter_chains:\n    - filters:\n      -", "      filter_chains:\n      - filters:\n        -"),
		"nested-route.yaml": edited(t, sound, "routes: [", "routes: [[", "app}}]", "app}}]]"),
		"windows.yaml":      "\ufeff" + strings.ReplaceAll(sound, "\n", "\r\n"),
		"bare-key.json":     edited(t, compact, `"timeout":`, "timeout:", `"use_remote_address":`, "use_remote_address:"),
		"final-comma.json":  edited(t, compact, `"prefix":"/"`, `"prefix":"\/",`),
		"repeated-key.json": compact[:len(compact)-1] + `,"static_resources":{"clusters":[{"name":"app"}]}}`,
		"bom.json":          "\ufeff" + edited(t, compact, `"all"`, `"\ud83d\ude00"`),
		"bom-dump.json":     "\ufeff" + dump + strings.Repeat(" ", 8<<20),
	} {
		file := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := lint.Run(lint.Config{Files: []string{file}}); err != nil || got.Routes != 1 || len(got.Results) > 0 {
			t.Errorf("%s: got %+v, %v, want one route without findings", name, got, err)
		}
	}
}

func TestRun_NamesTheLineOfAByteThatIsNotUTF8(t *testing.T) {
	file := filepath.Join(t.TempDir(), "envoy.yaml")
	if err := os.WriteFile(file, []byte("\n# caf\xe9\n"+sound), 0o600); err != nil {
		t.Fatal(err)
	}
	const want = "line 2, column 6: this byte is not UTF-8: save the file as UTF-8"
	if _, err := lint.Run(lint.Config{Files: []string{file}}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
