package policy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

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
	return NewSourceOf(Own, []string{path}, onReload)
}

// NewSourceOf is NewSource for any format and for several paths, whose files belong together as if they were in one
// directory. Format can be nil if the policies are given to Install. The path then tells people where they come from.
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
