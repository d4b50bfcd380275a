package policy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/yamlfile"
)

// Load reads the policies of files, and of all *.yaml and *.yml files in directories. What several paths hold belongs
// together, as if it were in one directory. Names that begin with a dot are left out, and so are subdirectories
// that are not those of teams. Symbolic links are followed, as in a mounted Kubernetes ConfigMap. An error is of type
// Faults and has every mistake. If all of those are in the directories of teams, it comes with a Set without these.
func Load(paths ...string) (*Set, error) { return LoadAs(Own, paths...) }

// LoadAs is Load for files that are written in another way.
func LoadAs(format Format, paths ...string) (*Set, error) {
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
	return Own.Compile([]File{{Name: name, Content: content}}).set()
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

// Own is the format of docs/reference/policy.md.
var Own Format = ownFormat{}

type ownFormat struct {
	cache *fileCache // nil except in a Source
}

func (ownFormat) Files(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name, ext := filepath.Join(dir, e.Name()), filepath.Ext(e.Name())
		if strings.HasPrefix(e.Name(), ".") || ext != ".yaml" && ext != ".yml" {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			continue // a link to nowhere is reported when it is read
		}
		names = append(names, name)
	}
	if err == nil && len(names) == 0 {
		err = Faults{{File: dir, Text: "the directory holds no policy file, want at least one *.yaml or *.yml"}}
	}
	return names, err
}

// Skipped implements Skipper. JSON files are not read, because a schema or an export among the policies would keep the
// service from starting.
func (o ownFormat) Skipped(dir string) (skipped Faults) {
	entries, _ := os.ReadDir(dir) // Files reports the error.
	for _, e := range entries {
		name, ext := filepath.Join(dir, e.Name()), filepath.Ext(e.Name())
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			if below, _ := o.Files(name); len(below) > 0 {
				skipped = append(skipped, Fault{File: name, Text: "subdirectories are not read: pass it as another path"})
			}
		} else if lower := strings.ToLower(ext); lower == ".json" || lower != ext && (lower == ".yaml" || lower == ".yml") {
			skipped = append(skipped, Fault{
				File: name, Text: "the file is not read: rename it to *.yaml, or pass it as another path",
			})
		}
	}
	return skipped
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
			c.Faults[name] = faults.sorted()
			continue
		}
		d.origins, d.teamMemory = c.places.origins[name], budget.Spare()/int64(max(teams, 1))
		c.Domains[name], c.Warnings = d, append(c.Warnings, warnings...)
	}
	return c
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
	faults = slices.Concat(faults, collisions, duplicates(policies), unknownReplaced(policies, teams), disagreements)
	if len(faults) > 0 {
		return nil, faults, nil
	}
	if !slices.ContainsFunc(documents, func(doc document) bool { return doc.listsPolicies }) {
		return nil, Faults{{File: documents[0].file, Text: "overrides need the policies of their domain: " +
			"check its name, and load all of its files together"}}, nil
	}
	d = newDomain(name, shardBy, policies)
	d.addTeams(teams, documents)
	faults, warnings = d.linkOverrides(documents)
	return d, faults, warnings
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

// duplicates reports policies with the endpoint id or the descriptor of an earlier one.
func duplicates(policies []*Policy) (faults Faults) {
	ids, patterns := map[string]*Policy{}, map[string]*Policy{}
	for _, p := range policies {
		if first := ids[p.Endpoint.ID]; first != nil {
			faults = append(faults, p.id.fault(p.File, "duplicate endpoint_id %q in this domain: "+
				"it is also at %s:%d, rename one", p.Endpoint.ID, first.File, first.id.line))
		} else if p.Endpoint.ID != "" { // else the id is faulty
			ids[p.Endpoint.ID] = p
		}
		if p.Pattern == nil {
			continue
		}
		identity := fmt.Sprint(p.Pattern.identity(), p.Shadow) // A shadow policy runs beside an enforced one.
		if first := patterns[identity]; first != nil {
			faults = append(faults, p.descriptor.fault(p.File, "no request can reach this policy: "+
				"%q at %s:%d has the same descriptor, remove or change one", first.Endpoint.ID, first.File, first.descriptor.line))
		} else {
			patterns[identity] = p
		}
	}
	return faults
}

