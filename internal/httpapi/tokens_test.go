package httpapi

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
)

func TestTokenFile_ChangesApplyImmediately(t *testing.T) {
	run(t, func(f *fixture) {
		failures := 0
		f.cfg.TokenFile, f.cfg.TokenFileFailed = filepath.Join(f.t.TempDir(), "tokens"), func(error) { failures++ }
		if _, err := New(f.cfg); err == nil {
			f.t.Error("New accepts a missing token file")
		}
		for _, step := range []struct {
			file  string
			codes map[string]int
		}{
			{"#a\nold\n\n", map[string]int{"": 401, "Bearer ": 401, "Bearer #a": 401, "Basic old": 401, "Bearer old": 200}},
			{"old\r\nnew", map[string]int{"Bearer old": 200, "bearer new": 200, "Bearer ne": 401}},
			{"\n", map[string]int{"Bearer ": 503, "Bearer new": 503}},
			{"new", map[string]int{"Bearer old": 401, "Bearer new": 200}},
		} {
			if err := os.WriteFile(f.cfg.TokenFile, []byte(step.file), 0o600); err != nil {
				f.t.Fatal(err)
			}
			for header, code := range step.codes {
				f.header.Set("Authorization", header)
				f.post("usage", body("api"), code)
			}
		}
		if failures != 1 {
			f.t.Errorf("the empty file was reported %d times, want once", failures)
		}
	})
}

func TestTokenFile_GivesTheSameTokensHoweverItIsSaved(t *testing.T) {
	// In UTF-16, the third character of the comment has the byte of a line feed.
	const plain = "# \u4e0a tokens\nfirst\n# old\nsecond\n"
	utf16 := func(order unicode.Endianness, mark unicode.BOMPolicy) string {
		return must(unicode.UTF16(order, mark).NewEncoder().String(strings.ReplaceAll(plain, "\n", "\r\n")))
	}
	read := func(content string) ([]string, error) {
		path := filepath.Join(t.TempDir(), "tokens")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return readTokens(path)
	}
	for name, content := range map[string]string{
		"a BOM before a comment": "\ufeff" + plain,
		"a BOM before a token":   "\ufefffirst\r\nsecond",
		"two BOMs":               "\ufeff\ufeff" + plain,
		"a misread BOM":          misreadBOM + plain,
		"joined files":           "\ufefffirst\n\ufeff# more\n\ufeffsecond\n",
		"carriage returns":       strings.ReplaceAll(plain, "\n", "\r"),
		"invisible characters":   "\u200b# tokens\x00\n\u00a0first\u200b\n\tsecond \n\x1a",
		"a comment in Latin-1":   "# f\xfcr\nfirst\nsecond",
		"UTF-16LE":               utf16(unicode.LittleEndian, unicode.UseBOM),
		"UTF-16BE":               utf16(unicode.BigEndian, unicode.UseBOM),
	} {
		got, err := read(content)
		if diff := cmp.Diff([]string{"first", "second"}, got); diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", name, err, diff)
		}
	}
	if got, err := read(utf16(unicode.LittleEndian, unicode.IgnoreBOM)); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("UTF-16 without a BOM gives %q, %v", got, err)
	}
}
