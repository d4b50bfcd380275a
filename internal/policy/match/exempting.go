package match

import "slices"

// ExemptsBy tells whether a policy needs a header to spare a request a limit or a cost: in except, or in match if
// it is an exemption, replaces others, or has several costs. Once a filter has removed the header, it spares none.
func (s *Spec) ExemptsBy(header string, replaces bool) bool {
	tests := func(a *Alternative) bool {
		return slices.ContainsFunc(a.Conditions, func(c Condition) bool { return c.Source == Header && c.Field == header })
	}
	for i := range s.Alternatives {
		if (replaces || s.IsExemption) && tests(&s.Alternatives[i]) || slices.ContainsFunc(s.PricedAhead(i), tests) {
			return true
		}
	}
	return slices.ContainsFunc(s.Except, func(a Alternative) bool { return tests(&a) })
}
