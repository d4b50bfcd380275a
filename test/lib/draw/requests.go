package draw

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Request is what a client sends. Its backend answers with the status in the header x-status, and returns x-used
// and x-cached.
type Request struct {
	Method  string   `yaml:",omitempty"`
	Host    string   `yaml:",omitempty"`
	Path    string   `yaml:",omitempty"`
	Query   []string `yaml:",omitempty"`
	Headers []string `yaml:",omitempty"`
	Address string   `yaml:",omitempty"`
	// Identity is one of Identities, or "" without a client certificate.
	Identity string `yaml:",omitempty"`
	// Claims are the JSON of each claim of a JWT, which a request without claims does not have. Dots nest them.
	Claims map[string]string `yaml:",omitempty"`
	// IsExpired makes the proxy reject the JWT.
	IsExpired bool `yaml:"expired,omitempty"`
}

// WithDefaults fills in what every request has.
func (r Request) WithDefaults() Request {
	r.Method, r.Host, r.Path = cmp.Or(r.Method, "GET"), cmp.Or(r.Host, "localhost"), cmp.Or(r.Path, "/")
	r.Address = cmp.Or(r.Address, "192.0.2.1")
	return r
}

// Target returns the path with the query.
func (r Request) Target() string {
	if len(r.Query) == 0 {
		return r.Path
	}
	return r.Path + "?" + strings.Join(r.Query, "&")
}

// Header returns the values of a header.
func (r Request) Header(name string) (values []string) {
	for _, line := range r.Headers {
		if value, ok := strings.CutPrefix(line, name+": "); ok {
			values = append(values, value)
		}
	}
	return values
}

// Payload returns the claims as package json decodes them, or nil without a JWT.
func (r Request) Payload() map[string]any {
	if len(r.Claims) == 0 {
		return nil
	}
	payload := map[string]any{}
	for name, text := range r.Claims {
		var value any
		_ = json.Unmarshal([]byte(text), &value) // The vocabulary has only valid JSON.
		if outer, inner, isNested := strings.Cut(name, "."); isNested {
			name, value = outer, map[string]any{inner: value}
		}
		payload[name] = value
	}
	if r.IsExpired {
		payload["exp"] = 1e9
	}
	return payload
}

// draft has the attributes of a request. It lacks those that are not in the map.
type draft map[*attribute]string

// requests returns bursts of similar requests, so that limits are reached. Within a burst, one attribute changes.
func (d *drawer) requests() (all []Request) {
	const total = 48
	read := append([]*attribute{pathParam, address}, d.read...)
	for len(all) < total {
		values := draft{path: pick(d, d.paths...).example}
		for _, a := range append([]*attribute{method, host}, read...) {
			d.change(values, a)
		}
		if len(d.examples) > 0 && !d.oneIn(5) {
			maps.Copy(values, pick(d, d.examples...))
		}
		if d.oneIn(6) {
			values[path] = d.respell(values[path])
		}
		changing, hasJWT := pick(d, pick(d, read...), pick(d, read...), pathParam, nil), !d.oneIn(6)
		for range 2 + d.IntN(6) {
			all = append(all, d.request(values, hasJWT))
			if changing != nil {
				d.change(values, changing)
			}
		}
	}
	return all[:total]
}

func (d *drawer) change(values draft, a *attribute) {
	if d.oneIn(10) && a != pathParam {
		delete(values, a)
		return
	}
	uuid := fmt.Sprintf("%08x-%04x-4%03x-a%03x-%012x",
		d.Uint32()>>pick(d, 0, 4), d.IntN(1<<16), d.IntN(1<<12), d.IntN(1<<12), d.Int64N(1<<48))
	number := strconv.Itoa(1 + d.IntN(pick(d, 100, 100_000, 2_000_000_000)))
	values[a] = strings.NewReplacer("$uuid", uuid, "$number", number).Replace(pick(d, a.values...))
}

// respell returns another spelling of a path, or a path that only looks like it.
func (d *drawer) respell(p string) string {
	last := strings.LastIndex(p, "/")
	return pick(d,
		p+"/", p+"/", p+"x", p+"/more", "/shop"+p, strings.ReplaceAll(strings.ToUpper(p), "$ID", "$id"),
		"/"+p, "/x/.."+p, p+";jsessionid=1", p+"/a%2Fb", p[:last]+"/."+p[last:], strings.Replace(p, "o", "%6F", 1),
	)
}

func (d *drawer) request(values draft, hasJWT bool) Request {
	r := Request{
		Method: values[method], Host: values[host], Path: strings.ReplaceAll(values[path], "$id", values[pathParam]),
		Address: values[address], Identity: values[identity], Claims: map[string]string{"iss": `"shop"`},
		IsExpired: d.oneIn(25),
	}
	for _, a := range slices.Concat(attributes, []*attribute{status, usage, cached, pages}) {
		value, has := values[a]
		switch {
		case !has || a.name == "authorization":
		case a.source == "header":
			for line := range strings.SplitSeq(value, "\n") {
				r.Headers = append(r.Headers, a.name+": "+line)
			}
		case a.source == "query":
			if d.untidily(4) {
				r.Query = append(r.Query, fmt.Sprint(a.name, "=", d.Uint32()))
			}
			r.Query = append(r.Query, a.name+"="+value)
		case a.source == "cookie":
			if d.untidily(4) {
				value += fmt.Sprint("; ", a.name, "=", d.Uint32())
			}
			r.Headers = append(r.Headers, "cookie: "+d.rarely(2, "theme=dark; ")+a.name+"="+value)
		case a.name == TierMetadata:
			r.Headers = append(r.Headers, "x-tier: "+strings.Trim(value, `"`))
		case a.source == "jwt_claim" || a.source == "metadata":
			r.Claims[strings.TrimPrefix(a.name, PayloadMetadata)] = value
		}
	}
	if d.oneIn(6) {
		r.Query = append(r.Query, pick(d, "page=2", "next=%2Fapi%2Fstatus%3Fformat%3Dpdf", "q=caf%C3%A9+au+lait", "debug"))
	}
	if d.oneIn(25) {
		r.Headers = append(r.Headers, "x-forbidden: yes")
	}
	if r.Method == "OPTIONS" && d.oneIn(2) {
		r.Headers = append(r.Headers, "origin: https://example.org", "access-control-request-method: POST")
	}
	if !hasJWT {
		r.Claims, r.IsExpired = nil, false
	}
	return r
}
