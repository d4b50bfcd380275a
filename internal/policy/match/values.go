package match

import (
	"slices"
	"strings"
)

// attribute is what a request has for an Attribute. It is read once, however many policies need it.
type attribute struct {
	Attribute
	// values are in no particular order. A missing value is empty or left out.
	values []string
	bytes  int
	// elements counts the values, or the texts between the commas of a header if those are more.
	elements int
	// blanks counts the spaces and tabs of a list in a header. Each value of a condition may have to skip them.
	blanks int
	header header
	// isTooLong is true if the proxy could not send the values, and hasTooMany if there are more than maxPairs.
	isTooLong, hasTooMany bool
	// keys are the distinct values in their canonical spelling. They are nil until a key needs them.
	keys []string
	// foldedKeys is the same for a key with IgnoreCase.
	foldedKeys []string
	// lowered has the values with their ASCII letters in lower case. It is nil until a condition needs it.
	lowered []string
}

func (a *attribute) isOrdinary() bool {
	return a.elements <= ordinaryValues && max(a.bytes, a.blanks) <= ordinaryBytes
}

// inLowerCase returns one of the values, with its ASCII letters in lower case.
func (a *attribute) inLowerCase(i int) string {
	if a.lowered == nil {
		for _, value := range a.values {
			a.lowered = append(a.lowered, lowerASCII(value))
		}
	}
	return a.lowered[i]
}

// read returns an attribute other than a path parameter. It is valid until the next call.
func (r *Request) read(name Attribute) *attribute {
	for i := range r.attributes {
		if r.attributes[i].Attribute == name {
			return &r.attributes[i]
		}
	}
	r.attributes = append(r.attributes, attribute{Attribute: name})
	a, start := &r.attributes[len(r.attributes)-1], len(r.values)
	r.addValues(a)
	a.values = slices.Compact(r.values[start:])
	a.elements = max(a.elements, len(a.values))
	for _, value := range a.values {
		a.bytes += len(value)
	}
	return a
}

// addValues appends the values of an attribute to r.values.
func (r *Request) addValues(a *attribute) {
	text, _ := r.Lookup(a.Attribute)
	switch a.Source {
	case Header:
		a.header = r.header(a.Attribute)
		a.elements = 1 + strings.Count(a.header.joined, ",")
		if a.elements > 1 {
			a.blanks = strings.Count(a.header.joined, " ") + strings.Count(a.header.joined, "\t")
		}
		if a.hasTooMany = a.elements > maxPairs && a.header.joined != a.header.first; !a.hasTooMany {
			r.values = a.header.appendValues(r.values)
		}
	case Query:
		r.query.parseQuery(text)
		a.isTooLong, a.hasTooMany = text == TooLong, r.query.hasTooMany
		r.values = r.query.appendParameters(r.values, a.Field)
	case Cookie:
		r.cookies.parseCookies(text)
		a.isTooLong, a.hasTooMany = text == TooLong, r.cookies.hasTooMany
		r.values = r.cookies.appendCookies(r.values, a.Field)
	case ClaimValues, MetadataValues:
		r.values = r.appendElements(r.values, a.Attribute)
	case ClientAddress, Claim, MTLSIdentity, Host, PathParam, Metadata, ResponseHeader, ResponseMetadata:
		r.values = append(r.values, text)
	}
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
	values = slices.Grow(values, strings.Count(others, ",")+2)
	for value := range strings.SplitSeq(others, ",") {
		values = append(values, strings.TrimSpace(value))
	}
	return append(values, others)
}

// pairs has the parameters of a query, or the cookies of a header. It keeps them as long as the text is the same.
type pairs struct {
	text       string
	all        []pair
	hasTooMany bool
}

// pair has a decoded name, and a value as it was sent.
type pair struct {
	name, value string
	end         int // of a cookie's value in the text
}

// parseQuery reads the query of a request target. Like the generated filters, it skips a name without "=".
func (p *pairs) parseQuery(target string) {
	if target == p.text || !p.start(target, strings.Count(target, "&")) {
		return
	}
	if start := strings.IndexAny(target, "?&"); start >= 0 {
		for parameter := range strings.SplitSeq(target[start+1:], "&") {
			if name, value, hasValue := strings.Cut(parameter, "="); hasValue {
				p.all = append(p.all, pair{name: decodeQuery(name), value: value})
			}
		}
	}
}

// parseCookies splits a header at semicolons and, as some backends do, at commas. A part without "=" has no name.
func (p *pairs) parseCookies(header string) {
	if header == p.text || !p.start(header, strings.Count(header, ";")+strings.Count(header, ",")) {
		return
	}
	start := 0
	for cookie := range strings.SplitSeq(strings.ReplaceAll(header, ",", ";"), ";") {
		part := pair{end: start + len(cookie)}
		if name, value, hasValue := strings.Cut(cookie, "="); hasValue {
			part.name, part.value = strings.TrimSpace(name), value
		}
		p.all, start = append(p.all, part), part.end+1
	}
}

// start prepares p for a text with so many separators. It returns false if they are too many.
func (p *pairs) start(text string, separators int) bool {
	*p = pairs{text: text, all: p.all[:0], hasTooMany: separators >= maxPairs}
	if !p.hasTooMany {
		p.all = slices.Grow(p.all, separators+1)
	}
	return !p.hasTooMany
}

func (p *pairs) appendParameters(values []string, name string) []string {
	for i := range p.all {
		if p.all[i].name == name {
			values = append(values, decodeQuery(p.all[i].value))
		}
	}
	return values
}

// appendCookies appends the values of a cookie. A value includes its commas, up to one that repeats the name: the
// generated filters join what they pick, so that may have been another cookie.
func (p *pairs) appendCookies(values []string, name string) []string {
	for i := range p.all {
		first := &p.all[i]
		if first.name != name {
			continue
		}
		last := i
		for last+1 < len(p.all) && p.text[p.all[last].end] == ',' && p.all[last+1].name != name {
			last++
		}
		values = append(values, decodeCookie(p.text[first.end-len(first.value):p.all[last].end]))
		if last > i {
			if beforeComma := decodeCookie(first.value); mayBeSessionID(beforeComma) {
				values = append(values, beforeComma)
			}
		}
	}
	return values
}

// mayBeSessionID tells whether the part of a cookie before a comma can identify a client to a backend that reads no
// further. Such a client could get new buckets by appending text. A shorter part, such as a version, and the beginning
// of JSON are the same for many clients.
func mayBeSessionID(text string) bool {
	const shortest = 16 // 64 bits in hexadecimal
	return len(text) >= shortest && text[0] != '{' && text[0] != '['
}

// decodeQuery decodes a name or a value. It leaves malformed escapes alone.
func decodeQuery(text string) string {
	if strings.IndexByte(text, '%') < 0 && strings.IndexByte(text, '+') < 0 {
		return text
	}
	decoded := make([]byte, 0, 64)
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == '+' {
			c = ' '
		} else if c == '%' && i+2 < len(text) {
			if escaped, ok := fromHex(text[i+1], text[i+2]); ok {
				c, i = escaped, i+2
			}
		}
		decoded = append(decoded, c)
	}
	return string(decoded)
}

func decodeCookie(value string) string { return unescape(strings.Trim(value, "\" \t"), anyByte) }
