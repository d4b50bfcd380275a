package match

import (
	"net/http"
	"slices"
	"strings"
)

// Request is an HTTP request as a proxy describes it, and the memory to match it. After Reset it serves the next one.
type Request struct {
	// Method, Host and Path are as the client sent them. Client is its IP address.
	Method, Host, Path, Client string

	Stage Stage
	Part  Part
	// IsRedirected is true if Envoy has been through the filters with this request before.
	IsRedirected bool
	// DeniesOnError tells whether the proxy turns a gRPC error into a 503.
	DeniesOnError bool
	// Generated is the hash of the policies that the proxy was generated for.
	Generated string
	// IsComplete is true if the caller has given all attributes that the request has, so that any other is absent. A
	// proxy gives only those that it was generated for.
	IsComplete bool

	asksForMethod bool
	earlyMark     string
	atEnd         string
	entries       []entry

	memory
}

type entry struct {
	Attribute
	value string
}

// memory is what matching needs for one request.
type memory struct {
	readings   []string // of the path
	candidates []candidate
	matches    []Match
	values     []string
	keyValues  [][]string
}

// Reset drops all that r knows of a request, and keeps its memory.
func (r *Request) Reset() {
	*r = Request{entries: emptied(r.entries), memory: memory{
		readings: emptied(r.readings), candidates: emptied(r.candidates), matches: emptied(r.matches),
		values: emptied(r.values), keyValues: emptied(r.keyValues),
	}}
}

func emptied[T any](s []T) []T {
	clear(s[:cap(s)])
	return s[:0]
}

// SetHeaders gives the request these headers, as Envoy would describe them.
func (r *Request) SetHeaders(headers http.Header) {
	for name, values := range headers {
		if len(values) == 0 {
			continue
		}
		header := Attribute{Header, strings.ToLower(name)}
		r.Set(header.Key(), strings.Join(values, ","))
		r.Set(header.As(FirstValue).Key(), values[0])
		if header.Field == "access-control-request-method" {
			r.asksForMethod = true
		}
	}
}

// IsPreflight tells whether r is a CORS preflight. A browser sends neither credentials nor custom headers with it.
func (r *Request) IsPreflight() bool { return r.asksForMethod && r.Method == http.MethodOptions }

// Lookup returns the text of an entry, and whether the descriptor has it.
func (r *Request) Lookup(a Attribute) (text string, found bool) {
	if a.Source == ClientAddress {
		return r.Client, true
	}
	for i := range r.entries {
		if e := &r.entries[i]; e.Attribute == a {
			return e.value, true
		}
	}
	return "", false
}

// tellsOf tells whether the proxy would have sent an attribute if the request had it.
func (r *Request) tellsOf(a Attribute) bool {
	if r.IsComplete || !a.IsSet() {
		return true
	}
	if !a.IsOfResponse() {
		_, found := r.Lookup(a)
		return found
	}
	for key := range strings.FieldsSeq(r.atEnd) {
		if ParseKey(key) == a {
			return true
		}
	}
	return false
}

// header is a request header, with the values of repeated ones joined by commas.
type header struct {
	joined, first string
	isPresent     bool
	// wasRemoved is true if the client has sent the header, and a filter has removed it.
	wasRemoved bool
}

func (r *Request) header(a Attribute) header {
	if h := r.headerIn(a, a.As(FirstValue)); h.isPresent {
		return h
	}
	h := r.headerIn(a.As(SentHeader), a.As(SentFirstValue))
	h.wasRemoved = h.isPresent
	return h
}

func (r *Request) headerIn(all, first Attribute) (h header) {
	h.joined, _ = r.Lookup(all)
	h.first, h.isPresent = r.Lookup(first)
	if !h.isPresent {
		h.first, h.isPresent = h.joined, h.joined != ""
	}
	return h
}

// appendValues appends the values of a repeated header, or else its one value. Only the end of the first is known, so
// the others are split at each comma.
func (h header) appendValues(values []string) []string {
	values = append(values, h.first)
	others, isRepeated := strings.CutPrefix(h.joined, h.first)
	if !isRepeated || others == "" {
		return values
	}
	others = strings.TrimPrefix(others, ",")
	for value := range strings.SplitSeq(others, ",") {
		values = append(values, strings.TrimSpace(value))
	}
	return append(values, others)
}

// certainty says how sure it is that a condition holds for a request. The surer value is the larger one.
type certainty uint8

const (
	never certainty = iota
	// possibly: it holds for some reading of the request.
	possibly
	// surely: it holds for every reading.
	surely
)

// holds tells how sure it is that the request meets a condition.
func (c *Condition) holds(r *Request) certainty {
	if !r.tellsOf(c.Attribute) {
		return possibly
	}
	h := r.header(c.Attribute)
	switch {
	case slices.Contains(c.Values, h.joined) && !h.wasRemoved:
		return surely
	case slices.ContainsFunc(c.Values, func(value string) bool { return hasElement(h.joined, value) }):
		return possibly
	default:
		return never
	}
}

// hasElement tells whether a value stands in a list, between commas or its ends.
func hasElement(list, value string) bool {
	for {
		if rest, ok := strings.CutPrefix(list, value); ok && (rest == "" || rest[0] == ',') {
			return true
		}
		var hasMore bool
		if _, list, hasMore = strings.Cut(list, ","); !hasMore {
			return false
		}
	}
}

// hostname returns a host in lower case, without its port and its final dot.
func hostname(host string) string {
	if !strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host, ":")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// CoversHost tells whether a pattern of Alternative.Hosts accepts a hostname.
func CoversHost(pattern, name string) bool {
	if suffix, isWildcard := strings.CutPrefix(pattern, "*"); isWildcard {
		return strings.HasSuffix(name, suffix)
	}
	return pattern == name
}
