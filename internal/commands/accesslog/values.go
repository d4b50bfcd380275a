package accesslog

import (
	"bytes"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The memory of a Request with its entry, and of each of its Values, without their text.
const (
	requestBytes = 272
	valueBytes   = 16
)

// entry makes a request of p.fields, and names the field that has its client address. It copies what it keeps.
func (p *parser) entry(format string) (e entry, clientField string, ok bool) {
	f := p.fields
	start, ok := parseTime(f[atTime].text)
	host, path := splitTarget(f[atPath].text)
	if !ok || !isMethod(f[atMethod].text) || len(path) == 0 {
		return entry{}, "", false
	}
	if len(f[atHost].text) > 0 {
		host = f[atHost].text
	}
	client, clientField := p.client(format)
	mayBeForeign := format == formatJSON && !f[atFlags].logged
	mayBeNginx := mayBeForeign && f[atTime].key.name != "start_time"
	path = p.withQuery(path, mayBeNginx)

	// All strings share one allocation.
	size := len(f[atMethod].text) + len(host) + len(path) + len(client) + len(f[atDetails].text)
	for _, a := range p.attributes {
		size += len(f[a.at].text)
	}
	var all strings.Builder
	all.Grow(size)
	keep := func(text []byte) string {
		all.Write(text)
		return all.String()[all.Len()-len(text):]
	}
	r := &Request{
		Start: start, Duration: parseDuration(f[atDuration].text, time.Millisecond),
		Status: parseStatus(f[atStatus].text),
		Method: keep(f[atMethod].text), Host: keep(host), Path: keep(path), Client: canonicalAddress(keep(client)),
		Details: keep(f[atDetails].text), GRPCStatus: parseGRPCStatus(f[atGRPCStatus].text),
		Values: make([]string, len(p.attributes)),
	}
	for i, a := range p.attributes {
		r.Values[i] = keep(f[a.at].text)
		if f[a.at].isJSON {
			if r.IsJSON == nil {
				r.IsJSON = make([]bool, len(r.Values))
			}
			r.IsJSON[i] = true
		}
	}
	e = entry{start: start, request: r, bytes: int32(min(requestBytes+valueBytes*len(r.Values)+size, math.MaxInt32))}
	e.hasFraction = start%1e6 != 0
	if requestTime := f[atRequestTime]; mayBeNginx && beginsWithDigit(requestTime.text) {
		f[atDuration] = requestTime
		e.setRequestTime(requestTime.text)
	} else if mayBeForeign {
		e.hasUnknownUnit = p.hasUnknownUnit()
	}
	p.setResult(&e)
	return e, clientField, true
}

// withQuery appends a query that has a field of its own. In nginx, a path without one may have lost its query.
func (p *parser) withQuery(path []byte, mayBeNginx bool) []byte {
	query := &p.fields[atQuery]
	if !mayBeNginx && len(query.text) == 0 || bytes.IndexByte(path, '?') >= 0 {
		query.logged = true
		return path
	}
	if text := bytes.TrimPrefix(query.text, []byte("?")); len(text) > 0 {
		return slices.Concat(path, []byte("?"), text)
	}
	query.logged = query.logged || p.fields[atPath].key.name == "request_uri"
	return path
}

// hasUnknownUnit tells whether the duration of a JSON line is unlike Envoy's whole milliseconds. Caddy logs seconds
// with decimals. Traefik logs nanoseconds as Duration, and has start_time only in a log that was converted.
func (p *parser) hasUnknownUnit() bool {
	const digitsOfAMillisecond = 7 // in nanoseconds
	duration := &p.fields[atDuration]
	if duration.key == nil || duration.key.name == "duration_ms" {
		return false
	}
	_, decimals, _ := bytes.Cut(duration.text, []byte("."))
	isConverted := duration.key.name == traefikDuration && p.fields[atTime].key.name == "start_time"
	hasNanoseconds := isConverted && isNumber(duration.text) && len(duration.text) >= digitsOfAMillisecond
	return hasNanoseconds || (isNumber(decimals) && string(decimals) != "0")
}

func isMethod(b []byte) bool {
	return len(b) > 0 && !slices.ContainsFunc(b, func(c byte) bool { return (c < 'A' || c > 'Z') && c != '-' && c != '_' })
}

// splitTarget takes a path or an absolute URL. The path is empty for anything else.
func splitTarget(target []byte) (host, path []byte) {
	if len(target) > 0 && target[0] == '/' {
		return nil, target
	}
	_, rest, isURL := bytes.Cut(target, []byte("://"))
	if !isURL {
		return nil, nil
	}
	if slash := bytes.IndexByte(rest, '/'); slash >= 0 {
		return rest[:slash], rest[slash:]
	}
	return rest, []byte("/")
}

// timeLayouts are tried after RFC 3339. A time without a zone is in UTC.
var timeLayouts = []string{
	"02/Jan/2006:15:04:05 -0700", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05", "2006-01-02 15:04:05Z07:00",
	"2006-01-02 15:04:05",
}

// parseTime returns microseconds since the epoch. It rejects times that do not fit into 64 bits as nanoseconds.
func parseTime(b []byte) (int64, bool) {
	const earliest, latest = 1e14, 9e15 // In 1973 and 2255.
	var t time.Time
	isDate := len(b) > 4 && (b[2] == '/' || b[4] == '-')
	if !isDate {
		// The size of a number tells whether it has seconds, milliseconds, microseconds or nanoseconds.
		number, _ := strconv.ParseFloat(string(b), 64)
		for _, unit := range [...]float64{1e6, 1e3, 1, 1e-3} {
			if micros := math.Round(number * unit); micros >= earliest && micros <= latest {
				return int64(micros), true
			}
		}
		return 0, false
	}
	if b[2] == '/' || t.UnmarshalText(b) != nil {
		for _, layout := range timeLayouts {
			var err error
			if t, err = time.Parse(layout, string(b)); err == nil {
				break
			}
		}
	}
	micros := t.UnixMicro()
	return micros, micros >= earliest && micros <= latest
}

// parseDuration takes a number with a unit of its own, or one in the given unit.
func parseDuration(b []byte, unit time.Duration) time.Duration {
	const longest = 365 * 24 * time.Hour
	if len(b) == 0 {
		return 0
	}
	if number, err := strconv.ParseFloat(string(b), 64); err == nil && number >= 0 {
		return time.Duration(min(number*float64(unit), float64(longest)))
	}
	d, _ := time.ParseDuration(string(b))
	return min(max(d, 0), longest)
}

func parseStatus(b []byte) int {
	if b = bytes.TrimSuffix(b, []byte(".0")); len(b) != 3 || !isNumber(b) {
		return 0
	}
	status, _ := strconv.Atoi(string(b))
	return status
}

// grpcStatuses has the names of the codes, in their order.
var grpcStatuses = strings.Fields(`ok canceled unknown invalidargument deadlineexceeded notfound alreadyexists
	permissiondenied resourceexhausted failedprecondition aborted outofrange unimplemented internal unavailable
	dataloss unauthenticated`)

// parseGRPCStatus takes a number, or a name such as NotFound or NOT_FOUND.
func parseGRPCStatus(b []byte) string {
	if len(b) == 0 || isNumber(b) && len(b) <= 2 {
		return string(b)
	}
	name := strings.Replace(strings.ToLower(strings.ReplaceAll(string(b), "_", "")), "cancelled", "canceled", 1)
	if code := slices.Index(grpcStatuses, name); code >= 0 {
		return strconv.Itoa(code)
	}
	return ""
}

// client selects the client's address, and names the field that has it.
func (p *parser) client(format string) (address []byte, name string) {
	const forwardedFor = "x-forwarded-for"
	remote := p.fields[atRemote]
	address = withoutPort(remote.text)
	switch {
	case remote.key != nil:
		name = remote.key.name
	case format == formatIstio:
		name = "downstream_remote_address"
	default:
		name = "remote_addr"
	}
	isWebServer := format == formatCommon || format == formatCombined
	hasRemote := remote.logged || isWebServer
	if p.trustedHops == nil && p.hasAddressList {
		return nil, "" // The last address is a proxy, and a client can forge the first.
	}
	if p.trustedHops == nil && hasRemote {
		return address, name
	}
	hops := 0
	if p.trustedHops != nil {
		hops = max(*p.trustedHops, 0)
	}
	// The chain ends with the peer. Envoy has appended that to the header before it logs; nginx and Apache have not.
	chain := p.parts[:0]
	if header := p.fields[atForwardedFor].text; len(header) > 0 {
		for hop := range bytes.SplitSeq(header, []byte(",")) {
			chain = append(chain, withoutPort(hop))
		}
	}
	inHeader := len(chain)
	isListed := slices.ContainsFunc(chain, func(hop []byte) bool { return bytes.Equal(hop, address) })
	if isWebServer || len(address) > 0 && !isListed {
		chain = append(chain, address)
	}
	if p.parts = chain; len(chain) == 0 {
		return nil, ""
	}
	// Like Envoy, take the peer if the request has passed fewer proxies than are trusted.
	i := len(chain) - 1
	if hops <= i {
		i -= hops
	} else if !p.fields[atForwardedFor].logged {
		return nil, ""
	}
	if i < inHeader {
		name = forwardedFor
	}
	return chain[i], name
}

// isForwarded tells whether a client looks like a load balancer, because it speaks for another.
func isForwarded(client string, forwardedFor []byte) bool {
	first, _ := cutByte(forwardedFor, ',')
	return client != "" && len(first) > 0 && string(withoutPort(first)) != client
}

func withoutPort(address []byte) []byte {
	address = bytes.TrimSpace(address)
	if inner, bracketed := bytes.CutPrefix(address, []byte("[")); bracketed {
		address, _, _ = bytes.Cut(inner, []byte("]"))
	} else if host, port := cutByte(address, ':'); bytes.IndexByte(port, ':') < 0 {
		address = host
	}
	return address
}

// canonicalAddress returns the empty string for anything but an IP address.
func canonicalAddress(text string) string {
	if text == "" {
		return ""
	}
	address, err := netip.ParseAddr(text)
	switch {
	case err != nil:
		return ""
	case address.Is4():
		return text
	}
	return address.Unmap().WithZone("").String()
}
