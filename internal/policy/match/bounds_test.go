package match

import (
	"fmt"
	"testing"
)

func TestIndex_HostsOfACommonListShareOneTree(t *testing.T) {
	var specs []*Spec
	for i := range 40 {
		a := Alternative{Hosts: []string{"*.a.test", "b.test"}, Path: NewPath(fmt.Sprint("/", i), false)}
		specs = append(specs, &Spec{Alternatives: []Alternative{a}})
	}
	specs = append(specs, &Spec{Alternatives: []Alternative{{Hosts: []string{"b.test", "c.test"}}}})
	x := NewIndex(specs, nil)
	if x.byHost[".a.test"][0] != x.byHost["b.test"][0] {
		t.Error("each host has its own tree")
	}
	for host, want := range map[string]int{"x.a.test": 1, "b.test": 2, "c.test": 1, "a.test": 0} {
		if got, err := x.Match(&Request{Host: host, Path: "/7"}); err != nil || len(got) != want {
			t.Errorf("%s has %d matches, want %d: %v", host, len(got), want, err)
		}
	}
}
