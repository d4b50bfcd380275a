package accesslog

import (
	"bytes"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"
)

// The text formats. Contour writes that of Envoy.
const (
	formatEnvoy    = "Envoy"
	formatIstio    = "Istio"
	formatCommon   = "common"
	formatCombined = "combined"
)

// splitEnvoy reads the text of Envoy and Istio from the method on:
//
//	METHOD PATH PROTOCOL" STATUS FLAGS ... RECEIVED SENT DURATION UPSTREAM_TIME "XFF" "AGENT" "ID" "HOST" "UPSTREAM" ...
//
// Each version of Istio has other fields at the first dots. Envoy escapes nothing.
func (p *parser) splitEnvoy(rest []byte) (format string, ok bool) {
	method, rest := cutWord(rest)
	path, rest, _ := bytes.Cut(rest, []byte(" HTTP/"))
	_, rest = cutWord(rest)
	status, rest := cutWord(rest)
	flags, rest := cutWord(rest)
	p.set(atMethod, method)
	p.set(atPath, path)
	p.set(atStatus, status)
	p.set(atFlags, flags)
	for from := 0; ; {
		n := bytes.Index(rest[from:], []byte(` "`))
		if n < 0 {
			return "", false
		}
		before, _ := cutLastWord(rest[:from+n])
		before, duration := cutLastWord(before)
		before, sent := cutLastWord(before)
		before, received := cutLastWord(before)
		from += n + len(` "`)
		if isNumber(received) && isNumber(sent) && (isNumber(duration) || string(duration) == "-") {
			p.set(atDuration, duration)
			if len(before) > 0 && before[0] != '"' {
				details, _ := cutWord(before)
				p.set(atDetails, details)
			}
			return p.splitEnvoyHeaders(rest[from:])
		}
	}
}

// splitEnvoyHeaders reads from the value of X-Forwarded-For on.
func (p *parser) splitEnvoyHeaders(rest []byte) (format string, ok bool) {
	const separator, uuidLength = `" "`, 36
	parts := slices.AppendSeq(p.parts[:0], bytes.SplitSeq(rest, []byte(separator)))
	if p.parts = parts; len(parts) < 5 {
		return "", false
	}
	// There are more than five parts if the user agent contains the separator, or if fields were added to the format.
	last := len(parts) - 1
	for i := last; i >= 4 && len(parts) > 5; i-- {
		if upstream, _, _ := bytes.Cut(parts[i], []byte(`"`)); isAddress(upstream) || len(parts[i-2]) == uuidLength {
			last = i
			break
		}
	}
	upstream, rest, closed := bytes.Cut(parts[last], []byte(`"`))
	agent := parts[1]
	if last > 4 {
		agent = bytes.Join(parts[1:last-2], []byte(separator))
	}
	// A client can put the separator into X-Forwarded-For too. The address that Envoy has appended is then further on.
	endsWithPeer := func(part []byte) bool {
		comma := bytes.LastIndexByte(part, ',')
		return comma >= 0 && isAddress(part[comma+1:])
	}
	if !slices.ContainsFunc(parts[1:last-3], endsWithPeer) {
		p.set(atForwardedFor, parts[0])
	}
	p.set(atUserAgent, agent)
	p.set(atRequestID, parts[last-2])
	p.set(atHost, parts[last-1])
	p.set(atUpstream, upstream)

	// Istio adds the cluster, the local addresses of both connections, and the remote address.
	cluster, rest := cutWord(skipSpace(rest))
	upstreamLocal, rest := cutWord(rest)
	local, rest := cutWord(rest)
	if remote, _ := cutWord(rest); len(remote) > 0 && bytes.IndexByte(local, ':') >= 0 {
		p.set(atCluster, cluster)
		p.set(atUpstreamLocal, upstreamLocal)
		p.set(atLocal, local)
		p.set(atRemote, remote)
		return formatIstio, true
	}
	return formatEnvoy, closed || last < len(parts)-1
}

