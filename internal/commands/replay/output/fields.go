package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/commands/replay"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// standardFields have the names that Istio's JSON format gives them.
var standardFields = map[string]string{
	accesslog.FieldHost:     `"authority": "%REQ(:AUTHORITY)%"`,
	accesslog.FieldClient:   `"downstream_remote_address": "%DOWNSTREAM_REMOTE_ADDRESS%"`,
	accesslog.FieldDuration: `"duration": "%DURATION%"  # in another log, convert the duration to "duration_ms"`,
	accesslog.FieldQuery:    `"path": "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"  # in nginx, "request_query": "$args"`,
	accesslog.FieldStatus:   `"response_code": "%RESPONSE_CODE%"`,
}

// identity chooses among the names of a client certificate as the generated filters do.
const identity = "%CEL(has(connection.uri_san_peer_certificate) ? connection.uri_san_peer_certificate : " +
	"has(connection.dns_san_peer_certificate) ? connection.dns_san_peer_certificate : " +
	"has(connection.subject_peer_certificate) ? connection.subject_peer_certificate : '')%"

// Fields returns the lines of YAML for Envoy's json_format that log what a policy misses.
func (r Result) Fields(p replay.Policy) (lines []string) {
	if slices.Contains(p.Missing, replay.Descriptor) {
		return nil
	}
	for _, name := range p.Missing {
		if line, ok := standardFields[name]; ok {
			lines = append(lines, line)
			continue
		}
		a := match.ParseKey(name)
		if name == replay.Usage {
			a = r.reported()
		}
		line := fmt.Sprintf("%q: %q", name, operator(a))
		if a.Source == match.Claim {
			line += "  # payload is the payload_in_metadata of your JWT provider"
		}
		if a.Source == match.Header && slices.Contains([]string{"authorization", "cookie", "x-api-key"}, a.Field) {
			line += "  # this puts credentials into the log"
		}
		lines = append(lines, line)
	}
	return lines
}

// reported returns the part of a response that replay.Usage stands for.
func (r Result) reported() match.Attribute {
	for _, p := range r.Config.Set.Domain(r.Config.Domain).Policies() {
		if p.Spec != nil && len(p.Spec.Cost.Usage.Terms()) == 1 {
			return p.Spec.Cost.Usage.Attribute
		}
	}
	return match.Attribute{}
}

// operator returns Envoy's command operator for an attribute.
func operator(a match.Attribute) string {
	if a.Source == match.MTLSIdentity {
		return identity
	}
	if a.Source == match.Claim {
		paths := match.ClaimPaths(a.Field)
		path := paths[len(paths)-1]
		if strings.Contains(a.Field, "://") { // The dots of a name like https://example.com/org do not nest.
			path = paths[0]
		}
		if strings.Contains(a.Field, ":") { // DYNAMIC_METADATA would split the name there.
			return "%CEL(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['" +
				strings.Join(path, "']['") + "'])%"
		}
		return "%DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload:" + strings.Join(path, ":") + ")%"
	}
	command := map[match.Source]string{
		match.Header: "REQ", match.ResponseHeader: "RESP",
		match.Metadata: "DYNAMIC_METADATA", match.ResponseMetadata: "DYNAMIC_METADATA",
	}[a.Source]
	return "%" + command + "(" + a.Field + ")%"
}
