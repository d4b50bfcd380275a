package envoyconf

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// All filters of a request share one buffer. When a call to the service ends, Envoy sends that buffer on, and ends the
// request if the client has finished. So a stage overtakes an earlier filter that has passed on the headers, and still
// has parts of the body.

// The words in which generate and lint report that, after the name of a filter or of a policy of Envoy Gateway.
const (
	UnreadBodyProblem = "may read the body of a request ahead of the limits, where parts of it can pass unread"
	CutBodyProblem    = "streams the body of a request ahead of the limits, where parts of it can get lost"
)

// ThrottlesRequests tells whether the element is a bandwidth_limit for requests, by its own settings or a route's.
func (f *Filter) ThrottlesRequests(routes *yaml.Node) bool {
	return f.own.Kind == "bandwidth_limit" &&
		slices.ContainsFunc(append(FindAll(routes, f.Name), f.own.Fields), hasRequestMode)
}

func hasRequestMode(bandwidthLimit *yaml.Node) bool {
	return HasValue(FindAll(bandwidthLimit, "enable_mode"), "REQUEST", "1", "REQUEST_AND_RESPONSE", "3")
}

// NamesFirewall tells whether a text in the settings of some code names Coraza. Most other code reads only headers.
func NamesFirewall(text string) bool { return strings.Contains(strings.ToLower(text), "coraza") }

// overtakenOn finds the filters that a stage overtakes on a route.
func overtakenOn(v *virtualHost, route *matcher, filters []*Filter) (harms []Harm) {
	var (
		// pending are the harms to the filters so far, if a stage follows.
		pending []Harm
		// next is the first filter of the user's behind a stage. A buffer behind that would lose its size limit.
		next                 *Filter
		isBehind, isBuffered bool
	)
	for _, f := range filters {
		onRoute, isOn := v.settings(route, f)
		if f.isStage && isOn {
			isBehind, harms, pending = true, append(harms, pending...), nil
		}
		if isBehind && !f.isGenerated {
			next = cmp.Or(next, f)
		}
		if mayBeOn := isOn || route.node == nil; f.isGenerated || !mayBeOn {
			continue
		}
		for _, config := range f.configs {
			if h := f.overtaken(config, onRoute, isBuffered, cmp.Or(next, f)); h != nil {
				if !isOn {
					h.Certainty = Guessed
				}
				pending = append(pending, Harm{"the filter " + f.Name + " " + h.Problem, h.Remedy + afterBodyRemedy, h.Certainty})
			}
		}
		isBuffered = isBuffered || isOn && f.own.Kind == "buffer"
	}
	return harms
}

// overtaken returns what a later stage does to one configuration of the filter, or nil. IsBuffered is true if the
// filter gets a body in one part. A buffer for it belongs ahead of next.
func (f *Filter) overtaken(c Config, onRoute *yaml.Node, isBuffered bool, next *Filter) *Harm {
	switch c.Kind {
	case "bandwidth_limit":
		if Get(onRoute, "stat_prefix") == nil { // The route at most turns the filter on.
			onRoute = nil
		}
		if hasRequestMode(cmp.Or(onRoute, c.Fields)) {
			return &Harm{CutBodyProblem, f.throttleRemedy(), Certain}
		}
	case "ext_proc":
		switch mode := requestBodyMode(c, onRoute); {
		case IsTrue(c.Fields, "observability_mode"):
		case HasValue(mode, "STREAMED", "1") && !isBuffered:
			return &Harm{CutBodyProblem, bufferRemedy(anySize, next), Certain}
		case HasValue(mode, "FULL_DUPLEX_STREAMED", "4"): // The processor can split a buffered body again.
			return &Harm{CutBodyProblem, "give the limits a listener of their own", Suspected}
		}
	case "dynamic_modules", "golang", "wasm":
		if !isBuffered {
			return &Harm{UnreadBodyProblem, "if it does, " + bufferRemedy(anySize, next), certainIf(f.isFirewall, Guessed)}
		}
	}
	return nil
}

func (f *Filter) throttleRemedy() string {
	const place = " directly ahead of the router, or of your first cache, signer or credential injector"
	if f.own.Kind != "bandwidth_limit" {
		return "take the bandwidth_limit out of " + f.Name + ", and put it" + place
	}
	return "move " + f.Name + place
}
