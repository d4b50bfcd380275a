package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// notes is the namespace of the dynamic metadata that the generated filters write.
const notes = Name

func constant(key, value string) string {
	return fmt.Sprintf("generic_key: {descriptor_key: %s, descriptor_value: %s}", key, quote(value))
}

// fromHeader returns the action that sends the first value of a header, if there is one.
func fromHeader(key, header string) string {
	return fmt.Sprintf("request_headers: {descriptor_key: %s, header_name: %s, skip_if_absent: true}", key, quote(header))
}

// fromMetadata returns the action that sends text from dynamic metadata.
func fromMetadata(key, namespace string, path []string, more string) string {
	steps := make([]string, len(path))
	for i, step := range path {
		steps[i] = "{key: " + quote(step) + "}"
	}
	return fmt.Sprintf("metadata: {descriptor_key: %s, metadata_key: {key: %s, path: [%s]}%s}",
		quote(key), quote(namespace), strings.Join(steps, ", "), more)
}

const ifPresent = ", skip_if_absent: true"

// expression returns the action that sends the value of a CEL expression. Unlike the others it sends an empty value
// too, by which the service tells a request without an attribute from a proxy that does not know of it.
func expression(key, cel string) string {
	return fmt.Sprintf(`extension:
  name: expr
  typed_config:
    "@type": %srate_limit_descriptors.expr.v3.Descriptor
    descriptor_key: %s
    text: %s`, extensions, quote(key), quote(cel))
}

// actionsFor returns the actions that send an attribute.
func (s *stage) actionsFor(a match.Attribute) []string {
	switch a.Source {
	case match.Header:
		if slices.Contains(s.asSent, a.Field) {
			first := s.fromNote(a.As(match.FirstValue).Key(), noteFor(a.As(match.SentFirstValue)))
			return []string{expression(a.Key(), s.valueOf(a)), first}
		}
		actions := []string{
			expression(a.Key(), headerValue(a.Field, "''")), fromHeader(a.As(match.FirstValue).Key(), a.Field),
		}
		if s.isConsumed(a.Field) {
			for _, noted := range []match.Attribute{a.As(match.SentHeader), a.As(match.SentFirstValue)} {
				actions = append(actions, s.fromNote(noted.Key(), noteFor(noted)))
			}
		}
		return actions
	case match.KeyCanWait:
		return []string{constant(a.Key(), "true")}
	case match.KeyDetails: // The details themselves are always sent.
		return []string{s.fromNote(match.KeyMethod, methodNote)}
	case match.ResponseHeader:
		return []string{fromMetadata(a.Key(), notes, []string{a.Key()}, ifPresent)}
	case match.ResponseMetadata:
		path := strings.Split(a.Field, ":")
		number, exists := metadataValue(path)
		billionths := fmt.Sprintf("%s && type(%s) == double && %[2]s >= 0.0 ? "+
			"int((%[2]s < %[3]d.0 ? %[2]s : %[3]d.0) * 1e9 + 0.5) : ''", exists, number, match.MaxReported)
		actions := []string{
			fromMetadata(a.Key(), path[0], path[1:], ifPresent), expression(a.As(match.Billionths).Key(), billionths),
		}
		for _, r := range s.rules {
			if r.Spec.Cost.Usage.Final == a {
				return append(actions, expression(a.As(match.Present).Key(), exists+" ? 'true' : ''"))
			}
		}
		return actions
	case match.ClientAddress, match.Claim, match.MTLSIdentity, match.Host, match.PathParam, match.Query,
		match.Cookie, match.Metadata, match.ClaimValues, match.MetadataValues:
	}
	return []string{expression(a.Key(), s.valueOf(a))}
}

