package match

import (
	"slices"
	"strings"
)

// Index finds the specs that cover a request by its host, the segments of its path and the values of its attributes,
// so that the cost of a lookup does not grow with the number of policies. It is immutable.
type Index struct {
	specs   []*Spec
	shadows map[*Spec]bool
	// byHost has the trees of each pattern of hosts: a hostname, the suffix of a wildcard with its dot, or "" for all.
	byHost      map[string][]*node
	longestHost int
	// paths is a tree of the paths in match and except, whatever their hosts. enforcedPaths lacks the shadow policies.
	paths, enforcedPaths node
	// listed are the keys that an allowlist or a denylist for the whole request names.
	listed []Key
	// hasEarlyStage is true if a spec has before_auth.
	hasEarlyStage bool
}

// node has the specs whose paths lead to it.
type node struct {
	next map[string]*node // by segment, in lower case
	any  *node            // for a segment with a parameter
	// specs are candidates for every request that gets here, and those of byValue for some.
	specs   []candidate
	byValue []*valueIndex
	// longest is the length of the longest key of next.
	longest int
	// hasMore is true if a path depends on what follows this node. Only Index.paths and Index.enforcedPaths set it.
	hasMore bool
	// hasSpan is true if a path depends on all that follows. The same two trees set it.
	hasSpan bool
}

// candidate is an index of Index.specs.
type candidate int

// NewIndex returns the index of some specs. Matches are in their order. Shadows marks the specs of shadow policies.
func NewIndex(specs []*Spec, shadows map[*Spec]bool) *Index {
	x := &Index{specs: specs, shadows: shadows, byHost: map[string][]*node{}}
	lists, trees := countHostLists(specs), map[string]*node{}
	alternatives := map[*node][]placed{}
	for i, s := range specs {
		x.hasEarlyStage = x.hasEarlyStage || s.BeforeAuth
		for j := range s.Alternatives {
			a := &s.Alternatives[j]
			for _, name := range lists.treesOf(a.Hosts) {
				if trees[name] == nil {
					trees[name] = x.addTree(name)
				}
				n := trees[name]
				for _, segment := range a.Path.segments {
					n = n.below(segment)
				}
				alternatives[n] = append(alternatives[n], placed{candidate(i), a})
			}
		}
		for _, a := range slices.Concat(s.Alternatives, s.Except) {
			x.paths.addPath(&a.Path)
			if !shadows[s] {
				x.enforcedPaths.addPath(&a.Path)
			}
		}
	}
	for n, all := range alternatives {
		n.fill(all)
	}
	return x
}

// HasEarlyStage tells whether a spec has before_auth. A nil index has none.
func (x *Index) HasEarlyStage() bool { return x != nil && x.hasEarlyStage }

// addTree returns a new tree for the hosts that its name lists.
func (x *Index) addTree(name string) *node {
	tree := &node{}
	for host := range strings.SplitSeq(name, ",") {
		x.longestHost = max(x.longestHost, len(host))
		host = strings.TrimPrefix(host, "*")
		x.byHost[host] = append(x.byHost[host], tree)
	}
	return tree
}

// hostLists counts the alternatives that have each list of hosts, joined by commas.
type hostLists map[string]int

func countHostLists(specs []*Spec) hostLists {
	lists := hostLists{}
	for _, s := range specs {
		for i := range s.Alternatives {
			lists[strings.Join(s.Alternatives[i].Hosts, ",")]++
		}
	}
	return lists
}

// treesOf names the trees for an alternative with these hosts. A common list, such as that of a team, has one tree for
// all of its hosts, which saves memory. A rare list uses the tree of each host, so that a lookup visits few trees.
func (l hostLists) treesOf(hosts []string) []string {
	const common = 32
	if list := strings.Join(hosts, ","); hosts == nil || l[list] >= common {
		return []string{list}
	}
	return hosts
}

// addPath adds a path to a tree, and sets hasMore on each node where the path depends on the following segment.
func (n *node) addPath(p *Path) {
	for _, segment := range p.segments {
		n.hasMore = true
		n = n.below(segment)
	}
	if p.IsSet() && !p.IsPrefix {
		n.hasMore = true
	}
	if p.HasSpan() {
		n.hasMore, n.hasSpan = true, true
	}
}

