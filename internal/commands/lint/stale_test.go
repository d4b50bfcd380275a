package lint_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestRun_NotesADenylistThatMissesUncoveredPaths(t *testing.T) {
	const ocr = "domain: mesh\npolicies: [{endpoint_id: ocr, match: {path: /ocr}, always: deny}]\n"
	listed := load(t, ocr+"overrides: [{when: {client_address: 203.0.113.0/24}, always: deny}]")
	for send, want := range map[generate.Send]string{generate.SendMatching: "denylist", generate.SendAll: ""} {
		g, err := generate.New(load(t, ocr).Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081, Send: send})
		if err != nil {
			t.Fatal(err)
		}
		notes(t, string(send), listed, g.Envoy(), want)
	}
}