// notedHeaders returns the entries that note the headers which a filter may remove.
func (c *chain) notedHeaders() (entries []string) {
	for _, a := range attributesOf(c.rules) {
		if a.Source != match.Header || !c.isConsumed(a.Field) {
			continue
		}
		sent := "(" + headerValue(a.Field, "''") + ")"
		entries = append(entries,
			noteFor(a.As(match.SentHeader)).write("%CEL"+sent+"%"),
			noteFor(a.As(match.SentFirstValue)).write("%REQ("+a.Field+")%"))
		if c.isFallbackKey(a) && a != match.UserAgent { // CEL cannot search the bytes of a note.
			entries = append(entries, listNote(a).write("%CEL("+sent+".contains(',') ? 'yes' : '')%"))
		}
	}
	return entries
}

// isFallbackKey tells whether an attribute is a key of a policy that fails open.
func (c *chain) isFallbackKey(a match.Attribute) bool {
	isKey := func(k match.Key) bool { return k.Attribute == a }
	return slices.ContainsFunc(c.rules, func(r *policy.Policy) bool {
		return fails(r, limit.FailOpen) && slices.ContainsFunc(r.Spec.Keys, isKey)
	})
}

// listNote is not empty if the client has sent several values of a header.
func listNote(a match.Attribute) subject { return noteFor(a.As("sent_list")) }

// keepGRPCStatus keeps the status of a gRPC call, which only Lua can read from trailers. It holds no message back.
const keepGRPCStatus = `local function keep(h, status)
  if status then h:streamInfo():dynamicMetadata():set(%q, %q, status) end
end
function envoy_on_response(h)
  local status, kind = h:headers():get("grpc-status"), h:headers():get("content-type") or ""
  if status or kind:sub(1, 16) ~= "application/grpc" then return keep(h, status) end
  keep(h, %q)
  local progress = %q
  for _ in h:bodyChunks() do
    keep(h, progress)
    progress = nil
  end
  keep(h, h:trailers() and h:trailers():get("grpc-status"))
end`

// responseReaders returns the filters that keep parts of the response for the call at the end, if any is needed.
func (c *chain) responseReaders() (readers []string) {
	var rules []string
	for _, a := range attributesOf(c.rules) {
		if a == match.GRPCStatus {
			code := fmt.Sprintf(keepGRPCStatus, notes, a.Key(), match.GRPCPending, match.GRPCStreaming)
			readers = append(readers, filter(".grpc", "Keeps the status of a gRPC call for the call at its end.", "lua.v3.Lua",
				"default_source_code:\n  inline_string: |"+indent(indent("\n"+code))))
		} else if a.Source == match.ResponseHeader {
			rules = append(rules, fmt.Sprintf("{header: %s, on_header_present: {metadata_namespace: %s, key: %s}}",
				quote(a.Field), notes, quote(a.Key())))
		}
	}
	if rules == nil {
		return readers
	}
	return append(readers, filter(".response", "Keeps these headers of the response for the call at its end.",
		"header_to_metadata.v3.Config", "response_rules:"+list(rules)))
}

// noValue is the CEL expression for the value of an attribute that the request lacks.
const noValue = "''"

// valueOf returns the CEL expression for an attribute of the request. Its value is empty if the request has none,
// and can be of the type bytes.
func (c *chain) valueOf(a match.Attribute) string { return c.valueOr(a, noValue) }

// valueOr is valueOf with the expression for a request that lacks a claim, metadata or a certificate.
func (c *chain) valueOr(a match.Attribute, missing string) string {
	switch a.Source {
	case match.Header:
		if slices.Contains(c.asSent, a.Field) {
			return noteFor(a.As(match.SentHeader)).inCEL()
		}
		if c.isConsumed(a.Field) {
			return headerValue(a.Field, noteFor(a.As(match.SentHeader)).inCEL())
		}
		return headerValue(a.Field, "''")
	case match.ClientAddress:
		return clientNote.inCEL()
	case match.MTLSIdentity:
		if c.acceptsTunnels {
			return fmt.Sprintf("size(%s) > 0 ? %[1]s : %s", identityNote.inCEL(), identityValue(missing))
		}
		return identityValue(missing)
	case match.Host:
		return hostNote.inCEL()
	case match.Query, match.Cookie:
		return pickedValue(a)
	case match.Metadata:
		return scalarIfExists(strings.Split(a.Field, ":")) + missing
	case match.ClaimValues, match.MetadataValues:
		return fmt.Sprintf("%s in filter_state ? filter_state[%[1]s] : ''", celString(stateFor(a)))
	case match.Claim:
		return c.claimValue(a.Field, scalarIfExists, missing)
	case match.PathParam, match.ResponseHeader, match.ResponseMetadata:
	}
	panic(unsupported("a value", a))
}

