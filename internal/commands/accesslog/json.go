package accesslog

import (
	"bytes"
	"encoding/json"
)

const formatJSON = "JSON"

// maxCachedKeys bounds parser.lastKeys.
const maxCachedKeys = 128

// cachedKey is the name that the last line had at some position. Key is nil if that field is not needed.
type cachedKey struct {
	name []byte
	key  *jsonKey
}

// splitJSON reads an object from its first name on. It is several times faster than encoding/json, because it only
// looks for the ends of the values that are not needed.
func (p *parser) splitJSON(rest []byte) bool {
	for position := 0; ; position++ {
		if len(rest) == 0 || rest[0] != '"' {
			return false
		}
		n := stringLength(rest)
		if n == 0 {
			return false
		}
		key := p.lookUp(rest[:n], position)
		if rest = skipSpace(rest[n:]); len(rest) == 0 || rest[0] != ':' {
			return false
		}
		rest = skipSpace(rest[1:])
		if n = valueLength(rest); n == 0 {
			return false
		}
		if key != nil {
			p.setJSON(key, rest[:n])
		}
		if rest = skipSpace(rest[n:]); len(rest) == 0 || rest[0] != ',' {
			return string(rest) == "}"
		}
		rest = skipSpace(rest[1:])
	}
}

// lookUp finds a quoted name. Most lines have the same names as the line before, in the same order.
func (p *parser) lookUp(name []byte, position int) *jsonKey {
	position = min(position, maxCachedKeys)
	if position == len(p.lastKeys) {
		p.lastKeys = append(p.lastKeys, cachedKey{})
	}
	last := &p.lastKeys[position]
	if !bytes.Equal(last.name, name) {
		last.name = append(last.name[:0], name...)
		last.key = p.keys[foldHeader(string(unquote(name)))]
	}
	return last.key
}

func (p *parser) setJSON(key *jsonKey, value []byte) {
	isString := value[0] == '"'
	switch {
	case isString && key.at != atWrapped: // A wrapped line is unquoted only if it is needed.
		value = unquote(value)
	case string(value) == "null":
		value = nil
	}
	f := &p.fields[key.at]
	f.logged = true
	if absent := len(value) == 0 || string(value) == "-"; !absent && (f.key == nil || key.rank <= f.key.rank) {
		f.text, f.key, f.isJSON = value, key, !isString
	}
}

// unquote returns the text of a JSON string. Invalid escapes stay as they are.
func unquote(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') >= 0 {
		var text string
		if json.Unmarshal(quoted, &text) == nil {
			return []byte(text)
		}
	}
	return quoted[1 : len(quoted)-1]
}

func skipSpace(b []byte) []byte {
	for len(b) > 0 && b[0] <= ' ' {
		b = b[1:]
	}
	return b
}

// stringLength measures the string that b starts with, including its quotes. It returns 0 if that does not end.
func stringLength(b []byte) int {
	for end := 1; ; end++ {
		n := bytes.IndexByte(b[end:], '"')
		if n < 0 {
			return 0
		}
		end += n
		backslashes := 0
		for b[end-1-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return end + 1
		}
	}
}

// valueLength measures the value that b starts with. It returns 0 if there is none, or if it does not end.
func valueLength(b []byte) int {
	depth := 0
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			n := stringLength(b[i:])
			if n == 0 || i == 0 {
				return n
			}
			i += n - 1
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 {
				return i
			}
			depth--
		case ',', ' ', '\t':
			if depth == 0 {
				return i
			}
		}
	}
	return 0
}
