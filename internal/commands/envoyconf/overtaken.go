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

// buffering says whether a buffer filter stands ahead of another filter.
type buffering int

const (
	noBuffer buffering = 1 + iota
	// bufferIsOff means that the route has turned it off, as for a stream.
	bufferIsOff
	// buffered means that the filter gets a body in one part.
	buffered
)

const ownListenerRemedy = "give the limits a listener of their own, with --listener"

// overtakenOn finds the filters that a stage overtakes on a route.
func overtakenOn(v *virtualHost, route *matcher, filters []*Filter) (harms []Harm) {
	var (
		// pending are the harms to the filters so far, if a stage follows.
		pending []Harm
		// next is the first filter of the user's behind a stage. A buffer behind that would lose its size limit.
		next     *Filter
		isBehind bool
		ahead    = noBuffer
	)
	for _, f := range filters {
		onRoute, isOn := v.settings(route, f)
		if f.isStage && isOn {
			isBehind, harms, pending = true, append(harms, pending...), nil
		}
		if isBehind && !f.isGenerated {
			next = cmp.Or(next, f)
		}
		if f.own.Kind == "buffer" && isOn {
			ahead = buffered
		} else if f.own.Kind == "buffer" && onRoute != nil {
			ahead = max(ahead, bufferIsOff)
		}
		if mayBeOn := isOn || route.node == nil; f.isGenerated || !mayBeOn {
			continue
		}
		for _, config := range f.configs {
			if h := f.overtaken(config, onRoute, ahead, cmp.Or(next, f)); h != nil {
				if !isOn {
					h.Certainty = Guessed
				}
				h.Problem, h.Remedy = "the filter "+f.Name+" "+h.Problem, h.Remedy+afterBodyRemedy
				pending = append(pending, *h)
			}
		}
	}
	return harms
}

// overtaken returns what a later stage does to one configuration of the filter, or nil. A buffer for it belongs ahead
// of next.
func (f *Filter) overtaken(c Config, onRoute *yaml.Node, ahead buffering, next *Filter) *Harm {
	remedy := bufferRemedy(anySize, next)
	if ahead == bufferIsOff {
		remedy = "turn it off where the buffer is off, or " + ownListenerRemedy
	}
	switch c.Kind {
	case "bandwidth_limit":
		if Get(onRoute, "stat_prefix") == nil { // The route at most turns the filter on.
			onRoute = nil
		}
		if hasRequestMode(cmp.Or(onRoute, c.Fields)) {
			return cutBody(f.throttleRemedy(), Mistake)
		}
	case "ext_proc":
		if !IsTrue(c.Fields, "observability_mode") {
			return overtakenProcessor(processingMode(c, onRoute), ahead, remedy)
		}
	case "dynamic_modules", "golang", "wasm":
		if ahead != buffered {
			certainty := mistakeIf(f.isFirewall, Guessed)
			return &Harm{Problem: UnreadBodyProblem, Remedy: "if it does, " + remedy, Certainty: certainty}
		}
	}
	return nil
}

func cutBody(remedy string, c Certainty) *Harm {
	return &Harm{Problem: CutBodyProblem, Remedy: remedy, Certainty: c}
}

// overtakenProcessor judges the processing_mode of an ext_proc filter. If that does not wait for an answer to the
// headers, the call to the service begins while the processor has the body, even a buffered one.
func overtakenProcessor(mode *yaml.Node, ahead buffering, remedy string) *Harm {
	body := Items(Get(mode, "request_body_mode"))
	skipsHeaders := HasValue(Items(Get(mode, "request_header_mode")), "SKIP", "2")
	switch {
	case HasValue(body, "FULL_DUPLEX_STREAMED", "4"): // The processor can split a buffered body again.
		return cutBody(ownListenerRemedy, mistakeIf(ahead != buffered || skipsHeaders, Suspected))
	case HasValue(body, "STREAMED", "1", "BUFFERED_PARTIAL", "3") && skipsHeaders:
		return cutBody("set its request_header_mode to SEND, or "+ownListenerRemedy, Mistake)
	case HasValue(body, "STREAMED", "1") && ahead != buffered:
		return cutBody(remedy, Mistake)
	default:
		return nil
	}
}

func (f *Filter) throttleRemedy() string {
	const place = " directly ahead of the router, or of your first cache, signer or credential injector"
	if f.own.Kind != "bandwidth_limit" {
		return "take the bandwidth_limit out of " + f.Name + ", and put it" + place
	}
	return "move " + f.Name + place
}
