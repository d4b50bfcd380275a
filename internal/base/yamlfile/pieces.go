package yamlfile

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The YAML parser returns whole documents, whose nodes take 30 times as much as their text. So it gets a long list of
// overrides as many documents: pieceStart is inserted between some items. All go through one parser, so an alias still
// finds its anchor.
const (
	// PieceSize is the number of bytes from which a piece ends at the next item.
	PieceSize = 32 << 10

	pieceTag   = "!overrides-continued"
	pieceStart = "--- " + pieceTag + "\noverrides:\n"
	// insertedLines is the number of lines in pieceStart.
	insertedLines = 2
)

var listStart = regexp.MustCompile(`^(overrides|"overrides"):(\s+#.*)?\s*$`)

// yamlCuts returns the offsets of some lines that begin an item of overrides, about pieceSize apart.
func yamlCuts(content []byte, pieceSize int) (cuts []int) {
	if bytes.Contains(content, []byte(pieceTag)) {
		return nil
	}
	var dash []byte // the indentation and the dash of the items, nil ahead of the first
	isInList, end, last := false, 0, 0
	for line := range bytes.Lines(content) {
		start := end
		end += len(line)
		text := bytes.TrimLeft(line, " ")
		indent := len(line) - len(text)
		isItem := len(text) > 1 && text[0] == '-' && strings.IndexByte(" \r\n", text[1]) >= 0
		switch {
		case bytes.HasPrefix(line, []byte("%TAG")), bytes.HasPrefix(line, []byte("<<")):
			return nil // These concern the whole document.
		case len(bytes.TrimSpace(text)) == 0 || text[0] == '#':
		case isInList && isItem && dash == nil:
			dash = line[:indent+1]
		case isInList && isItem && bytes.HasPrefix(line, dash):
			if start-last >= pieceSize {
				cuts, last = append(cuts, start), start
			}
		case isInList && dash != nil && indent >= len(dash):
		default:
			isInList, dash = bytes.Contains(line, []byte("overrides")) && listStart.Match(line), nil
		}
	}
	return cuts
}

// splitAt returns the texts between cuts.
func splitAt(content []byte, cuts []int) (pieces [][]byte) {
	start := 0
	for _, cut := range cuts {
		pieces, start = append(pieces, content[start:cut]), cut
	}
	return append(pieces, content[start:])
}

// readYAML reads the documents of a YAML file. Its results are those of Read.
func (l Layout) readYAML(to Collector) (aliased int64, _ []Fault) {
	var previous []Fault
	cuts := l.cuts
	for {
		to.Reset()
		p := pieceReader{file: l.name, content: l.content, to: to, expander: newExpander(l.name), isCut: len(cuts) > 0}
		syntax := p.read(cuts)
		switch {
		case p.isMisplaced:
			if tooLarge := checkSize(l.name, l.content); tooLarge != nil {
				return 0, tooLarge
			}
			cuts = nil
		case syntax == nil || p.piece == len(cuts) || slices.Equal(syntax, previous):
			return p.expander.added.kept(), append(p.expander.faults, syntax...)
		default: // The cut may be within a value of several lines. If so, the error goes with it.
			next, _ := slices.BinarySearch(cuts, cuts[p.piece]+PieceSize)
			cuts, previous = slices.Concat(cuts[:p.piece], cuts[next:]), syntax
		}
	}
}

// pieceReader puts the pieces of each document together again, without their items.
type pieceReader struct {
	file     string
	content  []byte
	to       Collector
	expander *expander
	isCut    bool
	piece    int        // the number of cuts that were passed
	root     *yaml.Node // of the current document, with the items of its latest piece
	// isMisplaced is true if a cut was not in a list of overrides, but in text that looks like one.
	isMisplaced bool
}

func (p *pieceReader) read(cuts []int) (syntax []Fault) {
	pieces := splitAt(p.content, cuts)
	stream := []io.Reader{bytes.NewReader(pieces[0])}
	for _, piece := range pieces[1:] {
		stream = append(stream, strings.NewReader(pieceStart), bytes.NewReader(piece))
	}
	if err := decodeStream(io.MultiReader(stream...), p.add); err != nil {
		syntax = p.locate(pieces, err)
	}
	p.endRoot()
	return syntax
}

func (p *pieceReader) endRoot() {
	if p.root != nil {
		p.to.End(p.root)
		p.root = nil
	}
}

func (p *pieceReader) add(n *yaml.Node) {
	continues := p.isCut && n.Tag == pieceTag
	if continues {
		p.piece++
	} else {
		p.endRoot()
	}
	if moveUp(n, p.piece*insertedLines); !p.expander.expandRoot(n) {
		p.root = nil
		return
	}
	if !continues {
		p.root = n
		return
	}
	list := lastOverrides(p.root)
	if list == nil {
		p.isMisplaced = true
		return
	}
	for _, item := range list.Content {
		p.to.Item(item)
	}
	list.Content = n.Content[1].Content
	p.root.Content = append(p.root.Content, n.Content[2:]...)
}

// lastOverrides returns the list that a document ends with, nil unless that is overrides.
func lastOverrides(root *yaml.Node) *yaml.Node {
	if root == nil || root.Kind != yaml.MappingNode || len(root.Content) == 0 {
		return nil
	}
	key, value := root.Content[len(root.Content)-2], root.Content[len(root.Content)-1]
	isFirst := Child(root, "overrides") == value // Only the first of duplicate keys is read.
	if key.Value != "overrides" || value.Kind != yaml.SequenceNode || !isFirst {
		return nil
	}
	return value
}

func moveUp(n *yaml.Node, lines int) {
	n.Line -= lines
	for _, child := range n.Content {
		moveUp(child, lines)
	}
}

var aliasStart = regexp.MustCompile(`\*([\w-])`)

// locate returns an error of the parser at its position in the file, and leaves p at the piece that has it. That is the
// current piece if it has a further document, or else the next. Parsing the whole file would take too much memory.
func (p *pieceReader) locate(pieces [][]byte, err error) []Fault {
	if len(pieces) == 1 || strings.Contains(err.Error(), "unknown anchor") {
		return []Fault{syntaxFault(p.file, p.content, err.Error())}
	}
	faults := checkPiece(p.file, pieces, p.piece)
	if faults == nil && p.piece+1 < len(pieces) {
		p.piece, p.root = p.piece+1, nil
		faults = checkPiece(p.file, pieces, p.piece)
	}
	if faults == nil {
		return []Fault{{File: p.file, Text: "not YAML: " + err.Error()}}
	}
	return faults
}

// checkPiece parses one piece by itself. Its aliases become text, because their anchors may be in another piece.
func checkPiece(name string, pieces [][]byte, i int) []Fault {
	text, linesBefore := aliasStart.ReplaceAll(pieces[i], []byte("_$1")), 0
	if i > 0 {
		text, linesBefore = append([]byte(pieceStart), text...), -insertedLines
	}
	for _, earlier := range pieces[:i] {
		linesBefore += bytes.Count(earlier, []byte("\n"))
	}
	faults := decodeRaw(name, text, func(*yaml.Node) {})
	for i := range faults {
		faults[i].Line += linesBefore
	}
	return faults
}
