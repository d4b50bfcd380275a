package match

import (
	"slices"
	"strings"
)

// Index finds the specs that cover a request by its host and the segments of its path, so that the cost of a lookup
// does not grow with the number of policies. It is immutable.
type Index struct {
	specs []*Spec
	// byHost has a tree for each pattern of hosts: a hostname, the suffix of a wildcard with its dot, or "" for all.
	byHost   map[string]*node
	hasPaths bool
	// listed are the keys that an allowlist or a denylist for the whole request names.
	listed []Key
	find   func(id string) any
}

// node has the specs whose paths lead to it.
type node struct {
	next  map[string]*node // by segment, in lower case
	any   *node            // for a segment with a parameter
	specs []candidate
}

// candidate is an index of Index.specs.
type candidate int

// NewIndex returns the index of some specs. Matches are in their order. Find is what Policy calls.
func NewIndex(specs []*Spec, find func(id string) any) *Index {
	x := &Index{specs: specs, byHost: map[string]*node{}, find: find}
	for i, s := range specs {
		for _, a := range s.Alternatives {
			hosts := a.Hosts
			if hosts == nil {
				hosts = []string{""}
			}
			for _, host := range hosts {
				n := child(x.byHost, strings.TrimPrefix(host, "*"))
				for _, segment := range a.Path.segments {
					n = n.below(segment)
				}
				n.specs = append(n.specs, candidate(i))
			}
		}
		x.hasPaths = x.hasPaths || s.HasPath()
	}
	return x
}

// below returns the node behind a segment. If there is none, it makes one.
func (n *node) below(s segment) *node {
	if s.parameter == "" {
		return child(n.next, string(appendLower(nil, s.before)))
	}
	if n.any == nil {
		n.any = &node{next: map[string]*node{}}
	}
	return n.any
}

func child(nodes map[string]*node, name string) *node {
	if nodes[name] == nil {
		nodes[name] = &node{next: map[string]*node{}}
	}
	return nodes[name]
}

// Policy returns the *policy.Policy of the domain with an endpoint id, or a nil one. This package cannot name the type.
func (x *Index) Policy(id string) any {
	if x == nil {
		return nil
	}
	return x.find(id)
}

// Match is a spec that covers a request.
type Match struct {
	*Spec
	// Alternatives has those that hold, up to the first that surely does. Nearly always that is one.
	Alternatives []*Alternative
	// IsSure is false if the spec covers only some readings of the request. It must not lift another limit then.
	IsSure bool
	// Unsent is an attribute that the spec needs and the proxy does not send, if there is one.
	Unsent Attribute
}

// Match returns the specs that cover a request. They are valid until r is reset. A nil index has none.
// If the path has too many readings, it returns an error, and the specs that cover the request whatever its path is.
func (x *Index) Match(r *Request) ([]Match, error) {
	if x == nil {
		return nil, nil
	}
	err := x.findCandidates(r)
	r.matches, r.holding = r.matches[:0], r.holding[:0]
	for _, i := range r.candidates {
		if m, ok := x.specs[i].match(r); ok {
			r.matches = append(r.matches, m)
		}
	}
	return r.matches, err
}

// findCandidates finds each spec whose host and path may cover the request.
func (x *Index) findCandidates(r *Request) (err error) {
	r.candidates, r.readings = r.candidates[:0], r.readings[:0]
	if !x.hasPaths {
		r.readings = append(r.readings, r.Path)
	} else if r.readings, err = appendReadings(r.readings, r.Path); err != nil {
		r.readings = r.readings[:0]
	}
	switch {
	case !r.tellsOf(requestPath):
		for i := range x.specs {
			r.candidates = append(r.candidates, candidate(i))
		}
	case !r.tellsOf(requestHost):
		for _, tree := range x.byHost {
			tree.collect(r)
		}
	default:
		x.collectByHost(r)
	}
	slices.Sort(r.candidates)
	r.candidates = slices.Compact(r.candidates)
	return err
}

func (x *Index) collectByHost(r *Request) {
	x.byHost[""].collect(r)
	const longestName = 1024 // of a pattern
	name := hostname(r.Host)
	for i := max(0, len(name)-longestName); i < len(name); i++ {
		if i == 0 || name[i] == '.' {
			x.byHost[name[i:]].collect(r)
		}
	}
}

// collect adds the specs along each reading of the path.
func (n *node) collect(r *Request) {
	if n == nil {
		return
	}
	r.candidates = append(r.candidates, n.specs...)
	for _, path := range r.readings {
		n.collectBelow(r, path)
	}
}

func (n *node) collectBelow(r *Request, path string) {
	segment, rest, ok := nextSegment(path)
	if !ok || len(n.next) == 0 && n.any == nil {
		return
	}
	var room [64]byte
	for _, next := range [...]*node{n.next[string(appendLower(room[:0], segment))], n.any} {
		if next != nil {
			r.candidates = append(r.candidates, next.specs...)
			next.collectBelow(r, rest)
		}
	}
}