// unknownReplaced reports endpoint ids in replaces that no policy has, and policies that cannot be replaced. Those
// of teams are not known yet.
func unknownReplaced(policies []*Policy, teams []teamSpec) (faults Faults) {
	ids := map[string]*Policy{}
	for _, p := range policies {
		ids[p.Endpoint.ID] = p
	}
	delete(ids, "") // That of a policy whose endpoint_id is invalid.
	for _, p := range policies {
		for i, id := range p.Replaces {
			switch {
			case id == p.Endpoint.ID:
				faults = append(faults, p.replaces[i].fault(p.File, "replaces names its own policy: remove it"))
			case ownerOf(teams, id) != nil:
			case ids[id] == nil:
				faults = append(faults, p.replaces[i].fault(p.File, "replaces names %s, but no policy of this domain has that "+
					"endpoint_id: %s", yamlfile.Quote(id), yamlfile.Suggest(id, slices.Sorted(maps.Keys(ids)))))
			case ids[id].isBeforeAuth() && p.Route != nil && !p.isBeforeAuth():
				faults = append(faults, p.replaces[i].fault(p.File, "%s is decided before authentication, and so before "+
					"this policy could replace it: add before_auth: true here", yamlfile.Quote(id)))
			}
		}
	}
	return faults
}

func (p *Policy) isBeforeAuth() bool { return p.Route != nil && p.Spec.BeforeAuth }

// commonShardBy returns the shard_by of a domain. All documents that have one must agree, and its keys must be in
// some descriptor, unless teams may have them.
func commonShardBy(documents []document, policies []*Policy, hasTeams bool) (keys []string, faults Faults) {
	known, complete := map[string]bool{}, !hasTeams
	for _, p := range policies {
		complete = complete && p.Pattern != nil
		for _, m := range p.Pattern {
			known[m.key] = true
		}
	}
	var first document
	for _, d := range documents {
		if d.shardBy.at == nil {
			continue
		}
		if first.shardBy.at == nil {
			first = d
		}
		if !slices.Equal(d.shardBy.keys, first.shardBy.keys) {
			faults = append(faults, positionOf(d.shardBy.at).fault(d.file,
				"shard_by is [%s], but [%s] at %s:%d: make them agree, or leave one out",
				yamlfile.Clip(strings.Join(d.shardBy.keys, ", ")), yamlfile.Clip(strings.Join(first.shardBy.keys, ", ")),
				first.file, first.shardBy.at.Line))
		}
		for _, n := range d.shardBy.nodes {
			if complete && len(known) > 0 && !known[n.Value] {
				faults = append(faults, positionOf(n).fault(d.file,
					"shard_by names %s, but no descriptor of this domain has an entry with that key: %s",
					yamlfile.Quote(n.Value), yamlfile.Suggest(n.Value, slices.Sorted(maps.Keys(known)))))
			}
		}
	}
	return first.shardBy.keys, faults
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
	switch {
	case !hasPlatform:
		return nil, faults.sorted()
	case len(faults) > 0:
		return set, faults.sorted()
	default:
		return set, nil
	}
}

// readFiles reads all files of paths as they were at one moment, so that a policy that moves from one file to another
// is neither missed nor seen twice.
func readFiles(format Format, paths []string) ([]File, snapshot) {
	const attempts = 3
	seen := look(format, paths)
	path := strings.Join(paths, ", ")
	for range attempts {
		if tooLarge := faultsOf(yamlfile.CheckTotalSize(seen.names, seen.infos)); tooLarge != nil {
			return []File{{Name: tooLarge[0].File, Unread: tooLarge}}, seen
		}
		var files []File
		for _, f := range seen.faults {
			files = append(files, File{Name: f.File, Unread: Faults{f}})
		}
		for _, name := range seen.names {
			files = append(files, readFile(name, yamlfile.MaxExportSize))
		}
		again := look(format, paths)
		if again.hasFilesOf(seen) {
			return files, seen
		}
		seen = again
	}
	changing := Faults{{File: path, Text: "the files keep changing while they are read"}}
	return []File{{Name: path, Unread: changing}}, snapshot{}
}

// ReadFile reads a regular file. It stops just beyond the size limit, which CheckYAML then reports.
func ReadFile(name string) File { return readFile(name, yamlfile.MaxFileSize) }

