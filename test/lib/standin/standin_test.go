//go:build slow

package standin_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// Envoy goes on accepting the tokens of an issuer that was opened again, and nobody else can read its key.
func TestIssuer_KeepsItsKey(t *testing.T) {
	dir := t.TempDir()
	issuer := kit.Issuer(t, dir)
	text, err := issuer.Token("acme", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := standin.OpenIssuer(dir); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(dir, standin.KeySetFile))
	if err != nil {
		t.Fatal(err)
	}
	var set jose.JSONWebKeySet
	if err := json.Unmarshal(data, &set); err != nil {
		t.Fatal(err)
	}
	parsed, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		t.Fatal(err)
	}
	var claims jwt.Claims
	if err := parsed.Claims(set, &claims); err != nil || claims.Subject != "acme" {
		t.Errorf("subject %q, %v, want acme", claims.Subject, err)
	}
	info, err := os.Stat(filepath.Join(dir, standin.KeyFile))
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode().Perm(); got != 0o600 {
		t.Errorf("the key's mode is %v, want 0600", got)
	}
}
