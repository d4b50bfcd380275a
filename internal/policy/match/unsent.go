package match

// A policy can need an attribute that the proxy does not send, because it was generated earlier or has the plain form.
// That must not deny requests which the policy is not meant for:
//
//	used by       result
//	match         the alternative does not hold
//	except        the policy covers the request, but not surely
//	a key         the client's address takes its place
//	a cost        the estimate, or else 1

// Gap is an attribute that a spec needs for a request, and that the proxy does not send.
type Gap struct {
	Spec      *Spec
	Attribute Attribute
}

// Gaps returns the first gap that Index.Match has found in each spec, also in those that do not cover the request.
func (r *Request) Gaps() []Gap { return r.gaps }

// noteGap records an unsent attribute. It returns false if there is none.
func (r *Request) noteGap(s *Spec, unsent Attribute) bool {
	if !unsent.IsSet() {
		return false
	}
	if len(r.gaps) == 0 || r.gaps[len(r.gaps)-1].Spec != s {
		r.gaps = append(r.gaps, Gap{s, unsent})
	}
	return true
}

// Unsent returns an attribute that one of the alternatives tests, and that the proxy does not send.
func (r *Request) Unsent(alternatives []Alternative) Attribute {
	for i := range alternatives {
		if unsent := alternatives[i].unsent(r); unsent.IsSet() {
			return unsent
		}
	}
	return Attribute{}
}

func (a *Alternative) unsent(r *Request) Attribute {
	for _, c := range a.Conditions {
		if !r.Sends(c.Attribute) {
			return c.Attribute
		}
	}
	return a.unsentPart(r)
}

// unsentPart returns the host, the path or the method, if a tests it and the proxy does not send it.
func (a *Alternative) unsentPart(r *Request) Attribute {
	switch {
	case a.Hosts != nil && !r.Sends(requestHost):
		return requestHost
	case a.Path.IsSet() && !r.Sends(requestPath):
		return requestPath
	case a.Methods != nil && !r.Sends(requestMethod):
		return requestMethod
	default:
		return Attribute{}
	}
}

// UnsentKey returns the attribute of a key that the proxy does not send.
func (s *Spec) UnsentKey(r *Request) Attribute {
	for _, k := range s.Keys {
		if !r.Sends(k.Attribute) {
			return k.Attribute
		}
	}
	return Attribute{}
}

// Unsent returns an attribute that c is read from, and that the proxy does not send.
func (c *Cost) Unsent(r *Request) Attribute {
	for _, a := range [...]Attribute{c.Header, c.Usage.Attribute, c.Refund} {
		if !r.Sends(a) {
			return a
		}
	}
	for _, t := range c.Usage.Plus {
		if !r.Sends(t.Attribute) {
			return t.Attribute
		}
	}
	return Attribute{} // The limit holds without Responder and Final, which can only lower a charge.
}