func readFile(name string, most int64) File {
	content, err := readRegular(name, most)
	if err != nil {
		return File{Name: name, Unread: systemFault(name, err)}
	}
	return File{Name: name, Content: content}
}

// readRegular reads a file up to one byte more than it may have.
func readRegular(name string, most int64) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() { // reading it could block
		return nil, errors.New("not a regular file")
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content := bytes.NewBuffer(make([]byte, 0, min(info.Size(), most+1)+bytes.MinRead))
	_, err = content.ReadFrom(io.LimitReader(f, most+1))
	return content.Bytes(), err
}

func systemFault(name string, err error) Faults {
	reason := err
	if p := (*fs.PathError)(nil); errors.As(err, &p) {
		reason = p.Err
	}
	return Faults{{File: name, Text: fmt.Sprintf("cannot be read: %v", reason), Err: err}}
}

// snapshot is what the files of a path look like from outside.
type snapshot struct {
	names   []string
	infos   []fs.FileInfo // nil for a file that cannot be looked at
	faults  Faults        // why a path has no names
	skipped Faults
}

// look lists the files of all paths. A file that several paths include is listed once.
func look(format Format, paths []string) (s snapshot) {
	listed := map[string]bool{}
	for _, path := range paths {
		for _, name := range s.list(format, path) {
			if listed[absolute(name)] {
				continue
			}
			listed[absolute(name)] = true
			info, err := os.Stat(name)
			if err != nil {
				info = nil
			}
			s.names, s.infos = append(s.names, name), append(s.infos, info)
		}
		listed[absolute(path)] = true
	}
	s.skipped = slices.DeleteFunc(s.skipped, func(f Fault) bool { return listed[absolute(f.File)] })
	return s
}

// list returns the files of one path, and records its faults and warnings.
func (s *snapshot) list(format Format, path string) []string {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return []string{path}
	}
	names, err := format.Files(path) // a format can have files for a directory that does not exist
	if err != nil {
		var faults Faults
		if !errors.As(err, &faults) {
			faults = systemFault(path, err)
		}
		s.faults = append(s.faults, faults...)
		return nil
	}
	if skipper, ok := format.(Skipper); ok {
		s.skipped = append(s.skipped, skipper.Skipped(path)...)
	}
	return names
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

func (s snapshot) equal(o snapshot) bool {
	return s.hasFilesOf(o) && s.skipped.Error() == o.skipped.Error()
}

// hasFilesOf tells whether the files are the same and have not changed.
func (s snapshot) hasFilesOf(o snapshot) bool {
	return s.faults.Error() == o.faults.Error() && slices.Equal(s.names, o.names) &&
		slices.EqualFunc(s.infos, o.infos, func(a, b fs.FileInfo) bool {
			if a == nil || b == nil {
				return a == nil && b == nil
			}
			return os.SameFile(a, b) && a.Mode() == b.Mode() && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
		})
}

// Source has the policies of a path, and reads them again when they change. It is safe for concurrent use.
type Source struct {
	paths        []string
	format       Format
	onReload     func(Status)
	beforeReload func() // can be nil
	current      atomic.Pointer[Set]

	loading   sync.Mutex // one load at a time, with its call of onReload; guards the next three fields
	platforms *Set       // the active domains without their teams
	watched   watched
	teams     teams

	mu     sync.Mutex
	status Status
}

// Status tells what is in force and what the last load did.
type Status struct {
	// Path is where the policies come from.
	Path string `json:"path"`
	// Version is that of the Set in force, "" before the first load.
	Version string `json:"version"`
	// CheckedAt is when the files were last read, ChangedAt when that last changed what is in force.
	CheckedAt time.Time `json:"checked_at"`
	ChangedAt time.Time `json:"changed_at,omitzero"`
	// LastError has the faults of the last load, one a line. It is empty if there were none.
	LastError string `json:"last_error,omitempty"`
	// Domains are the domains in force and those that the last load rejected, by name.
	Domains []DomainStatus `json:"domains"`
}

