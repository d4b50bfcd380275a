package generate

import (
	"fmt"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// The first filter notes the request in filter state, so that no later one can change what the service is told. Other
// filters and the backend do not see these notes. Each is always written, if only as the empty text: Envoy drops a
// whole descriptor that refers to a missing one.

func note(name string) subject { return subject{name: match.NotePrefix + name, isNote: true} }

var (
	methodNote    = note(match.KeyMethod)
	hostNote      = note(match.KeyHost)
	pathNote      = note(match.KeyPath)
	clientNote    = note(match.KeyClient)
	redirectsNote = note(match.KeyRedirects)
	partNote      = note(match.KeyPart)
	typeNote      = note(match.KeyContentType)
	identityNote  = note("identity")
	// plainHostNote is not empty if the host has no port and is spelled as the service would normalize it.
	plainHostNote = note("plain_host")
)

// noteFor returns the note that has an attribute.
func noteFor(a match.Attribute) subject { return note(a.Key()) }

// write returns the entry of a set_filter_state filter that gives the note the value of a format string.
func (s subject) write(format string) string {
	return fmt.Sprintf("{object_key: %s, factory_key: envoy.string, "+
		"format_string: {omit_empty_values: true, text_format_source: {inline_string: %s}}}", s.name, quote(format))
}

// overwrite is write for a value that counts only if it is not empty.
func (s subject) overwrite(format string) string {
	return "{skip_if_empty: true, " + s.write(format)[1:]
}

// inCEL returns the expression for the value of the note, whose type is bytes.
func (s subject) inCEL() string { return "filter_state[" + celString(s.name) + "]" }

// inFormat returns the format string for the value of the note.
func (s subject) inFormat() string { return "%FILTER_STATE(" + s.name + ":PLAIN)%" }

func noting(name, comment string, entries []string) string {
	return filter(name, comment, "set_filter_state.v3.Config", "on_request_headers:"+list(entries))
}

// notes returns the first filter.
func (c *chain) notes() string {
	entries := []string{
		methodNote.write("%REQ(:method)%"),
		hostNote.write("%REQ(:authority)%"),
		pathNote.write("%PATH(NQ:PATH)%"),
		clientNote.write(c.address),
		redirectsNote.write("%FILTER_STATE(num_internal_redirects:PLAIN)%"),
	}
	if !c.keepsContentType {
		entries = append(entries, typeNote.write("%REQ(content-type)%"))
	}
	if c.isFallbackKey(match.Attribute{Source: match.Host}) { // CEL cannot search the bytes of a note.
		entries = append(entries, plainHostNote.write("%CEL(request.host.matches('^[a-z0-9._-]*[a-z0-9]$') ? 'yes' : '')%"))
	}
	if c.acceptsTunnels {
		entries = append(entries, c.tunnelNotes()...)
	}
	if len(c.gateways) > 0 {
		const peer = "connection.uri_san_peer_certificate"
		entries = append(entries, partNote.write(fmt.Sprintf("%%CEL(has(%s) && %[1]s in %s ? '%s' : '')%%",
			peer, celList(c.gateways), match.BehindEdge)))
	}
	return noting(".note", "Notes the request as the client has sent it. Generated: do not edit.",
		append(entries, c.notedHeaders()...))
}

// fromNote returns the action that sends a note, unless it is empty.
func (c *chain) fromNote(key string, n subject) string {
	if !c.isIstio {
		return fmt.Sprintf(`extension: {name: %s, typed_config: {"@type": `+
			"%smatching.common_inputs.network.v3.FilterStateInput, key: %s}}", key, extensions, n.name)
	}
	return optional(key, fmt.Sprintf("size(%s) > 0", n.inCEL()), n.inCEL())
}

// contentTypeAction sends the content type as the client has sent it. Envoy chooses the form of a denial by that.
func (c *chain) contentTypeAction() string {
	if c.keepsContentType {
		return fromHeader(match.KeyContentType, "content-type")
	}
	return c.fromNote(match.KeyContentType, typeNote)
}

// isGRPC returns the CEL expression for denial.IsGRPC. CEL can compare the bytes of a note, but cannot search them.
func (c *chain) isGRPC() string {
	value := typeNote.inCEL()
	if c.keepsContentType {
		value = "bytes(" + headerValue("content-type", "''") + ")"
	}
	return fmt.Sprintf("(%s == b'%s' || %[1]s >= b'%[2]s+' && %[1]s < b'%[2]s,')", value, "application/grpc")
}

// optional returns the action that sends the value of a CEL expression if a condition holds. Only an error leaves an
// entry out.
func optional(key, condition, value string) string {
	return expression(key, condition+" ? "+value+" : [][0]") + "\n    skip_if_error: true"
}
