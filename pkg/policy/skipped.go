package policy

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

// The warnings on what a directory holds beside its policy files.
const (
	skippedDirectory = "subdirectories are not read: pass it as another path"
	skippedFile      = "the file is not read: rename it to *.yaml, or pass it as another path"
)

// findSkippedPolicies adds a mistake for each skipped file or subdirectory with a policy that the set lacks, and so
// none for a copy or a variant of the loaded files. The warning stays, for the commands that print no mistakes.
func (s *Set) findSkippedPolicies() {
	teams := map[string]string{} // by directory
	for _, d := range s.domains {
		for i := range d.teams {
			teams[d.teams[i].directory()] = d.teams[i].name
		}
	}
	for _, w := range s.warnings {
		var names []string
		switch w.Text {
		case skippedFile:
			names = []string{w.File}
		case skippedDirectory:
			names, _ = ownFormat{}.Files(w.File) // What cannot be read proves nothing.
		}
		team := teams[filepath.Dir(w.File)]
		if slices.ContainsFunc(names, func(name string) bool { return s.lacksPolicyOf(name, team) }) {
			s.mistakes = append(s.mistakes, Fault{File: w.File, Team: team, Text: "its policies limit nothing, because it " +
				"is not read. Move them into a *.yaml file beside it. To confirm, begin its name with a dot"})
		}
	}
}

// lacksPolicyOf tells whether a file has a valid policy whose endpoint id no domain of s has. Team can be empty.
func (s *Set) lacksPolicyOf(name, team string) bool {
	const largest = 1 << 20 // A larger file is an export, and parsing it would take memory that no budget counts.
	if info, err := os.Stat(name); err != nil || info.Size() > largest {
		return false
	}
	f := ReadFile(name)
	// The files of a team need no domain, so any name will do for them.
	for _, doc := range parseFile(f, layoutOf(f, yamlfile.PieceSize), team).documents {
		if doc.faults == nil && slices.ContainsFunc(doc.policies, s.lacks) {
			return true
		}
	}
	return false
}

func (s *Set) lacks(p *Policy) bool {
	for _, d := range s.domains {
		if d.Policy(p.Endpoint.ID) != nil {
			return false
		}
	}
	return true
}
