package yamlfile

import (
	"math"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const item = "- {when: {tenant: a}, always: deny}\n"

var invalidLists = []string{
	"overrides:\n" + item + item + "- when: {tenant: a}\n always: deny\n" + item,
	"overrides:\n" + item + "- &a {when: {tenant: a}}\n" + item + "- <<: *a\n always: deny\n" + item,
	"overrides:\n" + item + "- {when: {tenant: a}, always: deny\n" + item + item,
	"overrides:\n" + item + "- {when: {tenant: \"a}, always: deny}\n" + item + item + item,
	"overrides:\n" + item + item + "- {when: {tenant: *b}}\n" + item,
	"overrides:\n" + item + item + "- {when: {tenant: *.b}}\n" + item,
	"overrides:\n" + item + item + "- when:\n\ttenant: a\n" + item,
	"overrides:\n" + item + item + "---\na: b: c\n---\noverrides:\n" + item + item,
	"overrides:\n" + item + item + "- {when: {ten",
}

// discard is a Collector that keeps nothing.
type discard struct{}

func (discard) Reset()          {}
func (discard) Item(*yaml.Node) {}
func (discard) End(*yaml.Node)  {}

func inPieces(content []byte, size int) (int64, []Fault) {
	return NewLayout("f.yaml", content, size).Read(discard{})
}

func TestPieces_HaveTheSameErrorsAsTheWholeFile(t *testing.T) {
	many := strings.Repeat(item, 2*PieceSize/len(item))
	for _, short := range invalidLists {
		long := strings.Replace(short, item, many, 1)
		for size, text := range map[int]string{1: short, PieceSize: long, PieceSize + 1: long + "\n" + many} {
			_, want := inPieces([]byte(text), math.MaxInt)
			_, got := inPieces([]byte(text), size)
			if len(yamlCuts([]byte(text), size)) == 0 || len(want) != 1 || !slices.Equal(got, want) {
				t.Errorf("%s\nin pieces of %d bytes: %v\nas a whole: %v", short, size, got, want)
			}
		}
	}
}