// DomainStatus is the part of a Status about one domain.
type DomainStatus struct {
	Name string `json:"name"`
	// Outcome is what the last load did.
	Outcome Outcome `json:"-"`
	// Version and LoadedAt tell which version is in force and since when. They are zero for a rejected domain.
	Version  string    `json:"version,omitempty"`
	LoadedAt time.Time `json:"loaded_at,omitzero"`
	// Policies is the number of policies in force.
	Policies int `json:"-"`
	// LastError has the faults because of which the last load did not change the domain, one a line.
	LastError string `json:"last_error,omitempty"`
	// Teams has its teams, by name. Their errors are not part of LastError.
	Teams []TeamStatus `json:"teams,omitempty"`
	// Loads counts the loads by their outcome.
	Loads map[Outcome]uint64 `json:"-"`
}

// Outcome says what a load did to a domain.
type Outcome uint8

// The outcomes.
const (
	// Unchanged: the files say what was in force already.
	Unchanged Outcome = 1 + iota
	// Installed: a new domain or a new version came into force.
	Installed
	// Kept: the last good version stays in force because of faults.
	Kept
	// Rejected: a new domain did not come into force because of faults.
	Rejected
	// Removed: no file mentions the domain any more.
	Removed
)

var outcomes = [...]string{
	Unchanged: "unchanged", Installed: "installed", Kept: "kept", Rejected: "rejected", Removed: "removed",
}

// String names the outcome as the label of a metric does.
func (o Outcome) String() string {
	if o == 0 || int(o) >= len(outcomes) {
		return fmt.Sprintf("outcome(%d)", uint8(o))
	}
	return outcomes[o]
}

// NewSource returns a Source that has loaded nothing yet. Path is a file or a directory, as for Load. Every Reload
// calls onReload with what it returns, when the policies are in force. It must not call Reload, and can be nil.
func NewSource(path string, onReload func(Status)) (*Source, error) {
	return NewSourceAs(Own, path, onReload)
}

// NewSourceAs is NewSource for files that are written in another way. Format can be nil if the policies come from
// elsewhere, and are given to Install. Path tells people where then.
func NewSourceAs(format Format, path string, onReload func(Status)) (*Source, error) {
	return NewSourceOf(format, []string{path}, onReload)
}

// NewSourceOf is NewSourceAs for several paths, whose files belong together as if they were in one directory.
func NewSourceOf(format Format, paths []string, onReload func(Status)) (*Source, error) {
	if len(paths) == 0 || slices.Contains(paths, "") {
		return nil, errors.New("policy: path is empty")
	}
	if onReload == nil {
		onReload = func(Status) {}
	}
	if _, isOwn := format.(ownFormat); isOwn {
		format = ownFormat{cache: &fileCache{}}
	}
	s := &Source{paths: slices.Clone(paths), format: format, onReload: onReload}
	s.status.Path = strings.Join(paths, ", ")
	s.platforms = newSet(nil)
	s.current.Store(s.platforms)
	return s, nil
}

// Current returns the Set in force. It is never nil, and has no domain before the first load.
func (s *Source) Current() *Set { return s.current.Load() }

// Status returns what is in force and what the last load did.
func (s *Source) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Load reads the policies for the first time. A fault is an error, because a service that starts without a part of its
// policies leaves that part uncounted. The error is of type Faults. There are two exceptions, of which Status tells: a
// team says what happens without its files, and with KeepCopies the load is a reload after the last valid files.
func (s *Source) Load() error {
	s.loading.Lock()
	defer s.loading.Unlock()
	loaded := s.read()
	if faults := loaded.all(); len(faults) > 0 {
		files, found := s.teams.copies.read(s.copyName())
		if !found {
			return faults
		}
		copied := s.format.Compile(files)
		if len(copied.all()) > 0 {
			return faults
		}
		s.install(copied)
	}
	s.install(loaded)
	return nil
}

// Reload reads the policies again and returns the status, in which removed domains appear for the last time. A domain
// changes as a whole or not at all: one with a fault anywhere in its files keeps its last good version, while the
// others take their new one. Nothing is lost that may be in a rejected file: a domain that came from it does not
// change, nor one that would lose a policy or an override that may have moved there.
func (s *Source) Reload() Status {
	s.loading.Lock()
	defer s.loading.Unlock()
	return s.reload()
}

// BeforeReload has notify called when a reload begins to read the files. It must be called before the first one.
func (s *Source) BeforeReload(notify func()) { s.beforeReload = notify }

func (s *Source) reload() Status {
	if s.beforeReload != nil {
		s.beforeReload()
	}
	status := s.install(s.read())
	s.onReload(status)
	return status
}

