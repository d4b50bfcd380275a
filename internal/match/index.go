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
					n = child(n.next, string(appendLower(nil, segment)))
				}
				n.specs = append(n.specs, candidate(i))
			}
			x.hasPaths = x.hasPaths || a.Path.IsSet()
		}
	}
	return x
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
	// Alternative is the first one that holds.
	Alternative *Alternative
	// IsSure is false if the spec covers only some readings of the request. It must not lift another limit then.
	IsSure bool
	// Unsent is an attribute that the spec needs and the proxy does not send, if there is one.
	Unsent Attribute
}

// Match returns the specs that cover a request. They are valid until r is reset. A nil index has none.
func (x *Index) Match(r *Request) ([]Match, error) {
	if x == nil {
		return nil, nil
	}
	if err := x.findCandidates(r); err != nil {
		return nil, err
	}
	r.matches = r.matches[:0]
	for _, i := range r.candidates {
		if m, ok := x.specs[i].match(r); ok {
			r.matches = append(r.matches, m)
		}
	}
	return r.matches, nil
}

// findCandidates finds each spec whose host and path may cover the request.
func (x *Index) findCandidates(r *Request) (err error) {
	r.candidates, r.readings = r.candidates[:0], r.readings[:0]
	if !x.hasPaths {
		r.readings = append(r.readings, r.Path)
	} else if r.readings, err = appendReadings(r.readings, r.Path); err != nil {
		return err
	}
	x.byHost[""].collect(r)
	const longestName = 1024 // of a pattern
	name := hostname(r.Host)
	for i := max(0, len(name)-longestName); i < len(name); i++ {
		if i == 0 || name[i] == '.' {
			x.byHost[name[i:]].collect(r)
		}
	}
	slices.Sort(r.candidates)
	r.candidates = slices.Compact(r.candidates)
	return nil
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
	if !ok || len(n.next) == 0 {
		return
	}
	var room [64]byte
	if next := n.next[string(appendLower(room[:0], segment))]; next != nil {
		r.candidates = append(r.candidates, next.specs...)
		next.collectBelow(r, rest)
	}
}

// match tests all alternatives of s.
func (s *Spec) match(r *Request) (m Match, ok bool) {
	m.Spec = s
	for i := range s.Alternatives {
		a := &s.Alternatives[i]
		holds, _ := a.holds(r, s.IsExemption)
		if holds != never && m.Alternative == nil {
			m.Alternative = a
		}
		if holds == surely {
			m.IsSure = true
			break
		}
	}
	if m.Alternative == nil {
		return m, false
	}
	m.Unsent = m.unsent(r)
	return m, true
}

// holds tells how sure it is that a covers the request. If it does not, it names the first field that differs.
func (a *Alternative) holds(r *Request, asWritten bool) (holds certainty, differs string) {
	if a.Hosts != nil {
		name := hostname(r.Host)
		if !slices.ContainsFunc(a.Hosts, func(pattern string) bool { return CoversHost(pattern, name) }) {
			return never, "host"
		}
	}
	if holds = a.Path.holds(r.readings, asWritten); holds == never {
		return never, "path"
	}
	// HTTP/2 lets "post" through, and some backends take it for POST.
	if a.Methods != nil && !slices.ContainsFunc(a.Methods, func(m string) bool { return equalFold(m, r.Method) }) {
		return never, "method"
	}
	for i := range a.Conditions {
		if holds = min(holds, a.Conditions[i].holds(r)); holds == never {
			return never, a.Conditions[i].Field
		}
	}
	return holds, ""
}

func (m *Match) unsent(r *Request) Attribute {
	for _, c := range m.Alternative.Conditions {
		if !m.IsSure && !r.tellsOf(c.Attribute) {
			return c.Attribute
		}
	}
	for _, k := range m.Keys {
		if !r.tellsOf(k.Attribute) {
			return k.Attribute
		}
	}
	for _, a := range [...]Attribute{m.Cost.Header, m.Cost.Usage, m.Cost.Refund} {
		if !r.tellsOf(a) {
			return a
		}
	}
	return Attribute{}
}

// Mismatch says in what a request differs from the first alternative of a spec that does not cover it. Index.Match must
// have been called with the request.
func (s *Spec) Mismatch(r *Request) string {
	_, differs := s.Alternatives[0].holds(r, s.IsExemption)
	return differs
}
