package match

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// Description is an HTTP request as a caller that is no proxy describes it: an application, or `ratelimit explain`.
// What it leaves out, the request does not have.
type Description struct {
	Method string
	// URL is an absolute URL, or a path with its query. It is read as it is, so it may be malformed.
	URL string
	// IsHostAssumed is true if the host in URL only stands in for one that was not given.
	IsHostAssumed bool
	// Header can have names in any case. A host or :authority header takes the place of the host in URL.
	Header http.Header
	// Claims is the payload of a verified JWT, as package json decodes it.
	Claims map[string]any
	// Metadata has a value for each "namespace:key", as package json decodes it.
	Metadata map[string]any

	ClientAddress, MTLSIdentity string
}

// Describe gives r what the generated filters would send about a request. It has no stage, so that the policies with
// before_auth count together with the others.
func (r *Request) Describe(d *Description) {
	header := d.header()
	host, target := splitURL(d.URL)
	r.Method, r.Host, r.Path = strings.TrimSpace(d.Method), cmp.Or(header.Get("Host"), host), target
	r.Client, r.IsComplete = d.ClientAddress, true
	r.SetHeaders(header)
	r.SetClaims(d.Claims)
	r.Set(string(MTLSIdentity), d.MTLSIdentity)
	for field, value := range d.Metadata {
		r.Set(Attribute{Metadata, field}.Key(), scalarText(value))
		if _, isText := value.(string); !isText {
			encoded, _ := json.Marshal(map[string]any{"value": value}) // After an error, the request has no value.
			r.Set(Attribute{MetadataValues, field}.Key(), string(encoded))
		}
	}
}

// header returns the headers under their canonical names.
func (d *Description) header() http.Header {
	header := http.Header{}
	for _, name := range slices.Sorted(maps.Keys(d.Header)) {
		for _, value := range d.Header[name] {
			if strings.EqualFold(name, ":authority") {
				header.Add("Host", strings.Trim(value, " \t"))
			} else {
				header.Add(name, strings.Trim(value, " \t"))
			}
		}
	}
	header["Host"] = slices.Compact(header["Host"])
	return header
}

// HasSeveralHosts tells whether the headers name different hosts. Envoy rejects such a request.
func (d *Description) HasSeveralHosts() bool { return len(d.header()["Host"]) > 1 }

// splitURL returns the host and the request target that a client sends for a URL. Package url would reject some
// targets that Envoy accepts, and escape others.
func splitURL(url string) (host, target string) {
	url, _, _ = strings.Cut(url, "#")
	if strings.HasPrefix(url, "/") {
		return "", url
	}
	_, host, _ = strings.Cut(url, "://")
	if end := strings.IndexAny(host, "/?"); end >= 0 {
		host, target = host[:end], host[end:]
	}
	return host[strings.LastIndexByte(host, '@')+1:], "/" + strings.TrimPrefix(target, "/")
}

// Lacks tells whether a described request has no value for an attribute.
func (r *Request) Lacks(a Attribute) bool {
	if a.Source == ClaimValues {
		return r.claim(a.Field) == nil
	}
	values, err := r.Values(Key{Attribute: a})
	return err == nil && !slices.ContainsFunc(values, func(value string) bool { return value != "" })
}

// Lacking returns an attribute that a matched request lacks, and with which s might cover it. It is zero if s covers
// the request, or if that differs in something that it has.
func (s *Spec) Lacking(r *Request) (lacking Attribute) {
	var b budget
	isLacking := func(c Condition) bool { return r.Lacks(c.Attribute) }
	for _, a := range s.Alternatives {
		given, first := a, Attribute{}
		if i := slices.IndexFunc(a.Conditions, isLacking); i >= 0 {
			given.Conditions, first = slices.DeleteFunc(slices.Clone(a.Conditions), isLacking), a.Conditions[i].Attribute
		}
		if a.Hosts != nil && r.Host == "" {
			given.Hosts, first = nil, Attribute{Source: Host}
		}
		switch holds, _ := given.holds(r, &b, s.IsExemption); {
		case holds == never:
		case !first.IsSet():
			return Attribute{}
		default:
			lacking = first
		}
	}
	return lacking
}
