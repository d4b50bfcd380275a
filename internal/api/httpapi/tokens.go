package httpapi

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
)

// readOnlyMark stands before a read-only token. It begins like a comment, so the line grants nothing if the mark is
// misspelt. No ordinary comment begins like this.
const readOnlyMark = "#!read-only"

var (
	// misspeltMark matches a line that is meant to have the mark. Without the #, the whole line would be a token that can
	// write, and the holder of the read-only token could guess it.
	misspeltMark = regexp.MustCompile(`(?i)^#\s*!|^([^#\w]*read.?only\W*\s|[^#].*\s\W*read.?only\W*$)`)
	// loneMark matches a mark that is meant for the token on another line.
	loneMark = regexp.MustCompile(`(?i)^#!read.?only\W*$`)
	// notASCII keeps a comment in another encoding from becoming a token that could be guessed.
	notASCII = regexp.MustCompile(`[^\t -~]`)
)

// access is what a token allows.
type access uint8

const (
	noAccess access = 1 + iota
	readAccess
	fullAccess
)

// tokenFile is what a token file says.
type tokenFile struct {
	full, readOnly []string
	// ignoredLine is the number of the first line with a misspelt mark, 0 if there is none.
	ignoredLine int
}

// authorize checks the bearer token. It reads the file each time, so a removed token stops working immediately.
func (h *Handler) authorize(r *http.Request) (access, error) {
	if h.cfg.TokenFile == "" {
		return fullAccess, nil
	}
	tokens, err := h.tokens()
	if wasBroken := h.tokenFileBroken.Swap(err != nil); err != nil {
		if !wasBroken {
			h.cfg.TokenFileFailed(err)
		}
		return noAccess, err
	}
	scheme, sent, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	sent = strings.TrimFunc(sent, isInvisible)
	switch isReadOnly, isFull := hasToken(tokens.readOnly, sent), hasToken(tokens.full, sent); {
	case !strings.EqualFold(scheme, "Bearer"):
		return noAccess, nil
	case isReadOnly: // This wins if the token is also there without the mark.
		return readAccess, nil
	case isFull:
		return fullAccess, nil
	default:
		return noAccess, nil
	}
}

// hasToken compares in constant time. Hashes have equal lengths, so it does not reveal the length of a token either.
func hasToken(tokens []string, sent string) bool {
	got, equal := sha256.Sum256([]byte(sent)), 0
	for _, token := range tokens {
		want := sha256.Sum256([]byte(token))
		equal |= subtle.ConstantTimeCompare(got[:], want[:])
	}
	return equal == 1
}

// tokens reads the token file, and reports an ignored line once.
func (h *Handler) tokens() (tokenFile, error) {
	tokens, err := readTokens(h.cfg.TokenFile)
	if line := int64(tokens.ignoredLine); h.ignoredLine.Swap(line) != line && line != 0 {
		h.cfg.TokenIgnored(fmt.Errorf("%s:%d: write a read-only token as %q", h.cfg.TokenFile, line, readOnlyMark+" TOKEN"))
	}
	return tokens, err
}

// readTokens reads a file with the line endings of any system.
func readTokens(path string) (tokens tokenFile, err error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return tokenFile{}, err
	}
	for i, line := range strings.Split(lineEndings.Replace(string(textfile.Decode(content))), "\n") {
		line = strings.TrimFunc(line, isInvisible)
		words := strings.FieldsFunc(line, isInvisible)
		switch spaced := strings.Join(words, " "); {
		case len(words) == 2 && words[0] == readOnlyMark:
			tokens.readOnly = append(tokens.readOnly, words[1])
		case loneMark.MatchString(line):
			return tokenFile{}, fmt.Errorf("%s:%d: put the token on the same line, after %s", path, i+1, readOnlyMark)
		case misspeltMark.MatchString(spaced):
			tokens.ignoredLine = cmp.Or(tokens.ignoredLine, i+1)
		case line == "" || line[0] == '#':
		case notASCII.MatchString(line):
			return tokenFile{}, fmt.Errorf("%s:%d: a token must be printable ASCII: replace it, or if the file has "+
				"another encoding, save it as UTF-8", path, i+1)
		default:
			tokens.full = append(tokens.full, line)
		}
	}
	if tokens.full == nil && tokens.readOnly == nil {
		return tokens, fmt.Errorf("%s holds no token", path)
	}
	return tokens, nil
}

var lineEndings = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// isInvisible includes the byte order mark, which is also in the middle of files that were joined.
func isInvisible(c rune) bool { return unicode.In(c, unicode.White_Space, unicode.Cc, unicode.Cf) }
