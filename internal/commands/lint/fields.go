package lint

import (
	"fmt"
	"slices"
	"strings"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3" // for messageOf
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// unknownFields finds fields of a file that their messages do not have, mostly because of the indentation.
func (l *linter) unknownFields(file string, content []byte) {
	if isDump(content) {
		return // Envoy has taken it.
	}
	all, _ := documents(content) // Errors were reported when the file was read.
	for _, document := range all {
		l.fields(file, document, nil)
	}
}

// fields checks a node. Its message is nil if that is not known, such as that of an extension that is not linked into
// this program. There may be known ones within.
func (l *linter) fields(file string, n *yaml.Node, message protoreflect.MessageDescriptor) {
	switch n.Kind {
	case yaml.DocumentNode, yaml.SequenceNode:
		for _, element := range n.Content {
			l.fields(file, element, message)
		}
		return
	case yaml.MappingNode:
	default:
		return
	}
	if url := text(n, "@type"); strings.HasSuffix(url, ".TypedStruct") {
		l.fields(file, member(n, "value"), messageOf(text(n, "type_url")))
		return
	} else if url != "" {
		message = messageOf(url)
	}
	switch {
	case message == nil && (member(n, "static_resources").Kind != 0 || member(n, "staticResources").Kind != 0):
		message = (&bootstrapv3.Bootstrap{}).ProtoReflect().Descriptor()
	case message == nil && text(n, "kind") == "ConfigMap":
		for pair := range slices.Chunk(member(n, "data").Content, 2) {
			if content := pair[len(pair)-1].Value; embedded.MatchString(content) {
				l.unknownFields(file+":"+pair[0].Value, standardized(pair[0].Value, []byte(content)))
			}
		}
		return
	case message == nil && text(n, "applyTo") != "": // a patch of an EnvoyFilter
		if patched := patchable[text(n, "applyTo")]; patched != nil {
			l.fields(file, member(member(n, "patch"), "value"), patched.ProtoReflect().Descriptor())
		}
		return
	case message != nil && message.ParentFile().Package() == "google.protobuf":
		return // It has a form of its own, such as a Struct.
	}
	l.members(file, n, message)
}

// members checks the keys and values of a mapping.
func (l *linter) members(file string, n *yaml.Node, message protoreflect.MessageDescriptor) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if message == nil {
			l.fields(file, value, message)
			continue
		}
		switch field := fieldOf(message, key.Value); {
		case key.Value == "@type":
		case field == nil:
			l.fail("unknown-field", fmt.Sprintf("%s:%d", file, key.Line), fmt.Sprintf(
				"%s has no field %q: Envoy rejects the file, and Istio leaves the field out", message.Name(), key.Value))
		case field.IsMap():
			for j := 1; j < len(value.Content); j += 2 {
				l.fields(file, value.Content[j], field.MapValue().Message())
			}
		default:
			l.fields(file, value, field.Message())
		}
	}
}

// patchable has what a patch of an EnvoyFilter can apply to.
var patchable = map[string]proto.Message{
	"BOOTSTRAP": &bootstrapv3.Bootstrap{}, "CLUSTER": &clusterv3.Cluster{}, "HTTP_FILTER": &hcmv3.HttpFilter{},
	"HTTP_ROUTE": &routev3.Route{}, "LISTENER": &listenerv3.Listener{}, "NETWORK_FILTER": &listenerv3.Filter{},
	"ROUTE_CONFIGURATION": &routev3.RouteConfiguration{}, "VIRTUAL_HOST": &routev3.VirtualHost{},
	"EXTENSION_CONFIG": &corev3.TypedExtensionConfig{},
}

// messageOf returns nil if the type is not linked into this program.
func messageOf(url string) protoreflect.MessageDescriptor {
	if t, err := protoregistry.GlobalTypes.FindMessageByURL(url); err == nil {
		return t.Descriptor()
	}
	return nil
}

// member returns the value of a key, an empty node if there is none.
func member(n *yaml.Node, key string) *yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1]
		}
	}
	return &yaml.Node{}
}

func text(n *yaml.Node, key string) string { return member(n, key).Value }