// readsBeyond tells whether any path of the tree depends on what follows these segments.
func (n *node) readsBeyond(segments string) bool {
	if n == nil || !n.hasMore {
		return false
	}
	segment, rest, ok := nextSegment(segments)
	return !ok || n.hasSpan || n.named(segment).readsBeyond(rest) || n.any.readsBeyond(rest)
}

// below returns the child for a segment of a pattern, and creates it if necessary.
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

// named returns the child for a segment of a request, nil if no path has that text.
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
	// Alternatives has the alternatives that may cover the request, up to the first that certainly does. There is nearly
	// always just one.
	Alternatives []*Alternative
	// IsSure is false if the spec covers only some readings of the request. It must not replace another limit then.
	IsSure bool

	isShadow bool
	// chosenCost is nil unless ChooseCost has selected one.
	chosenCost *Cost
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
	case !r.Sends(requestPath):
		for i := range x.specs {
			r.candidates = append(r.candidates, candidate(i))
		}
	case !r.Sends(requestHost):
		for _, trees := range x.byHost {
			collect(trees, r)
		}
	default:
		x.collectByHost(r)
	}
	slices.Sort(r.candidates)
	r.candidates = slices.Compact(r.candidates)
}

func (x *Index) collectByHost(r *Request) {
	collect(x.byHost[""], r)
	name := r.hostname
	for i := max(0, len(name)-x.longestHost); i < len(name); i++ {
		if i == 0 || name[i] == '.' {
			collect(x.byHost[name[i:]], r)
		}
	}
}

// collect adds the specs along each reading of the path.
func collect(trees []*node, r *Request) {
	for _, n := range trees {
		n.collect(r)
		for _, path := range r.readings {
			n.collectBelow(r, path)
		}
	}
}

func (n *node) collect(r *Request) {
	r.candidates = append(r.candidates, n.specs...)
	for _, x := range n.byValue {
		x.collect(r)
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
		hasSpecs := next.specs != nil || next.byValue != nil
		if hasSpecs && !slices.Contains(r.visited, next) { // Many readings lead to the same node.
			r.visited = append(r.visited, next)
			next.collect(r)
		}
		next.collectBelow(r, rest)
	}
}

// match tests the alternatives of s, and then its exceptions.
func (s *Spec) match(r *Request, isShadow bool) (m Match, ok bool) {
	start, b := len(r.holding), r.budgetFor(isShadow)
	for i := 0; i < len(s.Alternatives) && !m.IsSure; i++ {
		a := &s.Alternatives[i]
		holds, _ := a.holds(r, b, s.IsExemption)
		if holds == never || holds == possibly && r.noteGap(s, a.unsent(r)) {
			continue
		}
		r.holding = append(r.holding, a)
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
	r.noteGap(s, s.UnsentKey(r))
	r.noteGap(s, s.Cost.Unsent(r))
	return m, true
}

// isExcepted tells how sure it is that except covers the request. An exception removes a limit, so the request must
// spell the path exactly as the policy does.
func (s *Spec) isExcepted(r *Request, b *budget) (holds certainty) {
	for i := range s.Except {
		one, _ := s.Except[i].holds(r, b, !s.IsExemption)
		if one == possibly {
			r.noteGap(s, s.Except[i].unsent(r))
		}
		holds = max(holds, one)
	}
	return holds
}

// holds tells how sure it is that a covers the request. If it does not, it names the first field that differs. If the
// proxy does not send a field, the result is at most possibly.
func (a *Alternative) holds(r *Request, b *budget, asWritten bool) (holds certainty, differs string) {
	if a.Hosts != nil && r.Sends(requestHost) {
		if !slices.ContainsFunc(a.Hosts, func(pattern string) bool { return CoversHost(pattern, r.hostname) }) {
			return never, "host"
		}
	}
	holds = surely
	if r.Sends(requestPath) {
		if holds = a.Path.holds(r.readings, b, asWritten); holds == never {
			return never, "path"
		}
	}
	// HTTP/2 lets "post" through, and some backends take it for POST.
	isMethod := func(m string) bool { return equalFold(m, r.Method) }
	if a.Methods != nil && r.Sends(requestMethod) && !slices.ContainsFunc(a.Methods, isMethod) {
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
