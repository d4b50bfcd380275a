package match

import (
	"slices"
	"strings"
)

// Index finds the specs that cover a request by its host and the segments of its path, so that the cost of a lookup
// does not grow with the number of policies. It is immutable.
type Index struct {
	specs   []*Spec
	shadows map[*Spec]bool
	// byHost has a tree for each pattern of hosts: a hostname, the suffix of a wildcard with its dot, or "" for all.
	byHost      map[string]*node
	longestHost int
	// paths is a tree of the paths in match and except, whatever their hosts. enforcedPaths lacks the shadow policies.
	paths, enforcedPaths node
	// listed are the keys that an allowlist or a denylist for the whole request names.
	listed []Key
}

// node has the specs whose paths lead to it.
type node struct {
	next  map[string]*node // by segment, in lower case
	any   *node            // for a segment with a parameter
	specs []candidate
	// longest is the length of the longest key of next.
	longest int
	// isOpen is true if a path depends on what follows this node. Only Index.paths and Index.enforcedPaths set it.
	isOpen bool
}

// candidate is an index of Index.specs.
type candidate int

// NewIndex returns the index of some specs. Matches are in their order. Shadows has those of shadow policies.
func NewIndex(specs []*Spec, shadows map[*Spec]bool) *Index {
	x := &Index{specs: specs, shadows: shadows, byHost: map[string]*node{}}
	for i, s := range specs {
		for _, a := range s.Alternatives {
			hosts := a.Hosts
			if hosts == nil {
				hosts = []string{""}
			}
			for _, host := range hosts {
				x.longestHost = max(x.longestHost, len(host))
				n := child(x.byHost, strings.TrimPrefix(host, "*"))
				for _, segment := range a.Path.segments {
					n = n.below(segment)
				}
				n.specs = append(n.specs, candidate(i))
			}
		}
		for _, a := range slices.Concat(s.Alternatives, s.Except) {
			x.paths.open(&a.Path)
			if !shadows[s] {
				x.enforcedPaths.open(&a.Path)
			}
		}
	}
	return x
}

// open adds a path to a tree, and marks the nodes after which it reads on.
func (n *node) open(p *Path) {
	for _, segment := range p.segments {
		n.isOpen = true
		n = n.below(segment)
	}
	if p.IsSet() && !p.IsPrefix {
		n.isOpen = true
	}
}

// readsBeyond tells whether any path of the tree depends on what follows these segments.
func (n *node) readsBeyond(segments string) bool {
	if n == nil || !n.isOpen {
		return false
	}
	segment, rest, ok := nextSegment(segments)
	return !ok || n.named(segment).readsBeyond(rest) || n.any.readsBeyond(rest)
}

// below returns the node behind a segment. If there is none, it makes one.
func (n *node) below(s segment) *node {
	if s.parameter != "" {
		if n.any == nil {
			n.any = &node{}
		}
		return n.any
	}
	if n.next == nil {
		n.next = map[string]*node{}
	}
	n.longest = max(n.longest, len(s.before))
	return child(n.next, string(appendLower(nil, s.before)))
}

// named returns the node behind a segment of a request, nil if no path has that text.
func (n *node) named(segment string) *node {
	if len(segment) > n.longest {
		return nil
	}
	var room [64]byte
	return n.next[string(appendLower(room[:0], segment))]
}

func child(nodes map[string]*node, name string) *node {
	if nodes[name] == nil {
		nodes[name] = &node{}
	}
	return nodes[name]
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

	isShadow bool
}

// Match returns the specs that cover a request. They are valid until r is reset. A nil index has none.
// It returns an error if an enforced policy depends on the readings of a path that has too many.
func (x *Index) Match(r *Request) ([]Match, error) {
	if x == nil {
		return nil, nil
	}
	r.reset()
	r.hostname = hostname(r.Host)
	if err := x.readPath(r); err != nil {
		return nil, err
	}
	x.findCandidates(r)
	for _, i := range r.candidates {
		if m, ok := x.specs[i].match(r, x.shadows[x.specs[i]]); ok {
			r.matches = append(r.matches, m)
		}
	}
	return r.matches, nil
}

// findCandidates finds each spec whose host and path may cover the request.
func (x *Index) findCandidates(r *Request) {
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
}

func (x *Index) collectByHost(r *Request) {
	x.byHost[""].collect(r)
	name := r.hostname
	for i := max(0, len(name)-x.longestHost); i < len(name); i++ {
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
	if n.next == nil && n.any == nil {
		return
	}
	segment, rest, ok := nextSegment(path)
	if !ok {
		return
	}
	for _, next := range [...]*node{n.named(segment), n.any} {
		if next == nil {
			continue
		}
		if next.specs != nil && !slices.Contains(r.visited, next) { // Many readings lead to the same node.
			r.visited, r.candidates = append(r.visited, next), append(r.candidates, next.specs...)
		}
		next.collectBelow(r, rest)
	}
}

// match tests the alternatives of s, and then its exceptions.
func (s *Spec) match(r *Request, isShadow bool) (m Match, ok bool) {
	start, b := len(r.holding), r.budgetFor(isShadow)
	for i := 0; i < len(s.Alternatives) && !m.IsSure; i++ {
		holds, _ := s.Alternatives[i].holds(r, b, s.IsExemption)
		if holds != never {
			r.holding = append(r.holding, &s.Alternatives[i])
		}
		m.IsSure = holds == surely
	}
	m.Spec, m.Alternatives, m.isShadow = s, r.holding[start:], isShadow
	if len(m.Alternatives) == 0 {
		return m, false
	}
	switch s.isExcepted(r, b) {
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
func (s *Spec) isExcepted(r *Request, b *budget) (holds certainty) {
	for i := range s.Except {
		one, _ := s.Except[i].holds(r, b, !s.IsExemption)
		holds = max(holds, one)
	}
	return holds
}

// holds tells how sure it is that a covers the request. If it does not, it names the first field that differs.
func (a *Alternative) holds(r *Request, b *budget, asWritten bool) (holds certainty, differs string) {
	if a.Hosts != nil && r.tellsOf(requestHost) {
		if !slices.ContainsFunc(a.Hosts, func(pattern string) bool { return CoversHost(pattern, r.hostname) }) {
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
		if holds = min(holds, a.Conditions[i].holds(r, b)); holds == never {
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
			unsent := m.Except[i].unsent(r)
			if !unsent.IsSet() {
				continue
			}
			if holds, _ := m.Except[i].holds(r, r.budgetFor(m.isShadow), !m.IsExemption); holds != never {
				return unsent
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
	for _, t := range s.Cost.Usage.Plus {
		if !r.tellsOf(t.Attribute) {
			return t.Attribute
		}
	}
	return Attribute{} // Without Responder nothing is reset, but the limit holds.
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
	var b budget
	for i := range s.Alternatives {
		if holds, differs := s.Alternatives[i].holds(r, &b, s.IsExemption); holds == never {
			differences = append(differences, differs+" does not match "+s.Alternatives[i].String())
		}
	}
	switch {
	case len(differences) == len(s.Alternatives):
		return strings.Join(differences, ", and ")
	case s.isExcepted(r, &b) == surely:
		return "except covers the request: " + describe(s.Except)
	default:
		return ""
	}
}