// read reads the platform's files, and keeps a copy of them if they are valid.
func (s *Source) read() Loaded {
	loaded, files, seen := load(s.format, s.paths)
	if len(loaded.all()) == 0 {
		s.teams.copies.write(s.copyName(), files)
	}
	s.watched.read, s.watched.retry = seen, loaded.Unclear.hasSystemError()
	return loaded
}

func (s *Source) copyName() string { return fmt.Sprintf("%q", s.paths) }

// Install is Reload with policies that the caller has read.
func (s *Source) Install(l Loaded) Status {
	s.loading.Lock()
	defer s.loading.Unlock()
	s.watched = watched{}
	status := s.install(l)
	s.onReload(status)
	return status
}

// install puts in force what can be, and returns the status with the domains that are gone.
func (s *Source) install(c Loaded) Status {
	old, now := s.platforms, time.Now()
	names := slices.AppendSeq(slices.AppendSeq(old.Domains(), maps.Keys(c.Domains)), maps.Keys(c.Faults))
	slices.Sort(names)
	names = slices.Compact(names)
	c.Unclear = slices.Concat(c.Unclear, c.places.emptiedKeys(old))
	held, faults, before := c.held(old, names), c.all(), s.Status()
	status := Status{Path: before.Path, CheckedAt: now, ChangedAt: before.ChangedAt}
	platforms, next, warnings := map[string]*Domain{}, map[string]*Domain{}, slices.Clone(c.Warnings)
	for _, name := range names {
		platform, outcome := settle(old.Domain(name), c.Domains[name], held[name])
		d, hasChanged := DomainStatus{Name: name, Outcome: outcome}, outcome == Removed
		if outcome == Kept || outcome == Rejected {
			d.LastError = cmp.Or(c.Faults[name].Error(), c.Unclear.sorted().Error(), c.all().Error())
		}
		if platform != nil {
			j := s.teams.load(platform)
			platforms[name], next[name] = platform, j.Domain
			faults, warnings = append(faults, j.faults...), append(warnings, j.warnings...)
			hasChanged = d.activate(j, s.Current().Domain(name), now)
		}
		if hasChanged {
			status.ChangedAt = now
		}
		d.Loads = before.loads(name)
		d.Loads[d.Outcome]++
		status.Domains = append(status.Domains, d)
	}
	set := newSet(next)
	s.platforms = newSet(platforms)
	s.teams.forgetAllBut(s.platforms)
	set.warnings = append(slices.DeleteFunc(warnings, s.teams.isAboutTeamDirectory), s.teams.copies.warnings()...)
	status.Version, status.LastError = set.version, faults.sorted().Error()
	s.current.Store(set)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status
	s.status.Domains = slices.DeleteFunc(slices.Clone(status.Domains), func(d DomainStatus) bool {
		return d.Outcome == Removed
	})
	return status
}

// activate dates the version of a domain that takes the place of the active one, which can be nil, and describes it.
// It returns true if the two differ.
func (d *DomainStatus) activate(next joined, active *Domain, now time.Time) (isNew bool) {
	isNew = active == nil || active.version != next.version
	switch {
	case isNew:
		next.loadedAt = now
	case next.Domain != active:
		next.loadedAt = active.loadedAt
	}
	if isNew && d.Outcome == Unchanged { // A team has changed.
		d.Outcome = Installed
	}
	d.Version, d.LoadedAt, d.Policies, d.Teams = next.version, next.loadedAt, len(next.policies), next.statuses
	return isNew
}

// loads returns a copy of the counts of a domain's loads.
func (s Status) loads(domain string) map[Outcome]uint64 {
	if i := slices.IndexFunc(s.Domains, func(d DomainStatus) bool { return d.Name == domain }); i >= 0 {
		return maps.Clone(s.Domains[i].Loads)
	}
	return map[Outcome]uint64{}
}

// settle decides which version of a domain is in force after a load. Old is nil for a new domain, next for one that no
// valid file mentions, and the result for one that is rejected or removed.
func settle(old, next *Domain, isHeld bool) (*Domain, Outcome) {
	switch {
	case isHeld && old == nil:
		return nil, Rejected
	case isHeld:
		return old, Kept
	case old == nil:
		return next, Installed
	case next == nil:
		return nil, Removed
	case next.version == old.version:
		return next, Unchanged
	default:
		return next, Installed
	}
}
