package policy

import (
	"cmp"
	"maps"
	"slices"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

// Load reads the policies of files, and of all *.yaml and *.yml files in directories. What several paths hold belongs
// together, as if it were in one directory. Names that begin with a dot are left out, and so are subdirectories
// that are not those of teams. Symbolic links are followed, as in a mounted Kubernetes ConfigMap. An error is of type
// Faults and has every error. If all of those are in the directories of teams, it comes with a Set without these.
func Load(format Format, paths ...string) (*Set, error) {
	loaded, _, _ := load(format, paths)
	return loaded.set()
}

func load(format Format, paths []string) (Loaded, []File, snapshot) {
	files, seen := readFiles(format, paths)
	loaded := format.Compile(files)
	loaded.Warnings = slices.Concat(seen.skipped, loaded.Warnings)
	return loaded, files, seen
}

// Parse reads the content of one policy file; name is what faults call it, and the directories of its teams are read
// beside that. An error is of type Faults.
func Parse(name string, content []byte) (*Set, error) {
	return Own.Compile([]File{{Name: name, Content: textfile.Decode(content)}}).set()
}

// Format is a way to write policies in files.
type Format interface {
	// Files returns the names of the files in a directory that have policies. An error can be of type Faults.
	Files(dir string) ([]string, error)
	// Compile makes domains of what all files say together.
	Compile(files []File) Loaded
}

// Skipper is implemented by a Format that does not read everything in a directory.
type Skipper interface {
	// Skipped returns a warning for each name that Files leaves out although it may hold policies.
	Skipped(dir string) Faults
}

// File is a file as it was read.
type File struct {
	Name    string
	Content []byte
	// Unread says why the file could not be read.
	Unread Faults
}

// Loaded is what policies say that were read at one moment.
type Loaded struct {
	// Domains are those without a fault.
	Domains map[string]*Domain
	// Faults are what is wrong with the others.
	Faults map[string]Faults
	// Unclear are the faults because of which it is not known what else the files say, or about which domain.
	Unclear Faults
	// Warnings name input that has no effect. They do not fail a load.
	Warnings Faults

	places *places // nil unless the format is Own
}

// all returns every fault in order.
func (l Loaded) all() Faults {
	all := slices.Clone(l.Unclear)
	for _, faults := range l.Faults {
		all = append(all, faults...)
	}
	return all.sorted()
}

func (l Loaded) set() (*Set, error) {
	ts := teams{skipsInvalid: true}
	faults, domains := l.all(), map[string]*Domain{}
	hasPlatform := len(faults) == 0
	for _, name := range slices.Sorted(maps.Keys(l.Domains)) {
		j := ts.load(l.Domains[name])
		domains[name], faults, l.Warnings = j.Domain, append(faults, j.faults...), append(l.Warnings, j.warnings...)
	}
	set := newSet(domains)
	set.warnings = slices.DeleteFunc(l.Warnings, ts.isAboutTeamDirectory)
	if !hasPlatform {
		return nil, faults.sorted()
	}
	set.findSkippedPolicies()
	if len(faults) > 0 {
		return set, faults.sorted()
	}
	return set, nil
}

// Own is the format of docs/reference/policy.md.
var Own Format = ownFormat{}

type ownFormat struct {
	cache *fileCache // nil except in a Source
}

// Compile puts the documents of each domain together. Duplicates are reported in the later one of two files.
func (o ownFormat) Compile(files []File) Loaded {
	c := Loaded{Domains: map[string]*Domain{}, Faults: map[string]Faults{}, places: newPlaces()}
	budget := yamlfile.NewMemoryBudget()
	parsed, tooLarge := cmp.Or(o.cache, &fileCache{}).parse(files, budget)
	c.Unclear = tooLarge
	var all []document
	for _, f := range parsed {
		all, c.Unclear = append(all, f.documents...), append(c.Unclear, f.unclear...)
		c.Warnings = append(c.Warnings, f.warnings...)
		c.places.addFile(f)
	}
	parts, teams := byDomain(all), 0
	for _, doc := range all {
		teams += len(doc.teams)
	}
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		c.places.addDomain(name, parts[name])
		d, faults, warnings := compileDocuments(name, parts[name])
		if len(faults) > 0 {
			c.addFaults(name, parts[name], faults)
			continue
		}
		d.origins, d.teamMemory = c.places.origins[name], budget.Spare()/int64(max(teams, 1))
		c.Domains[name], c.Warnings = d, append(c.Warnings, warnings...)
	}
	return c
}

// addFaults rejects a domain. If a file that cannot be read may have a part of it, the other files are not blamed for
// what they refer to, such as a policy that seems to be missing.
func (l *Loaded) addFaults(name string, documents []document, faults Faults) {
	hasPolicies := slices.ContainsFunc(documents, func(doc document) bool { return doc.listsPolicies })
	if len(l.Unclear) > 0 && (l.places.named[name] || !hasPolicies) {
		faults, l.places.named[name] = nil, true // So the domain keeps its version.
		for _, doc := range documents {
			faults = append(faults, doc.faults...)
		}
	}
	l.Faults[name] = faults.sorted()
}

// compileDocuments makes a domain. It changes no document, because they are kept for the next load.
func compileDocuments(name string, documents []document) (d *Domain, faults, warnings Faults) {
	var policies []*Policy
	for _, doc := range documents {
		for _, p := range doc.policies {
			policies = append(policies, p.clone())
		}
		faults = append(faults, doc.faults...)
	}
	teams, collisions := teamsOf(documents, policies)
	shardBy, disagreements := commonShardBy(documents, policies, teams != nil)
	deny, otherModes := commonDenyMode(documents)
	faults = slices.Concat(faults, collisions, duplicates(policies), unknownReplaced(policies, teams), disagreements,
		otherModes)
	if len(faults) > 0 {
		return nil, faults, nil
	}
	if !slices.ContainsFunc(documents, func(doc document) bool { return doc.listsPolicies }) {
		return nil, Faults{{File: documents[0].file, Text: "overrides need the policies of their domain: " +
			"check its name, and load all of its files together"}}, nil
	}
	d = newDomain(name, shardBy, policies)
	d.setDenyMode(deny)
	d.addTeams(teams, documents)
	d.hasOverrideFile = map[string]bool{"": slices.ContainsFunc(documents, document.hasOnlyOverrides)}
	for _, doc := range documents {
		d.mistakes, d.notes = append(d.mistakes, doc.mistakes...), append(d.notes, doc.notes...)
	}
	faults, warnings = d.linkOverrides(documents)
	return d, faults, append(warnings, d.replacementCycles()...)
}

// clone copies the parts of p that compileDomain writes to.
func (p *Policy) clone() *Policy {
	c := *p
	if p.Running != nil {
		c.Running = p.Running.clone()
	}
	return &c
}

// byDomain groups documents. Overrides without a domain belong to the only one. If there are several, that is a fault
// of each, so that none loses its overrides in a reload.
func byDomain(all []document) map[string][]document {
	parts := map[string][]document{}
	for _, d := range all {
		if d.domain != "" {
			parts[d.domain] = nil
		}
	}
	for _, d := range all {
		switch {
		case d.domain != "":
			parts[d.domain] = append(parts[d.domain], d)
		case !d.anyDomain:
		case len(parts) == 0:
			return map[string][]document{OtherDomain: {d}}
		default:
			for name := range parts {
				if len(parts) > 1 {
					text := "overrides need a domain, such as " + yamlfile.Quote(name)
					d.faults = Faults{{File: d.file, Line: 1, Text: text}}
				}
				parts[name] = append(parts[name], d)
			}
		}
	}
	return parts
}
