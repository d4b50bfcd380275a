package policy

import (
	"cmp"
	"crypto/sha256"
	"path/filepath"
	"regexp"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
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
	memory   yamlfile.Footprint
	domain   string // see fileCache
}

// fileCache has the files of the latest load, so that only those that change are parsed again.
type fileCache struct {
	files  map[fileVersion]*parsedFile
	domain string // of documents that name none; only a team's files may leave it out
}

type fileVersion struct {
	name string
	hash [sha256.Size]byte
}

// parse returns what the files say, or an error if together they would not fit into memory.
func (c *fileCache) parse(files []File, budget *yamlfile.MemoryBudget) (parsed []*parsedFile, tooLarge Faults) {
	versions, layouts := make([]fileVersion, len(files)), map[fileVersion]yamlfile.Layout{}
	unchanged := map[fileVersion]*parsedFile{}
	for i, f := range files {
		v := fileVersion{f.Name, sha256.Sum256(f.Content)}
		if versions[i] = v; c.files[v] != nil && f.Unread == nil {
			unchanged[v] = c.files[v]
			budget.Add(f.Name, unchanged[v].memory)
		} else {
			layouts[v] = layoutOf(f, yamlfile.PieceSize)
			budget.Add(f.Name, layouts[v].Memory)
		}
	}
	if tooLarge = faultsOf(budget.Check()); tooLarge != nil {
		return nil, tooLarge
	}
	c.files = unchanged // The others may be from a rejected load, for which the budget has no room.
	for i, f := range files {
		p := unchanged[versions[i]]
		if p == nil {
			l := layouts[versions[i]]
			p = parseFile(f, l, c.domain)
			// Only now is it known what aliases add.
			budget.Add(f.Name, yamlfile.Footprint{Kept: p.memory.Kept - l.Memory.Kept})
			if tooLarge = faultsOf(budget.Check()); tooLarge != nil {
				return nil, tooLarge
			}
		}
		if parsed = append(parsed, p); f.Unread == nil {
			c.files[versions[i]] = p
		}
	}
	return parsed, nil
}

// layoutOf returns how to parse f. A file that could not be read takes no memory.
func layoutOf(f File, pieceSize int) yamlfile.Layout {
	if f.Unread != nil {
		return yamlfile.Layout{}
	}
	return yamlfile.NewLayout(f.Name, f.Content, pieceSize)
}

// parseFile reads a policy file, or those in a ConfigMap manifest.
func parseFile(f File, l yamlfile.Layout, domain string) *parsedFile {
	p, m := &parsedFile{memory: l.Memory, domain: domain}, manifest{}
	if l.IsOnePiece() {
		m = unpack(f)
	}
	if !m.hasConfigMap {
		p.read(origin{file: f.Name}, f, l)
	} else {
		p.warnings, p.skipped = m.warnings, m.skipped
		for _, part := range m.files {
			p.read(origin{f.Name, part.key}, part.File, layoutOf(part.File, yamlfile.PieceSize))
		}
	}
	if p.unclear != nil {
		p.named = namedDomains(f.Content)
	}
	return p
}

// read adds the documents of one text.
func (p *parsedFile) read(from origin, f File, l yamlfile.Layout) {
	if f.Unread != nil {
		p.unclear = append(p.unclear, f.Unread...)
		return
	}
	r := &fileReader{origin: from, domain: p.domain}
	aliased, syntax := l.Read(r)
	unclear := faultsOf(syntax)
	switch {
	case unclear != nil:
	case len(r.documents) == 0:
		unclear = Faults{{File: from.file, Text: "the file is empty, want a domain and its policies"}}
		if p.domain != "" {
			unclear[0].Text = "the file is empty, want policies, or policies: [] for none"
		}
	default:
		last := &r.documents[len(r.documents)-1]
		last.faults = append(last.faults, checkEnd(from.file, r.lastRoot, f.Content)...)
	}
	for _, d := range r.documents {
		p.warnings = append(p.warnings, d.warnings...)
		if d.domain == "" && !d.anyDomain {
			unclear = append(unclear, d.faults...)
		}
	}
	p.documents, p.unclear = append(p.documents, r.documents...), append(p.unclear, unclear...)
	p.memory.Kept += aliased
}

// fileReader collects the documents of one text.
type fileReader struct {
	origin
	domain    string // see fileCache
	documents []document
	list      *overrideList // of the document that is being read
	lastRoot  *yaml.Node
}

// Reset drops the documents so far.
func (r *fileReader) Reset() { r.documents, r.list = nil, newOverrideList(r.file) }

// Item adds an override to the document that is being read.
func (r *fileReader) Item(n *yaml.Node) { r.list.add(n) }

// End completes the document that is being read.
func (r *fileReader) End(root *yaml.Node) {
	r.documents = append(r.documents, readDocument(r.origin, root, r.list, r.domain))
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
