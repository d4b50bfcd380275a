package generate

import (
	"regexp"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// This file has the conditions for a path with a {name...}. Its leading segments rule out little, and nothing at all
// in /{file...}.css. So these conditions also look for its later words.

var (
	// betweenWords is what a request can spell in several ordinary ways.
	betweenWords = regexp.MustCompile(`\{[\w.]+\}|%..|` + envoyregex.Punctuation.String())

	hidesWord = sharedPathTest("path_hides_word", "The path escapes a letter, a digit or one of - . _",
		`\C*%(?:25)*`+needlessEscape[1:]+`\C*`)
	mayLoseEnding = sharedPathTest("path_may_end_early", "Decoding gives the path a ?, a # or a zero byte.",
		`\C*(?:#|%(?:3[fF]|23|00))\C*`)
)

func (p pathPattern) hasSpan() bool { return strings.Contains(p.text, match.SpanEnd) }

func (p pathPattern) parsed() *match.Path { return new(match.NewPath(p.text, p.isPrefix)) }

// withWords stands in for a regular expression that is too long. It accepts the paths that begin and end like p, and
// that have its other texts anywhere.
func (p pathPattern) withWords(is func(kind, text string) condition) condition {
	texts := betweenWords.Split(p.text, -1)
	tests, last := []condition{is(prefix, texts[0])}, texts[len(texts)-1]
	for _, text := range texts[1 : len(texts)-1] {
		if text != "" {
			tests = append(tests, is(contains, text))
		}
	}
	switch {
	case last == "":
	case p.isPrefix:
		tests = append(tests, anyOf(is(suffix, last), is(contains, last+"/")))
	default:
		tests = append(tests, anyOf(is(suffix, last), is(suffix, last+"/")))
	}
	return allOf(tests...)
}

// nearSpan accepts the ambiguous paths that may be p. Only decoding can give a reading a word that the path lacks.
func (a ambiguity) nearSpan(p pathPattern) condition {
	var words []condition
	for text := range strings.SplitSeq(betweenWords.ReplaceAllString(p.text, "/"), "/") {
		if text != "" {
			words = append(words, pathNote.isInAnyCase(contains, text))
		}
	}
	var mayBeginSo condition
	if text, _ := p.parsed().Literal(); text != "" {
		beginning := []pathPattern{{text, true}}
		mayBeginSo = anyOf(pathIn(beginning), a.nearBeginning(beginning))
	}
	return allOf(mayBeginSo, anyOf(allOf(words...), hidesWord))
}
