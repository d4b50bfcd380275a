package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"strings"
	"unicode/utf8"
)

// decode reads a body into a struct. It replaces the errors of the decoder, which can quote the body.
func decode(body []byte, into any) error {
	body = bytes.TrimPrefix(body, []byte("\ufeff"))
	if !utf8.Valid(body) || !json.Valid(body) {
		return errors.New("the body must be one JSON object in UTF-8")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if wrong, ok := errors.AsType[fieldError](err); ok {
		return wrong
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		return fieldError(declaredPath(reflect.TypeOf(into), wrong.Field))
	}
	if err != nil {
		return errors.New("the body must be an object with only the fields that /openapi.yaml has for this operation")
	}
	return nil
}

// fieldError is the path of a field with an invalid value.
type fieldError string

func (e fieldError) Error() string {
	return string(e) + " has the wrong type or is out of range: see /openapi.yaml"
}

// declaredPath returns the parts of a decoder's path that are fields of t, or of the structs in t. Since Go 1.27, the
// path also has indexes and the keys of maps. Those keys are the client's text, which must not reach the log.
func declaredPath(t reflect.Type, path string) string {
	var names []string
	for part := range strings.SplitSeq(path, ".") {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct {
			break
		}
		for field := range t.Fields() {
			if name := field.Tag.Get("json"); strings.EqualFold(name, part) {
				names, t = append(names, name), field.Type
			}
		}
	}
	return strings.Join(names, ".")
}

// Each integer field has a type that knows its path, because Go 1.27 does not add that to an error of UnmarshalJSON.
type (
	costField   uint32
	slotIDField uint32
	statusField uint32
)

// UnmarshalJSON implements json.Unmarshaler.
func (f *costField) UnmarshalJSON(text []byte) error {
	return decodeInteger(text, f, "descriptors.cost")
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *slotIDField) UnmarshalJSON(text []byte) error { return decodeInteger(text, f, "slot_id") }

// UnmarshalJSON implements json.Unmarshaler.
func (f *statusField) UnmarshalJSON(text []byte) error { return decodeInteger(text, f, "status") }

// decodeInteger also accepts a number like 3.0, as JSON Schema does for an integer.
func decodeInteger[T ~uint32](text []byte, into *T, path string) error {
	var n float64
	if json.Unmarshal(text, &n) != nil || n != math.Trunc(n) || n < 0 || n > math.MaxUint32 {
		return fieldError(path)
	}
	*into = T(n)
	return nil
}
