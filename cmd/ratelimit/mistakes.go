package main

import (
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// mistakeFlag belongs to each command that fails on a mistake.
type mistakeFlag struct {
	DespiteMistakes bool `env:"-" help:"Print the mistakes, but do not fail because of them."`
}

// refuse prints the mistakes. It returns an error if there are any, unless the flag accepts them.
func (f mistakeFlag) refuse(s *streams, mistakes policy.Faults) error {
	printMistakes(s, mistakes)
	if len(mistakes) == 0 || f.DespiteMistakes {
		return nil
	}
	return fmt.Errorf("%s: correct or confirm each, or pass --despite-mistakes",
		english.Plural(len(mistakes), "mistake", ""))
}

func printMistakes(s *streams, mistakes policy.Faults) {
	fmt.Fprint(s.err, labelledLines(s.err, "mistake:", mistakes))
}
