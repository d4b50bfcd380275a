package yamlfile

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Describe writes a node for people. It shows no more than the beginning of a value.
func Describe(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		if len(n.Content) == 0 {
			return "an empty list"
		}
		return "a list"
	case yaml.ScalarNode, yaml.DocumentNode, yaml.AliasNode:
	}
	switch tag := n.ShortTag(); tag {
	case "!!str":
		return Quote(n.Value)
	case "!!null":
		return "null"
	case "!!int", "!!float", "!!bool", "!!timestamp":
		return Clip(n.Value)
	default:
		return "a value with the tag " + Clip(tag)
	}
}

// Clip shortens what a file says to what a message can show.
func Clip(s string) string {
	const most = 40
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

// Quote returns the beginning of s in quotes.
func Quote(s string) string { return strconv.Quote(Clip(s)) }

// Suggest ends the message about a word that is none of the known ones.
func Suggest(word string, known []string) string {
	best, least := "", len(word)/3+1
	for _, k := range known {
		if len(word) > 2 && strings.Contains(k, word) {
			return fmt.Sprintf("did you mean %q?", k)
		}
		if d := distance(word, k); d <= least && (best == "" || d < least) {
			best, least = k, d
		}
	}
	const most = 20
	switch {
	case best != "":
		return fmt.Sprintf("did you mean %q?", best)
	case len(known) > most:
		return fmt.Sprintf("want one of %s or %d more", strings.Join(known[:most], ", "), len(known)-most)
	default:
		return "want one of " + strings.Join(known, ", ")
	}
}

// Suggester is Suggest for a list of known words that grows with the files. A search reads the whole list, so it is
// made only for the first few distinct words. All calls must have the same list.
type Suggester struct{ answers map[string]string }

// Suggest ends the message about an unknown word.
func (s *Suggester) Suggest(word string, known iter.Seq[string]) string {
	const most = 10
	if s.answers == nil {
		s.answers = map[string]string{}
	}
	if s.answers[word] == "" && len(s.answers) < most {
		s.answers[word] = Suggest(word, slices.Sorted(known))
	}
	return cmp.Or(s.answers[word], "correct it, or remove it")
}

// IsTypo tells whether word differs from known by one added, dropped or changed byte, or by two swapped neighbors.
func IsTypo(word, known string) bool {
	for i := 0; len(word) == len(known) && i+1 < len(word); i++ {
		if word[i] != known[i] && word[:i]+word[i+1:i+2]+word[i:i+1]+word[i+2:] == known {
			return true
		}
	}
	return distance(word, known) == 1
}

// distance is the number of bytes to insert, delete or replace that makes a into b (Levenshtein). A much longer word is
// no misspelling and not worth the time.
func distance(a, b string) int {
	if len(a) > 2*len(b)+8 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