// headerValue has all values of a repeated header, between commas.
func headerValue(name, otherwise string) string {
	return fmt.Sprintf("%s in request.headers ? request.headers[%[1]s] : %s", celString(name), otherwise)
}

func identityValue(missing string) (cel string) {
	for _, field := range []string{"uri_san", "dns_san", "subject"} {
		cel += fmt.Sprintf("has(connection.%s_peer_certificate) ? connection.%[1]s_peer_certificate : ", field)
	}
	return cel + missing
}

// claimValue returns the expression for a claim, made of what ifExists returns for each place where it can be.
func (c *chain) claimValue(field string, ifExists func(path []string) string, missing string) (cel string) {
	for _, payload := range c.payloads {
		for _, path := range match.ClaimPaths(field) {
			cel += ifExists(append([]string{"envoy.filters.http.jwt_authn", payload}, path...))
		}
	}
	return cel + missing
}

// wholeValue returns the expression for a claim or for metadata, of any type.
func (c *chain) wholeValue(a match.Attribute) string {
	ifExists := func(path []string) string {
		value, exists := metadataValue(path)
		return exists + " ? " + value + " : "
	}
	if a.Source == match.MetadataValues {
		return ifExists(strings.Split(a.Field, ":")) + "''"
	}
	return c.claimValue(a.Field, ifExists, noValue)
}

func stateFor(a match.Attribute) string { return Name + "." + a.Key() }

// claimReaders returns the filter that writes the claims and metadata of conditions as JSON, if there are any. An
// expression in a descriptor cannot print a list.
func (c *chain) claimReaders() []string {
	var objects []string
	for _, a := range attributesOf(c.rules) {
		if a.IsJSON() {
			objects = append(objects, fmt.Sprintf("object_key: %s\nfactory_key: envoy.string\n"+
				"format_string: {json_format: {value: %s}}", quote(stateFor(a)), quote("%TYPED_CEL("+c.wholeValue(a)+")%")))
		}
	}
	if objects == nil {
		return nil
	}
	return []string{filter(".claims", "Writes these values as JSON.", "set_filter_state.v3.Config",
		"on_request_headers:"+list(objects))}
}

// scalarIfExists begins a conditional expression whose value is the text or the integer at a path of dynamic metadata.
// Envoy would print a number with six digits, and so give different tenants one bucket. From 2^53 on, it has lost
// digits already. An overflow in int would drop the descriptor.
func scalarIfExists(path []string) string {
	value, exists := metadataValue(path)
	return fmt.Sprintf("%s ? (type(%s) == string ? %[2]s : "+
		"type(%[2]s) == double && %[2]s * %[2]s < 8.1e31 ? int(%[2]s) : '') : ", exists, value)
}

// metadataValue returns the expression for a path of dynamic metadata, and the one that tells whether it exists. An
// error in either would drop the descriptor, and let the request pass without a call.
func metadataValue(path []string) (value, exists string) {
	value = "metadata.filter_metadata"
	var tests []string
	for i, step := range path {
		if i > 1 {
			tests = append(tests, "type("+value+") == map")
		}
		tests, value = append(tests, celString(step)+" in "+value), value+"["+celString(step)+"]"
	}
	return value, strings.Join(tests, " && ")
}
