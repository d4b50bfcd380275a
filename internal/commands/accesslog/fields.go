package accesslog

import (
	"bytes"
	"slices"
	"strings"
)

// The indexes of the fields that all formats are split into. Those of other attributes follow.
const (
	atTime = iota
	atMethod
	atPath
	atHost
	atRemote
	atStatus
	atDuration
	atFlags
	atDetails
	atGRPCStatus
	atUpstream
	atForwardedFor
	atUserAgent
	atRequestID
	atReferer
	atQuery
	atRequestTime
	atCluster
	atLocal
	atUpstreamLocal
	atWrapped
	commonFields
)

const traefikDuration = "Duration"

// jsonNames has the names of each field. If a line has several, the first in this list wins.
var jsonNames = [commonFields][]string{
	atTime:   {"start_time", "@timestamp", "timestamp", "time", "time_iso8601", "time_local", "ts"},
	atMethod: {"method", ":method", "request_method"},
	atPath:   {"path", "x-envoy-origin-path", "x-envoy-original-path", ":path", "request_uri", "uri", "url"},
	atHost:   {"authority", ":authority", "host", "http_host", "header.host", "vhost"},
	atRemote: {
		"client_address", "downstream_remote_address", "downstream_remote_address_without_port", "remote_address",
		"client_ip", "remote_addr", "remote_ip",
	},
	atStatus:       {"response_code", "status", "status_code"},
	atDuration:     {"duration_ms", "duration", traefikDuration},
	atFlags:        {"response_flags"},
	atDetails:      {"response_code_details"},
	atGRPCStatus:   {"grpc_status_number", "grpc_status"},
	atUpstream:     {"upstream_host"},
	atForwardedFor: {"header.x-forwarded-for", "x-forwarded-for", "x_forwarded_for", "http_x_forwarded_for"},
	atUserAgent:    {"header.user-agent", "user-agent", "user_agent", "http_user_agent"},
	atRequestID:    {"header.x-request-id", "x-request-id", "x_request_id", "request_id"},
	atReferer:      {"header.referer", "referer", "http_referer", "http_referrer"},

	atQuery:         {FieldQuery, "request_query", "query_string", "args"},
	atRequestTime:   {"request_time"},
	atCluster:       {"upstream_cluster"},
	atLocal:         {"downstream_local_address"},
	atUpstreamLocal: {"upstream_local_address"},
	// Log collectors put the line of the proxy into one of these.
	atWrapped: {"jsonpayload", "textpayload", "log_processed", "message", "line", "log"},
}

// field is a part of the current line.
type field struct {
	// logged is true even if the value is absent, and then text is empty.
	logged bool
	text   []byte
	// isJSON is true if text is a JSON value other than a string.
	isJSON bool
	// key is the name of a JSON field.
	key *jsonKey
}

// jsonKey says which field a name stands for. A lower rank wins.
type jsonKey struct {
	name     string
	at, rank int
}

// parser turns lines into requests. All inputs share one, with its scratch space.
type parser struct {
	trustedHops *int
	attributes  []attribute
	keys        map[string]*jsonKey
	formats     map[string]*Format
	// isNumeric has the fields that a log lacks unless some line has a number there. A wrong operator logs only "-".
	isNumeric map[int]bool

	// hasAddressList is true if the current line has several addresses in the place of the client.
	hasAddressList bool

	fields    []field
	lastKeys  []cachedKey
	parts     [][]byte
	longLine  []byte
	unescaped []byte
}

type attribute struct {
	name string
	at   int
}

func newParser(cfg Config) *parser {
	p := &parser{trustedHops: cfg.TrustedHops, keys: map[string]*jsonKey{}, formats: map[string]*Format{}}
	for at, names := range jsonNames {
		for rank, name := range names {
			p.keys[name] = &jsonKey{name: name, at: at, rank: rank}
		}
	}
	p.fields, p.isNumeric = make([]field, commonFields), map[int]bool{atDuration: true}
	for _, name := range cfg.Attributes {
		key := foldHeader(name)
		if p.keys[key] == nil {
			p.keys[key] = &jsonKey{name: key, at: len(p.fields)}
			p.fields = append(p.fields, field{})
		}
		p.attributes = append(p.attributes, attribute{name: name, at: p.keys[key].at})
		isOfResponse := name == "usage" || strings.HasPrefix(name, "response_")
		p.isNumeric[p.keys[key].at] = isOfResponse && !slices.Contains(cfg.Optional, name)
	}
	return p
}

