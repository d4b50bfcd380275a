package match

import "slices"

// ExemptsBy tells whether a policy needs a header to exempt a request: in except, or in match if it is an exemption
// or replaces others. Once a filter has removed the header, it exempts none.
func (s *Spec) ExemptsBy(header string, replaces bool) bool {
	tests := func(a Alternative) bool {
		return slices.ContainsFunc(a.Conditions, func(c Condition) bool { return c.Source == Header && c.Field == header })
	}
	return slices.ContainsFunc(s.Except, tests) || (replaces || s.IsExemption) && slices.ContainsFunc(s.Alternatives, tests)
}
