package httpapi

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net/http"
	"os"
	"strings"
	"unicode"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// authorize checks the bearer token. It reads the file each time, so a removed token stops working immediately.
func (h *Handler) authorize(r *http.Request) (bool, error) {
	if h.cfg.TokenFile == "" {
		return true, nil
	}
	tokens, err := readTokens(h.cfg.TokenFile)
	if wasBroken := h.tokenFileBroken.Swap(err != nil); err != nil {
		if !wasBroken {
			h.cfg.TokenFileFailed(err)
		}
		return false, err
	}
	scheme, sent, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	// Hashes have equal lengths, so the comparison does not reveal the length of a token either.
	got, equal := sha256.Sum256([]byte(strings.TrimFunc(sent, isInvisible))), 0
	for _, token := range tokens {
		want := sha256.Sum256([]byte(token))
		equal |= subtle.ConstantTimeCompare(got[:], want[:])
	}
	return equal == 1 && strings.EqualFold(scheme, "Bearer"), nil
}

// readTokens reads a file in UTF-8, or in UTF-16 with a byte order mark, with the line endings of any system.
func readTokens(path string) (tokens []string, err error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, _, err := transform.String(encoding.BOMOverride(transform.Nop), string(content))
	if err != nil {
		return nil, fmt.Errorf("decoding %s: %w", path, err)
	}
	for line := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '\n' || c == '\r' }) {
		switch line = strings.TrimFunc(strings.TrimPrefix(line, misreadBOM), isInvisible); {
		case strings.Contains(line, "\x00"):
			return nil, fmt.Errorf("%s is not text in UTF-8, or in UTF-16 with a byte order mark: save it as UTF-8", path)
		case line != "" && line[0] != '#':
			tokens = append(tokens, line)
		}
	}
	if tokens == nil {
		return nil, fmt.Errorf("%s holds no token", path)
	}
	return tokens, nil
}

// misreadBOM is the byte order mark of UTF-8 after an editor has taken it for Latin-1.
const misreadBOM = "\u00ef\u00bb\u00bf"

// isInvisible includes the byte order mark, which is also in the middle of files that were joined.
func isInvisible(c rune) bool { return unicode.In(c, unicode.White_Space, unicode.Cc, unicode.Cf) }