// foldHeader puts a name in lower case, unless it has the name of a claim or of metadata in it, or is Traefik's.
func foldHeader(name string) string {
	if name == traefikDuration || strings.HasPrefix(name, "jwt_claim.") || strings.Contains(name, "metadata.") {
		return name
	}
	return strings.ToLower(name)
}

// maxWrappers bounds how often a line is unwrapped.
const maxWrappers = 4

// parse makes a request of a line. If a JSON line is no request, the line that it wraps may be one.
func (p *parser) parse(line []byte) (e entry, format, clientField string, ok bool) {
	for range 1 + maxWrappers {
		if format, ok = p.split(line); !ok {
			break
		}
		if e, clientField, ok = p.entry(format); ok {
			return e, format, clientField, true
		}
		if line = p.fields[atWrapped].text; len(line) > 0 && line[0] == '"' {
			line = bytes.TrimSpace(unquote(line))
		}
	}
	return entry{}, "", "", false
}

// split fills p.fields and names the format. It recognizes a format by what precedes the first quote, and so ignores
// any prefix that kubectl, Compose or a container runtime has added.
func (p *parser) split(line []byte) (format string, ok bool) {
	clear(p.fields)
	p.unescaped, p.hasAddressList = p.unescaped[:0], false
	quote := bytes.IndexByte(line, '"')
	if quote < 0 {
		return "", false
	}
	if bytes.HasSuffix(bytes.TrimSpace(line[:quote]), []byte("{")) {
		return formatJSON, p.splitJSON(line[quote:])
	}
	head, rest, found := bytes.Cut(line, []byte(`] "`))
	bracket := bytes.LastIndexByte(head, '[')
	if !found || bracket < 0 {
		return "", false
	}
	p.set(atTime, head[bracket+1:])
	if bytes.IndexByte(head[bracket:], '/') >= 0 {
		return p.splitCombined(head[:bracket], rest)
	}
	return p.splitEnvoy(rest)
}

func (p *parser) set(at int, text []byte) {
	if string(text) == "-" {
		text = nil
	}
	p.fields[at] = field{logged: true, text: text}
}

// layout has the fields that the lines of one format have had in one input. A single line does not tell, because
// Envoy can omit empty values.
type layout struct {
	name   string
	parser *parser
	has    []bool
	// hasUnknownUnit is true if a line has shown that the durations may not be milliseconds.
	hasUnknownUnit bool
	// These are computed when needed.
	withClient, withoutClient *Format
}

func (l *layout) learn(fields []field, e entry) {
	if e.hasUnknownUnit && !l.hasUnknownUnit {
		l.hasUnknownUnit = true
		l.withClient, l.withoutClient = nil, nil
	}
	for at := range fields {
		if !l.has[at] && fields[at].logged && (!l.parser.isNumeric[at] || beginsWithDigit(fields[at].text)) {
			l.has[at] = true
			l.withClient, l.withoutClient = nil, nil
		}
	}
}

func beginsWithDigit(text []byte) bool { return len(text) > 0 && isNumber(text[:1]) }

// complete sets what depends on other lines.
func (l *layout) complete(e entry) *Request {
	if l.withClient == nil {
		var lacks []string
		always := []attribute{{FieldHost, atHost}, {FieldDuration, atDuration}, {FieldStatus, atStatus}}
		for _, a := range slices.Concat(always, l.parser.attributes) {
			if !l.has[a.at] || a.at == atDuration && l.hasUnknownUnit {
				lacks = append(lacks, a.name)
			}
		}
		l.withClient = l.parser.format(lacks)
		l.withoutClient = l.parser.format(append([]string{FieldClient}, lacks...))
	}
	r := e.request
	r.Format = l.withClient
	// Every request has a client, so a line without one lacks it.
	if r.Client == "" {
		r.Format = l.withoutClient
	}
	if l.has[atUpstream] {
		r.Result = e.resultWithoutUpstream
	} else if r.IsResultAssumed && l.has[atFlags] { // Envoy has omitted the flags of this line, because it has none.
		r.Result, r.IsResultAssumed = Served, false
	}
	return r
}

// format returns the same Format for all inputs that lack the same.
func (p *parser) format(lacks []string) *Format {
	key := strings.Join(lacks, "\n")
	if p.formats[key] == nil {
		p.formats[key] = &Format{Lacks: lacks}
	}
	return p.formats[key]
}