// splitCombined reads the text of nginx and Apache, before the time and from the method on:
//
//	HOST:PORT ADDRESS - USER [TIME] "METHOD PATH PROTOCOL" STATUS SENT "REFERER" "AGENT" "XFF"
//
// The host and the headers are optional.
func (p *parser) splitCombined(head, rest []byte) (format string, ok bool) {
	// Compose ends its colored prefix without a space.
	const resetColor = "\x1b[0m"
	if i := bytes.Index(head, []byte(resetColor)); i >= 0 {
		head = head[i+len(resetColor):]
	}
	p.splitClient(head)
	request, rest, _ := p.cutEscaped(rest)
	method, request := cutWord(request)
	path, _, _ := bytes.Cut(request, []byte(" HTTP/"))
	status, rest := cutWord(skipSpace(rest))
	_, rest = cutWord(rest)
	p.set(atMethod, method)
	p.set(atPath, path)
	p.set(atStatus, status)
	format = formatCommon
	for _, at := range [...]int{atReferer, atUserAgent, atForwardedFor} {
		if rest, ok = bytes.CutPrefix(skipSpace(rest), []byte(`"`)); !ok {
			break
		}
		var value []byte
		if value, rest, ok = p.cutEscaped(rest); !ok {
			return "", false
		}
		// Other formats have something else after the user agent.
		if at != atForwardedFor || !p.hasAddressList && (string(value) == "-" || isAddress(lastOfList(value))) {
			p.set(at, value)
		}
		format = formatCombined
	}
	return format, isNumber(status)
}

// splitClient reads the client, and the host before it. Some formats have a list of addresses in place of the client.
func (p *parser) splitClient(head []byte) {
	words := slices.AppendSeq(p.parts[:0], bytes.FieldsSeq(head))
	p.parts = words
	last := findClient(words)
	if last < 0 {
		return
	}
	first, list := last, words[last]
	for first > 0 && bytes.HasSuffix(words[first-1], []byte(",")) {
		first--
	}
	if first < last {
		list = bytes.Join(words[first:last+1], nil)
	}
	p.set(atRemote, lastOfList(list))
	if comma := bytes.LastIndexByte(list, ','); comma >= 0 {
		p.set(atForwardedFor, list[:comma])
		p.hasAddressList = true
	}
	if first > 0 {
		if host, port, _ := bytes.Cut(words[first-1], []byte(":")); isNumber(port) {
			p.set(atHost, host)
		}
	}
}

// findClient returns the index of the word that ends with the client's address, or -1 if that is not certain.
// It is the first address before a dash: a prefix can have addresses too, and a client can put one into its user name.
// Without a dash, it is the only address after the tag of syslog.
func findClient(words [][]byte) int {
	found, addresses := -1, 0
	for i, word := range words {
		switch address := lastOfList(word); {
		case bytes.Count(address, []byte(":")) != 1 && isAddress(address):
			if i+1 < len(words) && string(words[i+1]) == "-" {
				return i
			}
			found, addresses = i, addresses+1
		case bytes.HasSuffix(word, []byte(":")):
			addresses = 0
		}
	}
	if addresses != 1 {
		return -1
	}
	return found
}

func lastOfList(list []byte) []byte { return list[bytes.LastIndexByte(list, ',')+1:] }

// cutEscaped returns the text up to the closing quote. nginx writes \x22 for a quote, and Apache \".
func (p *parser) cutEscaped(b []byte) (text, rest []byte, closed bool) {
	if text, rest, closed = bytes.Cut(b, []byte(`"`)); bytes.IndexByte(text, '\\') < 0 {
		return text, rest, closed
	}
	const escapes, meanings = `"\bnrtv`, "\"\\\b\n\r\t\v"
	start := len(p.unescaped)
	for i := 0; i < len(b); i++ {
		c := [1]byte{b[i]}
		switch {
		case b[i] == '"':
			return p.unescaped[start:], b[i+1:], true
		case b[i] != '\\' || i+1 == len(b):
		case b[i+1] == 'x' && i+3 < len(b):
			if _, err := hex.Decode(c[:], b[i+2:i+4]); err == nil {
				i += 3
			}
		case strings.IndexByte(escapes, b[i+1]) >= 0:
			i++
			c[0] = meanings[strings.IndexByte(escapes, b[i])]
		}
		p.unescaped = append(p.unescaped, c[0])
	}
	return nil, nil, false
}

func cutWord(b []byte) (word, rest []byte) {
	return cutByte(b, ' ')
}

// cutByte is a faster bytes.Cut for one byte.
func cutByte(b []byte, separator byte) (before, after []byte) {
	if i := bytes.IndexByte(b, separator); i >= 0 {
		return b[:i], b[i+1:]
	}
	return b, nil
}

func cutLastWord(b []byte) (rest, word []byte) {
	space := bytes.LastIndexByte(b, ' ')
	return b[:max(space, 0)], b[space+1:]
}

func isNumber(b []byte) bool {
	return len(b) > 0 && !slices.ContainsFunc(b, func(c byte) bool { return c < '0' || c > '9' })
}

func isAddress(b []byte) bool {
	_, err := netip.ParseAddr(string(withoutPort(b)))
	return err == nil
}
