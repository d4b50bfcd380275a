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

func (f *fixture) useTokens(content string) {
	f.t.Helper()
	if f.cfg.TokenFile == "" {
		f.cfg.TokenFile = filepath.Join(f.t.TempDir(), "tokens")
	}
	if err := os.WriteFile(f.cfg.TokenFile, []byte(content), 0o600); err != nil {
		f.t.Fatal(err)
	}
}

func TestReadOnlyToken_CanOnlyReadUsage(t *testing.T) {
	run(t, func(f *fixture) {
		f.header.Set("Authorization", "Bearer support")
		for _, file := range []string{"#!read-only support", "\ufeff#!read-only support\r\nbackend\r\n", "support\n#!read-only support"} {
			f.useTokens(file)
			for path := range operations {
				if path != "/v1/usage" {
					f.post(strings.TrimPrefix(path, "/v1/"), body("api", `"cost":1`), 403, "read-only: call /v1/usage")
				}
			}
			f.post("usage", body("api"), 200, `"remaining":5`)
		}
		f.useTokens("support")
		f.post("check", body("api"), 200)
	})
}

func TestMisspeltMark_GrantsNothingAndIsReportedOnce(t *testing.T) {
	for _, line := range []string{
		"#!readonly support", "#!raed-only support", "# !read-only support", "#!read-only support team", "#!read-onlysupport",
		"!read-only support", "read-only: support", "support read-only", "support\u00a0ReadOnly", "support #!read-only",
	} {
		run(t, func(f *fixture) {
			var reports []string
			f.cfg.TokenIgnored = func(err error) { reports = append(reports, err.Error()) }
			f.useTokens("backend\r\n" + line)
			for token, code := range map[string]int{"support": 401, line: 401, "backend": 200} {
				f.header.Set("Authorization", "Bearer "+token)
				f.post("check", body("api"), code)
			}
			if len(reports) != 1 || !strings.Contains(reports[0], "tokens:2: ") || strings.Contains(reports[0], "support") {
				f.t.Errorf("%q is reported as %q", line, reports)
			}
		})
	}
}

func TestTokenFile_MarksOnlyTheTokenOnTheSameLine(t *testing.T) {
	run(t, func(f *fixture) {
		f.useTokens("# read-only tokens\n#read-only old\nread-only-1\na pass phrase")
		for token, code := range map[string]int{"tokens": 401, "old": 401, "read-only-1": 200, "a pass phrase": 200} {
			f.header.Set("Authorization", "Bearer "+token)
			f.post("check", body("api"), code)
		}
		f.useTokens("#!read-only\nsupport")
		if _, err := New(f.cfg); err == nil || !strings.Contains(err.Error(), "tokens:1: put the token on the same line") {
			f.t.Errorf("a mark without a token gives %v", err)
		}
	})
}

func TestTokenFile_GivesTheSameTokensHoweverItIsSaved(t *testing.T) {
	// In UTF-16, the third character of the comment has the byte of a line feed.
	const plain = "# \u4e0a tokens\nfirst\n# old\n#!read-only second\n"
	utf16 := func(order unicode.Endianness, mark unicode.BOMPolicy) string {
		return must(unicode.UTF16(order, mark).NewEncoder().String(strings.ReplaceAll(plain, "\n", "\r\n")))
	}
	read := func(content string) ([]string, error) {
		path := filepath.Join(t.TempDir(), "tokens")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		tokens, err := readTokens(path)
		return append(tokens.full, tokens.readOnly...), err
	}
	for name, content := range map[string]string{
		"a BOM before a comment": "\ufeff" + plain,
		"a BOM before a token":   "\ufefffirst\r\nsecond",
		"a BOM before a mark":    "\ufeff#!read-only\tsecond\r\nfirst",
		"two BOMs":               "\ufeff\ufeff" + plain,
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
	for name, content := range map[string]string{
		"UTF-16 without a BOM": utf16(unicode.LittleEndian, unicode.IgnoreBOM), "a BOM misread as Latin-1": "\u00ef\u00bb\u00bf" + plain,
	} {
		if got, err := read(content); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
			t.Errorf("%s gives %q, %v", name, got, err)
		}
	}
}
