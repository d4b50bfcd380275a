// Package yamlfile turns the YAML or JSON of a policy file into nodes and values, within bounded memory, and reports
// each mistake at its position. What the fields mean is up to pkg/policy.
//
// [NewLayout] estimates the memory of a file, a [MemoryBudget] tells whether all files fit, and [Layout.Read] parses
// one. [Decode] parses a short text at once. A [Mapping] then reads the fields of a node strictly, and a [Reader]
// collects the faults. [Pack] keeps a node that can only be read later.
//
// The package knows three keys of a policy file: overrides is the list that may be too long to parse at once, when has
// values that no message may quote, and fail_mode counts the policies for the estimate.
package yamlfile

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// Fault is one mistake in a file.
type Fault struct {
	File string
	// Line and Column count from 1. They are 0 if the fault concerns the whole file.
	Line, Column int
	Text         string
}

// Layout says how to parse a file, and what that takes.
type Layout struct {
	// Memory is zero for a file that cannot be parsed.
	Memory Footprint

	name    string
	content []byte
	isJSON  bool
	cuts    []int
	// faults keep the file from being parsed.
	faults []Fault
	// notJSON is the error to report if a file that begins like JSON is no YAML either.
	notJSON []Fault
}

// NewLayout checks the size and the characters of a file, and cuts its overrides into pieces of about pieceSize bytes.
// It makes no nodes, so that a file can be refused before it takes their memory.
func NewLayout(name string, content []byte, pieceSize int) Layout {
	l := Layout{name: name, content: content}
	if len(content) > MaxExportSize {
		text := fmt.Sprintf("the file is larger than %d MiB: %s", MaxExportSize>>20, splitIt)
		return Layout{faults: []Fault{{File: name, Text: text}}}
	}
	var isCutOff bool
	if l.isJSON = isJSON(content); l.isJSON {
		l.cuts = jsonCuts(content, pieceSize)
	} else if l.notJSON, isCutOff = invalidJSON(name, content); isCutOff {
		return Layout{faults: l.notJSON}
	} else {
		l.cuts = yamlCuts(content, pieceSize)
	}
	pieces := splitAt(content, l.cuts)
	for _, piece := range pieces {
		if tooLarge := checkSize(name, piece); tooLarge != nil {
			return Layout{faults: slices.Concat(tooLarge, l.notJSON)}
		}
	}
	if l.faults = CheckCharacters(name, content); l.faults == nil {
		l.Memory = estimate(pieces)
	}
	return l
}

// IsOnePiece tells whether the file can be parsed, and is not cut into pieces.
func (l Layout) IsOnePiece() bool { return l.cuts == nil && l.faults == nil }

// Collector receives the documents of a file, with aliases and merge keys expanded.
type Collector interface {
	// Reset drops what was received. It is called first, and again if the file has to be read with other cuts.
	Reset()
	// Item receives an item of overrides ahead of its document.
	Item(n *yaml.Node)
	// End receives the root of a document. Its overrides are those that Item has not received.
	End(root *yaml.Node)
}

// Read parses the file. It returns the bytes that aliases add to Memory.Kept, and the faults because of which the rest
// of the file is unknown.
func (l Layout) Read(to Collector) (aliased int64, faults []Fault) {
	if l.faults != nil {
		return 0, l.faults
	}
	if l.isJSON {
		to.Reset()
		to.End(decodeJSON(l.content, to.Item))
		return 0, nil
	}
	aliased, faults = l.readYAML(to)
	if faults != nil && l.notJSON != nil {
		return aliased, l.notJSON
	}
	return aliased, faults
}
