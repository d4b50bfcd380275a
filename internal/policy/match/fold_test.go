package match_test

import (
	"testing"
	"unicode"

	"golang.org/x/text/cases"
	"golang.org/x/text/language"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestKey_WithIgnoreCaseHasOneValueForEachAccount(t *testing.T) {
	t.Parallel()
	key := match.Key{Attribute: match.Attribute{Source: match.Header}, IgnoreCase: true}
	for want, spellings := range map[string][]string{
		"ann@example.com":  {"Ann@example.com", "ANN@EXAMPLE.COM"},
		"ann%4a":           {"Ann%4A"},
		"émile":            {"Émile"},
		"emile":            {"Emile"},
		"kiss":             {"\u212aiſs", "KIß", "Kıẞ", "KİSS", "ki\u0307ss", "KI\u0307\u0307SS"},
		"fin":              {"ﬁn", "ﬁ\u0307n"},
		"οδοσ":             {"ΟΔΟΣ", "οδος"},
		"a\ufffd":          {"A\ufffd"},
		`"a\xff"`:          {"a\xff", "A\xff"},
		`"a\xfe"`:          {"A\xfe"},
		`"\xff\u000e0001"`: {"\xff\U000e0001"},
	} {
		for _, spelling := range append(spellings, want) {
			if got := key.Normalize(spelling); got != want {
				t.Errorf("%q becomes %q, want %q", spelling, got, want)
			}
		}
	}
}

func TestFold_UndoesEveryChangeOfCase(t *testing.T) {
	t.Parallel()
	casers := []cases.Caser{
		cases.Fold(), cases.Lower(language.Und), cases.Upper(language.Und), cases.Title(language.Und),
		cases.Lower(language.Turkish), cases.Upper(language.Turkish),
	}
	for r := range rune(0x20000) {
		if !unicode.In(r, unicode.Lower, unicode.Upper, unicode.Title, unicode.Other_Lowercase, unicode.Other_Uppercase) {
			continue
		}
		want := match.Fold(string(r))
		spellings := []string{want, string(unicode.SimpleFold(r)), string(unicode.ToLower(r)), string(unicode.ToUpper(r))}
		for _, c := range casers {
			spellings = append(spellings, c.String(string(r)))
		}
		for _, spelling := range spellings {
			if got := match.Fold(spelling); got != want {
				t.Errorf("%+q folds to %+q, but %+q to %+q", r, want, spelling, got)
			}
		}
	}
}

func TestFold_AllocatesNothingForAFoldedValue(t *testing.T) {
	for _, value := range []string{"ann@example.com", "émile.οδοσ.李", "a\xff"} {
		if n := testing.AllocsPerRun(100, func() { match.Fold(value) }); n != 0 {
			t.Errorf("%q takes %v allocations", value, n)
		}
	}
}
