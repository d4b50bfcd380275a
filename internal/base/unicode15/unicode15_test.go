package unicode15_test

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/base/unicode15"
)

// The digests are those of strings.ToLower, strings.ToUpper and strconv.Quote in Go 1.26.
func TestEveryCharacter_HasTheResultOfGo126(t *testing.T) {
	var all strings.Builder
	for r := range rune(unicode.MaxRune + 1) {
		all.WriteRune(r)
	}
	for _, c := range []struct{ name, result, want string }{
		{"ToLower", strings.Map(unicode15.ToLower, all.String()), "5d2935329bc0"},
		{"ToUpper", strings.Map(unicode15.ToUpper, all.String()), "4493e54c2b3f"},
		{"EscapeNewer", unicode15.EscapeNewer(strconv.Quote(all.String())), "816110a5962b"},
	} {
		if got := fmt.Sprintf("%.6x", sha256.Sum256([]byte(c.result))); got != c.want {
			t.Errorf("with Unicode %s, %s has the digest %s, want %s. Buckets and hashes depend on it, so keep the digest",
				unicode.Version, c.name, got, c.want)
		}
	}
}

func TestEscapeNewer_KeepsOlderCharacters(t *testing.T) {
	if got, want := unicode15.EscapeNewer("\"é\ua7cb\U0001fae9\""), `"é\ua7cb\U0001fae9"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
