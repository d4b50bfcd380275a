package policy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
)

// origin is where a document is from: a file, and a key if that is a ConfigMap manifest.
type origin struct{ file, key string }

// baseName is the name that the file has in a directory, or would have in the mounted ConfigMap.
func (o origin) baseName() string { return cmp.Or(o.key, filepath.Base(o.file)) }

// parsedFile is what a file says. It does not depend on other files, and is immutable.
type parsedFile struct {
	documents []document
	// unclear are the errors because of which it is not known what else the file says.
	unclear Faults
	// named has the domains that the text of such a file seems to name.
	named    []string
	warnings Faults
	skipped  map[origin]Fault // see manifest
	memory   footprint
}

// fileCache has the files of the latest load, so that only those that change are parsed again.
type fileCache struct{ files map[fileVersion]*parsedFile }

type fileVersion struct {
	name string
	hash [sha256.Size]byte
}

// parse returns what the files say, or an error if together they would not fit into memory.
func (c *fileCache) parse(files []File) (parsed []*parsedFile, tooLarge Faults) {
	versions, layouts := make([]fileVersion, len(files)), map[fileVersion]layout{}
	unchanged, budget := map[fileVersion]*parsedFile{}, newMemoryBudget()
	for i, f := range files {
		v := fileVersion{f.Name, sha256.Sum256(f.Content)}
		if versions[i] = v; c.files[v] != nil && f.Unread == nil {
			unchanged[v] = c.files[v]
			budget.add(f.Name, unchanged[v].memory)
		} else {
			layouts[v] = layoutOf(f, pieceSize)
			budget.add(f.Name, layouts[v].memory)
		}
	}
	if tooLarge = budget.check(); tooLarge != nil {
		return nil, tooLarge
	}
	c.files = unchanged // The others may be from a rejected load, for which the budget has no room.
	for i, f := range files {
		p := unchanged[versions[i]]
		if p == nil {
			l := layouts[versions[i]]
			p = parseFile(f, l)
			budget.add(f.Name, footprint{kept: p.memory.kept - l.memory.kept}) // Only now is it known what aliases add.
			if tooLarge = budget.check(); tooLarge != nil {
				return nil, tooLarge
			}
		}
		if parsed = append(parsed, p); f.Unread == nil {
			c.files[versions[i]] = p
		}
	}
	return parsed, nil
}

// layout says how to parse a file, and what that takes.
type layout struct {
	isJSON bool
	cuts   []int
	// faults keep the file from being parsed.
	faults Faults
	// notJSON is the error to report if a file that begins like JSON is no YAML either.
	notJSON Faults
	memory  footprint
}

func layoutOf(f File, pieceSize int) (l layout) {
	if f.Unread != nil {
		return layout{faults: f.Unread}
	}
	if len(f.Content) > maxExportSize {
		text := fmt.Sprintf("the file is larger than %d MiB: %s", maxExportSize>>20, splitIt)
		return layout{faults: Faults{{File: f.Name, Text: text}}}
	}
	var isCutOff bool
	if l.isJSON = isJSON(f.Content); l.isJSON {
		l.cuts = jsonCuts(f.Content, pieceSize)
	} else if l.notJSON, isCutOff = invalidJSON(f.Name, f.Content); isCutOff {
		return layout{faults: l.notJSON}
	} else {
		l.cuts = yamlCuts(f.Content, pieceSize)
	}
	pieces := splitAt(f.Content, l.cuts)
	for _, piece := range pieces {
		if tooLarge := checkSize(f.Name, piece); tooLarge != nil {
			return layout{faults: slices.Concat(tooLarge, l.notJSON)}
		}
	}
	if l.faults = checkCharacters(f.Name, f.Content); l.faults == nil {
		l.memory = estimate(pieces)
	}
	return l
}

// parseFile reads a policy file, or those in a ConfigMap manifest.
func parseFile(f File, l layout) *parsedFile {
	p, m := &parsedFile{memory: l.memory}, manifest{}
	if l.cuts == nil && l.faults == nil {
		m = unpack(f)
	}
	if !m.hasConfigMap {
		p.read(origin{file: f.Name}, f.Content, l)
	} else {
		p.warnings, p.skipped = m.warnings, m.skipped
		for _, part := range m.files {
			p.read(origin{f.Name, part.key}, part.Content, layoutOf(part.File, pieceSize))
		}
	}
	if p.unclear != nil {
		p.named = namedDomains(f.Content)
	}
	return p
}

// read adds the documents of one text.
func (p *parsedFile) read(from origin, content []byte, l layout) {
	if l.faults != nil {
		p.unclear = append(p.unclear, l.faults...)
		return
	}
	r := &fileReader{origin: from, content: content}
	var unclear Faults
	if l.isJSON {
		r.reset()
		r.end(decodeJSON(content, r.list.add))
	} else if unclear = r.readYAML(l.cuts); unclear != nil && l.notJSON != nil {
		unclear = l.notJSON
	}
	switch {
	case unclear != nil:
	case len(r.documents) == 0:
		unclear = Faults{{File: from.file, Text: "the file is empty, want a domain and its policies"}}
	default:
		last := &r.documents[len(r.documents)-1]
		last.faults = append(last.faults, checkEnd(from.file, r.lastRoot, content)...)
	}
	for _, d := range r.documents {
		if d.domain == "" && !d.anyDomain {
			unclear = append(unclear, d.faults...)
		}
	}
	p.documents, p.unclear = append(p.documents, r.documents...), append(p.unclear, unclear...)
	p.memory.kept += r.aliased.kept()
}

// fileReader collects the documents of one text.
type fileReader struct {
	origin
	content   []byte
	documents []document
	list      *overrideList // of the document that is being read
	lastRoot  *yaml.Node
	aliased   extent
}

func (r *fileReader) reset() { r.documents, r.list = nil, newOverrideList(r.file) }

// end completes the document that is being read.
func (r *fileReader) end(root *yaml.Node) {
	r.documents = append(r.documents, readDocument(r.origin, root, r.list))
	r.list, r.lastRoot = newOverrideList(r.file), root
}

var domainField = regexp.MustCompile(`domain\\?["']?[ \t]*:[ \t]*\\?["']?([^\s"',}\\]+)`)

// namedDomains finds the domains in a text that may not be YAML.
func namedDomains(content []byte) (names []string) {
	const most = 1000
	for _, field := range domainField.FindAllSubmatch(content, most) {
		names = append(names, string(field[1]))
	}
	return names
}
