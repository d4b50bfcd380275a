package match

import (
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
)

// The Field of a claim is a name as the policy file has it, or a JSON pointer (RFC 6901) if it begins with a slash.

// ClaimField returns the Field for a name like org.id.
func ClaimField(name string) string {
	if strings.HasPrefix(name, "/") {
		return ClaimPointer([]string{name})
	}
	return name
}

// ClaimPointer returns the Field for the claim that a list of names leads to.
func ClaimPointer(names []string) (field string) {
	for _, name := range names {
		field += "/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(name)
	}
	return field
}

// ClaimPaths returns where the claim with a Field can be in the payload of a JWT. The first path that exists counts.
func ClaimPaths(field string) [][]string {
	if pointer, ok := strings.CutPrefix(field, "/"); ok {
		names := strings.Split(pointer, "/")
		for i, name := range names {
			names[i] = strings.NewReplacer("~1", "/", "~0", "~").Replace(name)
		}
		return [][]string{names}
	}
	if strings.Contains(field, ".") {
		return [][]string{{field}, strings.Split(field, ".")}
	}
	return [][]string{{field}}
}

// SetClaims gives the request the payload of a verified JWT, as package json decodes it. It is for a caller that is no
// proxy.
func (r *Request) SetClaims(claims map[string]any) { r.claims = claims }

// SetJSON gives the request what the generated filters would send for a claim or metadata with this JSON value.
func (r *Request) SetJSON(a Attribute, encoded string) {
	if a.IsJSON() {
		r.Set(a.Key(), `{"value":`+encoded+`}`)
		return
	}
	var value any
	if json.Unmarshal([]byte(encoded), &value) != nil {
		value = nil // Go 1.27 stores 0 for a number that is too large.
	}
	r.Set(a.Key(), scalarText(value))
}

// claim returns the value of a claim from SetClaims, nil if there is none.
func (r *Request) claim(field string) any {
	for _, path := range ClaimPaths(field) {
		value, exists := any(r.claims), true
		for _, name := range path {
			object, _ := value.(map[string]any)
			value, exists = object[name]
		}
		if exists {
			return value
		}
	}
	return nil
}

// scalarText returns a claim as a key, like the generated filter: text, or an integer that a float64 holds exactly.
func scalarText(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case float64:
		if math.Abs(v) < 9e15 {
			return strconv.FormatInt(int64(v), 10)
		}
	}
	return ""
}

// claimText returns the claim of a condition if a generated proxy sends it only as a key, and otherwise "". That text
// is empty for a list, for a boolean and for no claim alike. Such a request counts as one of a proxy that does not send
// the claim, because a limit or a denial for one tenant must not hit all requests without a token.
func (r *Request) claimText(a Attribute) string {
	if a.Source != ClaimValues || r.claims != nil || r.IsComplete || r.IsPlain() {
		return ""
	}
	if _, isJSON := r.Lookup(a); isJSON {
		return ""
	}
	text, _ := r.Lookup(a.AsText())
	return text
}

// holdsForClaimText tests the result of claimText. The proxy has cut off the fraction of a number, so digits exempt
// nobody.
func (c *Condition) holdsForClaimText(text string, isAccepted bool) certainty {
	mayBeCut := text != "-" && isDigits(strings.TrimPrefix(text, "-"))
	isFraction := func(value string) bool { return strings.HasPrefix(value, text+".") }
	switch {
	case mayBeCut && (isAccepted || slices.ContainsFunc(c.Values, isFraction)):
		return possibly
	case isAccepted:
		return surely
	default:
		return never
	}
}

// appendElements appends the elements of a claim or of metadata that is a list, or else its one value.
func (r *Request) appendElements(values []string, a Attribute) []string {
	var sent struct{ Value any }
	switch encoded, isJSON := r.Lookup(a); {
	case r.claims != nil && a.Source == ClaimValues:
		sent.Value = r.claim(a.Field)
	case r.claimText(a) != "":
		return append(values, r.claimText(a))
	case !isJSON: // The other entry has a list as JSON, and any other value as text.
		text, _ := r.Lookup(a.AsText())
		if !strings.HasPrefix(text, "[") || json.Unmarshal([]byte(text), &sent.Value) != nil {
			return append(values, text)
		}
	default:
		if json.Unmarshal([]byte(encoded), &sent) != nil {
			return values
		}
	}
	elements, isList := sent.Value.([]any)
	if !isList {
		elements = []any{sent.Value}
	}
	for _, element := range elements {
		switch v := element.(type) {
		case string:
			values = append(values, v)
		case bool:
			values = append(values, strconv.FormatBool(v))
		case float64:
			values = append(values, strconv.FormatFloat(v, 'f', -1, 64))
		}
	}
	return values
}
