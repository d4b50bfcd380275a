package console

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A key that is misread names another bucket, which is unused, and so gets a green verdict. So a text that looks like
// another notation is an error. Quotes make any text a value.

// word is a part of a text between the spaces outside quotes.
type word struct {
	text  string // without those quotes
	start int    // in the whole text
	// hasQuotes is true if the word or its value was in quotes, and isInQuotes if all of it was.
	hasQuotes, isInQuotes bool
}

var (
	// A word is in quotes as a whole, or after its key. Any other quote is part of the value, as in o'brien.
	wordForm   = regexp.MustCompile(`([^\s='"]+=)?((?:'[^']*'|"[^"]*"|\\')+)(?:\s|$)|[^\s\pZ]+`)
	quotedPart = regexp.MustCompile(`'([^']*)'|"([^"]*)"|\\(')`)
)

func wordsOf(text string) (words []word) {
	for _, at := range wordForm.FindAllStringSubmatchIndex(text, -1) {
		w := word{text: text[at[0]:at[1]], start: at[0]}
		if from, to := at[4], at[5]; from >= 0 {
			w.text = text[w.start:from] + quotedPart.ReplaceAllString(text[from:to], "$1$2$3")
			w.hasQuotes, w.isInQuotes = true, from == w.start
		}
		words = append(words, w)
	}
	return words
}

var (
	keyForm = regexp.MustCompile("^[^-\\s\"'`\\p{Pi}\\p{Pf}{,][^\\s\"{,;&]*$")
	// strayMarks finds what is left of another notation in a value: a quote at its start, a separator at its end, or
	// a second field.
	strayMarks = regexp.MustCompile("^[\"'`„{\\p{Pi}\\p{Pf}]|[,;&]$|[,;&][\\w.:-]+=|\\s\\S*=|" +
		`\s[\w.-]+:|^[\w.-]+:\s|^(?i)x-[\w-]+:`)
	requestText = regexp.MustCompile(`^["']?([A-Z]+\s+(/|https?://)|curl\s)`)
)

// pair reads KEY=VALUE.
func (w word) pair() (e policy.Entry, ok bool) {
	key, value, ok := strings.Cut(w.text, "=")
	isBadList := strings.HasPrefix(value, "[") && !strings.Contains(value, ":") // An IPv6 address can have brackets.
	isClean := w.hasQuotes || isList(value) || (!isBadList && !strayMarks.MatchString(value))
	return policy.Entry{Key: key, Value: value}, ok && isClean && keyForm.MatchString(key)
}

func isList(text string) bool { return strings.HasPrefix(text, "[") && json.Valid([]byte(text)) }

func pairsOf(words []word) (pairs []policy.Entry, ok bool) {
	for _, w := range words {
		e, ok := w.pair()
		if !ok {
			return nil, false
		}
		pairs = append(pairs, e)
	}
	return pairs, true
}

// readPairs reads a field whose lines have several pairs, or one whose value can have spaces.
func readPairs(label, text, example string) (all []policy.Entry, err error) {
	for _, line := range lines(text) {
		pairs, ok := pairsOf(wordsOf(line))
		if !ok && !strings.Contains(line, "= ") {
			pairs, ok = pairsOf([]word{{text: line}})
		}
		if !ok {
			return nil, fieldError(label, "%.80q must be of the form KEY=VALUE, like %s. If a value itself has quotes, "+
				"commas, colons or &, put it between quotes", line, example)
		}
		all = append(all, pairs...)
	}
	return all, nil
}

// readValue reads a field that has one value, with or without quotes.
func readValue(text string) string {
	if words := wordsOf(text); len(words) == 1 && words[0].isInQuotes {
		return words[0].text
	}
	return text
}

// lines returns the lines of a text that are not empty, without spaces at their ends.
func lines(text string) (all []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			all = append(all, line)
		}
	}
	return all
}

var errClientForm = fieldError("Client", "type a value or a label, pairs between spaces, or both: acme, tenant=acme "+
	`or acme plan=pro. Put a value with a space between quotes, like tenant="Acme Inc", and also one with a comma, `+
	"a colon, & or an equals sign")

// readClient reads the field Client: a value or a label, and then pairs. Either part can be missing.
func readClient(text string, domain *policy.Domain, names *Names) (Client, error) {
	if c, isLabel := names.labelled(text); isLabel {
		return c, nil
	}
	if requestText.MatchString(text) {
		return Client{}, fieldError("Client", `this is a request. Type it under "Describe a request"`)
	}
	isKey, words := keysOf(domain), wordsOf(text)
	first := slices.IndexFunc(words, func(w word) bool {
		key, _, hasKey := strings.Cut(w.text, "=")
		mayBeValue := w.isInQuotes || w.start == 0 && strings.HasSuffix(w.text, "=") // Base64 can end so.
		return hasKey && (isKey[key] || !mayBeValue)
	})
	lead, rest := text, []word(nil)
	if first >= 0 {
		lead, rest = strings.TrimSpace(text[:words[first].start]), words[first:]
	}
	value := readValue(lead)
	c, isLabel := names.labelled(value)
	pairs, ok := pairsOf(rest)
	if !ok || value == lead && !isLabel && looksLikeField(lead, isKey) {
		return Client{}, errClientForm
	}
	for _, e := range pairs {
		switch {
		case names.isOnlyLabel(e.Value):
			return Client{}, fieldError("Client", "%.80q is a label, so type it without %s=", e.Value, e.Key)
		case lead != "" && !isKey[e.Key]:
			return Client{}, fieldError("Client", "no policy has the key %.80q. If it is part of the value, put that "+
				"between quotes", e.Key)
		case e.Value == value: // The pair says which key the value is for.
			value = ""
		}
	}
	if !isLabel {
		c = Client{Name: text, keys: keys{value: value}}
	}
	c.keys.pairs = append(pairs, c.keys.pairs...)
	return c, nil
}

// looksLikeField tells whether a value without quotes seems to begin with its key, or to be in another notation.
func looksLikeField(value string, isKey map[string]bool) bool {
	end := strings.IndexAny(value, ": \t")
	return end >= 0 && isKey[value[:end]] || strayMarks.MatchString(value)
}

// keysOf returns the keys of the policies and of the lists.
func keysOf(domain *policy.Domain) map[string]bool {
	isKey := map[string]bool{}
	for _, p := range domain.Policies() {
		for _, m := range p.Pattern {
			isKey[m.Key()] = true
		}
	}
	for _, k := range domain.Index().Listed() {
		isKey[k.Name] = true
	}
	return isKey
}

// fieldError begins with the label that a field has in the form.
func fieldError(label, format string, args ...any) error {
	return fmt.Errorf("%s: %s", label, fmt.Sprintf(format, args...))
}
