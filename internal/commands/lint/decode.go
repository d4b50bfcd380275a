package lint

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// documents parses the documents of a file, and drops the keys that Envoy ignores.
func documents(content []byte) ([]*yaml.Node, error) {
	all, err := envoyconf.Read(content)
	if err != nil {
		return nil, err
	}
	for _, document := range all {
		envoyconf.Walk(document, func(n *yaml.Node) {
			for i := len(n.Content) - 2; n.Kind == yaml.MappingNode && i >= 0; i -= 2 {
				if n.Content[i].Tag == envoyconf.IgnoreTag {
					n.Content = slices.Delete(n.Content, i, i+2)
				}
			}
		})
	}
	return all, nil
}

// valueOf converts a node to maps, slices and scalars. All keys become strings.
func valueOf(n *yaml.Node) (v any, err error) {
	values := make([]any, len(n.Content))
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; isKey {
			continue
		}
		if values[i], err = valueOf(child); err != nil {
			return nil, err
		}
	}
	switch {
	case n.Kind == yaml.SequenceNode:
		return values, nil
	case n.Kind == yaml.MappingNode:
		fields := make(map[string]any, len(values)/2)
		for i := 0; i < len(values); i += 2 {
			fields[n.Content[i].Value] = values[i+1]
		}
		return fields, nil
	case n.Tag == "!!str":
		return n.Value, nil
	case n.Tag == "!!float": // The YAML library rejects the largest integers of JSON with this tag.
		if number, err := strconv.ParseFloat(n.Value, 64); err == nil {
			return number, nil
		}
	}
	err = n.Decode(&v)
	return v, err
}

// dialect is a way to write Envoy's messages. Envoy and Istio both accept more than protojson does.
type dialect struct {
	goDurations bool // such as 200ms
}

var envoyDialect, istioDialect = dialect{}, dialect{goDurations: true}

// decode reads a part of a configuration.
func (d dialect) decode(v any, m proto.Message) error {
	text, err := json.Marshal(d.message(v, m.ProtoReflect().Descriptor()))
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m)
	}
	if err != nil {
		fields, _ := v.(map[string]any)
		name, _ := fields["name"].(string)
		return fmt.Errorf("%s %q: %w", m.ProtoReflect().Descriptor().Name(), name, err)
	}
	return nil
}

// message returns v in the form that protojson reads. It leaves invalid values as they are.
func (d dialect) message(v any, m protoreflect.MessageDescriptor) any {
	fields, isMapping := v.(map[string]any)
	switch {
	case m.FullName() == "google.protobuf.Duration":
		return d.duration(v)
	case m.ParentFile().Path() == "google/protobuf/wrappers.proto":
		if isMapping {
			v = fields["value"]
		}
		return d.value(v, m.Fields().Get(0))
	case m.FullName() == "google.protobuf.Any" && isMapping:
		return d.typed(fields)
	case m.ParentFile().Package() == "google.protobuf" || !isMapping:
		return v
	}
	fields = maps.Clone(fields)
	for name, value := range fields {
		if f := fieldOf(m, name); f != nil && value != nil {
			fields[name] = d.field(value, f)
		}
	}
	return fields
}

func fieldOf(m protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if f := m.Fields().ByTextName(name); f != nil {
		return f
	}
	return m.Fields().ByJSONName(name)
}

// typed reads an Any. A type that is not linked into the binary becomes a Struct, which can still be searched.
func (d dialect) typed(v map[string]any) any {
	if value, ok := v["value"].(map[string]any); ok && strings.HasSuffix(fmt.Sprint(v["@type"]), ".TypedStruct") {
		value = maps.Clone(value) // Examples of Istio write filters like this.
		if value["@type"] = v["type_url"]; v["typeUrl"] != nil {
			value["@type"] = v["typeUrl"]
		}
		v = value
	}
	url, ok := v["@type"].(string)
	switch m := messageOf(url); {
	case ok && m == nil:
		return map[string]any{"@type": "type.googleapis.com/google.protobuf.Struct", "value": v}
	case !ok || m.ParentFile().Package() == "google.protobuf":
		return v
	default:
		return d.message(v, m)
	}
}

func (d dialect) field(v any, f protoreflect.FieldDescriptor) any {
	if entries, ok := v.(map[string]any); ok && f.IsMap() {
		entries = maps.Clone(entries)
		for key, value := range entries {
			entries[key] = d.value(value, f.MapValue())
		}
		return entries
	}
	if !f.IsList() {
		return d.value(v, f)
	}
	var list []any
	for _, element := range listOf(v) {
		list = append(list, d.value(element, f))
	}
	return list
}

// listOf is envoyconf.Items for decoded values, which are all that there is of a dump.
func listOf(v any) (all []any) {
	list, isList := v.([]any)
	if !isList && v != nil {
		return []any{v}
	}
	for _, element := range list {
		all = append(all, listOf(element)...)
	}
	return all
}

var booleans = map[string]bool{
	"true": true, "yes": true, "y": true, "on": true, "false": false, "no": false, "n": false, "off": false,
}

func (d dialect) value(v any, f protoreflect.FieldDescriptor) any {
	if f.Message() != nil {
		return d.message(v, f.Message())
	}
	switch v := v.(type) {
	case string:
		if b, ok := booleans[strings.ToLower(v)]; ok && f.Kind() == protoreflect.BoolKind {
			return b
		}
		if f.Enum() != nil && f.Enum().Values().ByName(protoreflect.Name(v)) == nil {
			return strings.ToUpper(v)
		}
	case int, float64:
		if f.Kind() == protoreflect.StringKind {
			return fmt.Sprint(v)
		}
	}
	return v
}

func (d dialect) duration(v any) any {
	var seconds float64
	switch v := v.(type) {
	case string:
		parsed, err := time.ParseDuration(v)
		if err != nil || !d.goDurations {
			return v
		}
		seconds = parsed.Seconds()
	case map[string]any:
		for name, part := range v {
			number, err := strconv.ParseFloat(fmt.Sprint(part), 64)
			unit := map[string]float64{"seconds": 1, "nanos": 1e-9}[name]
			if err != nil || unit == 0 {
				return v
			}
			seconds += number * unit
		}
	default:
		return v
	}
	return fmt.Sprintf("%.9fs", seconds)
}
