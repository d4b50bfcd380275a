package match

import (
	"slices"
	"strings"
)

// Within returns the alternative for the requests that both a and a scope cover, and false if there are none. The path
// of the scope must have no parameters. A parameter of a is lost where the scope has text.
func (a Alternative) Within(scope *Alternative) (both Alternative, ok bool) {
	both = Alternative{Conditions: slices.Concat(a.Conditions, scope.Conditions), Cost: a.Cost}
	var hasHosts, hasMethods bool
	both.Hosts, hasHosts = common(a.Hosts, scope.Hosts, CoversHost)
	both.Methods, hasMethods = common(a.Methods, scope.Methods, equalFold)
	both.Path, ok = a.Path.within(&scope.Path)
	return both, ok && hasHosts && hasMethods
}

// common returns the narrower of each pair of which one covers the other. A nil list covers everything.
func common(a, b []string, covers func(wide, narrow string) bool) (both []string, ok bool) {
	if a == nil || b == nil {
		return slices.Concat(a, b), true
	}
	for _, x := range a {
		for _, y := range b {
			if covers(y, x) {
				both = append(both, x)
			} else if covers(x, y) {
				both = append(both, y)
			}
		}
	}
	slices.Sort(both)
	return slices.Compact(both), both != nil
}

func (p Path) within(scope *Path) (Path, bool) {
	switch {
	case !scope.IsSet():
		return p, true
	case !p.IsSet():
		return *scope, true
	}
	own, scoped := strings.Split(p.Text[1:], "/"), strings.Split(scope.Text[1:], "/")
	if len(own) < len(scoped) && !p.IsPrefix || len(scoped) < len(own) && !scope.IsPrefix {
		return Path{}, false
	}
	for i, text := range scoped {
		if i == len(own) {
			own = append(own, text)
		} else if _, ok := p.segments[i].cut("/"+scope.segments[i].before, false); !ok {
			return Path{}, false
		} else if p.segments[i].parameter != "" {
			own[i] = text
		}
	}
	return NewPath("/"+strings.Join(own, "/"), p.IsPrefix && scope.IsPrefix), true
}

// ListKey is List for one key.
func (x *Index) ListKey(k Key) {
	k = Key{Name: k.Name, Attribute: k.Attribute} // The other fields only concern the policy that has the key.
	if !slices.Contains(x.listed, k) {
		x.listed = append(x.listed, k)
	}
}
