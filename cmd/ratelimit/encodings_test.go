package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestCommands_ReadFilesInUTF8AndUTF16(t *testing.T) {
	files := map[string]string{
		"policies.yaml": `{"domain": "shop", "policies": [{"endpoint_id": "a", "match": {"path": "\/a"}, ` +
			`"sliding_window": {"limit": 1, "window": "1s"}, "fail_mode": "fail_open"}]}`,
		"tests.yaml": `{"tests": [{"name": "größe", "steps": [{"request": "GET \/a", "expect": 200}, {"request": "GET /a", "expect": 429}]}]}`,
		"envoy.yaml": kit.Read(t, "../../envoy/playground.yaml"),
	}
	t.Chdir(t.TempDir())
	outputs := func(e encoding.Encoding) (all []string) {
		for name, text := range files {
			encoded, err := e.NewEncoder().String(text)
			kit.Check(t, err)
			kit.Write(t, name, encoded)
		}
		for _, args := range [][]string{
			{"check", "policies.yaml"},
			{"test", "--policies", "policies.yaml", "tests.yaml"},
			{"generate", "envoy", "--policies", "policies.yaml", "--service", "127.0.0.1:8081", "--into", "envoy.yaml"},
		} {
			r := ratelimit(t, args...)
			if r.code != 0 {
				t.Fatalf("%v, in %v: %+v", args, e, r)
			}
			all = append(all, r.out)
		}
		return all
	}
	latin1 := ratelimit(t, "test", "--policies", policyFile(t, files["policies.yaml"]), policyFile(t, "tests: [{name: gr\xf6\xdfe}]"))
	if latin1.code != 1 || !strings.Contains(latin1.errOut, "save the file as UTF-8") {
		t.Errorf("a test file in Latin-1: %+v", latin1)
	}
	want := outputs(unicode.UTF8)
	for _, e := range []encoding.Encoding{unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)} {
		if diff := cmp.Diff(want, outputs(e)); diff != "" {
			t.Errorf("%v (-UTF-8 +got):\n%s", e, diff)
		}
	}
}