// match tests the alternatives of s, and then its exceptions.
func (s *Spec) match(r *Request) (m Match, ok bool) {
	start := len(r.holding)
	for i := 0; i < len(s.Alternatives) && !m.IsSure; i++ {
		holds, _ := s.Alternatives[i].holds(r, s.IsExemption)
		if holds != never {
			r.holding = append(r.holding, &s.Alternatives[i])
		}
		m.IsSure = holds == surely
	}
	m.Spec, m.Alternatives = s, r.holding[start:]
	if len(m.Alternatives) == 0 {
		return m, false
	}
	switch s.isExcepted(r) {
	case surely:
		return m, false
	case possibly:
		m.IsSure = false
	case never:
	}
	m.Unsent = m.unsent(r)
	return m, true
}

// isExcepted tells how sure it is that except covers the request. An exception to a limit lifts it, so its path must be
// as it is written.
func (s *Spec) isExcepted(r *Request) (holds certainty) {
	for i := range s.Except {
		one, _ := s.Except[i].holds(r, !s.IsExemption)
		holds = max(holds, one)
	}
	return holds
}

// holds tells how sure it is that a covers the request. If it does not, it names the first field that differs.
func (a *Alternative) holds(r *Request, asWritten bool) (holds certainty, differs string) {
	if a.Hosts != nil && r.tellsOf(requestHost) {
		name := hostname(r.Host)
		if !slices.ContainsFunc(a.Hosts, func(pattern string) bool { return CoversHost(pattern, name) }) {
			return never, "host"
		}
	}
	holds = surely
	if r.tellsOf(requestPath) {
		if holds = a.Path.holds(r.readings, asWritten); holds == never {
			return never, "path"
		}
	}
	// HTTP/2 lets "post" through, and some backends take it for POST.
	isMethod := func(m string) bool { return equalFold(m, r.Method) }
	if a.Methods != nil && r.tellsOf(requestMethod) && !slices.ContainsFunc(a.Methods, isMethod) {
		return never, "method"
	}
	if a.unsentPart(r).IsSet() {
		holds = possibly
	}
	for i := range a.Conditions {
		if holds = min(holds, a.Conditions[i].holds(r)); holds == never {
			return never, a.Conditions[i].Attribute.String()
		}
	}
	return holds, ""
}

func (m *Match) unsent(r *Request) Attribute {
	if !m.IsSure {
		for _, a := range m.Alternatives {
			if unsent := a.unsent(r); unsent.IsSet() {
				return unsent
			}
		}
		for i := range m.Except {
			if holds, _ := m.Except[i].holds(r, !m.IsExemption); holds != never && m.Except[i].unsent(r).IsSet() {
				return m.Except[i].unsent(r)
			}
		}
	}
	return m.unsentKeyOrCost(r)
}

// Unsent returns an attribute that s needs for some request, and that the proxy which has described r does not send.
func (s *Spec) Unsent(r *Request) Attribute {
	for _, a := range slices.Concat(s.Alternatives, s.Except) {
		if unsent := a.unsent(r); unsent.IsSet() {
			return unsent
		}
	}
	return s.unsentKeyOrCost(r)
}

func (s *Spec) unsentKeyOrCost(r *Request) Attribute {
	for _, k := range s.Keys {
		if !r.tellsOf(k.Attribute) {
			return k.Attribute
		}
	}
	for _, a := range [...]Attribute{s.Cost.Header, s.Cost.Usage.Attribute, s.Cost.Refund} {
		if !r.tellsOf(a) {
			return a
		}
	}
	return Attribute{}
}

func (a *Alternative) unsent(r *Request) Attribute {
	for _, c := range a.Conditions {
		if !r.tellsOf(c.Attribute) {
			return c.Attribute
		}
	}
	return a.unsentPart(r)
}

// unsentPart returns the host, the path or the method, if a tests it and the proxy does not send it.
func (a *Alternative) unsentPart(r *Request) Attribute {
	switch {
	case a.Hosts != nil && !r.tellsOf(requestHost):
		return requestHost
	case a.Path.IsSet() && !r.tellsOf(requestPath):
		return requestPath
	case a.Methods != nil && !r.tellsOf(requestMethod):
		return requestMethod
	default:
		return Attribute{}
	}
}

// Mismatch says why a spec does not cover a request, and is empty if it may. Index.Match must have been called with the
// request.
func (s *Spec) Mismatch(r *Request) string {
	var differences []string
	for i := range s.Alternatives {
		if holds, differs := s.Alternatives[i].holds(r, s.IsExemption); holds == never {
			differences = append(differences, differs+" does not match "+s.Alternatives[i].String())
		}
	}
	switch {
	case len(differences) == len(s.Alternatives):
		return strings.Join(differences, ", and ")
	case s.isExcepted(r) == surely:
		return "except covers the request: " + describe(s.Except)
	default:
		return ""
	}
}
