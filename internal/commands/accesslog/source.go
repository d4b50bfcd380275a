package accesslog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

const (
	// readBytes is small because hundreds of inputs can be open.
	readBytes = 16 << 10
	// maxLineBytes is well above the 60 KiB of headers that Envoy accepts by default.
	maxLineBytes = 256 << 10
	// aheadRequests are read together. The earliest stands for the input, so one wrong time does not hold it back.
	aheadRequests = 16
	// shownBytes is how much of a line an error shows.
	shownBytes = 200
)

// source reads the requests of one input in the order of its lines.
type source struct {
	name   string
	text   *bufio.Reader
	parser *parser
	ended  bool

	ahead    []entry
	earliest int64
	// newest is the latest start of all lines so far.
	newest int64

	lines, skipped int64
	firstLine      string
	layouts        []*layout
	clientFields   []string
	hasFractions   bool
	units          units

	// These are as in Summary.
	outbound, addressLists, forwarded int64
	// pod is the address of the latest pod whose sidecar has written a line.
	pod []byte
}

// openSource reads the first requests of an input, and fails if there is none.
func openSource(input Input, p *parser) (*source, error) {
	s := &source{name: input.Name, parser: p}
	var err error
	if s.text, err = decode(input.Reader); err != nil {
		return nil, s.explain(err)
	}
	switch err := s.readAhead(); {
	case err != nil:
		return nil, err
	case s.lines == 0:
		return nil, fmt.Errorf("%s has no requests: it is empty", s.name)
	case len(s.ahead) == 0 && s.outbound > 0:
		return nil, fmt.Errorf("%s has only outbound requests of a sidecar, and no rate limit applies to those: "+
			"pass the log of the gateway or of the pod that receives them", s.name)
	case len(s.ahead) == 0:
		return nil, fmt.Errorf("%s has no requests: its first line is %q. Use a default access log format of Envoy, Istio, "+
			"Envoy Gateway, Contour, nginx or Apache, or JSON lines with start_time, method, path and, if known, duration_ms. "+
			"If the lines are inside another format, extract them first, for example with jq", s.name, s.firstLine)
	}
	return s, nil
}

func (s *source) explain(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%s is truncated after %d lines: copy it again, or pipe what is left of it through zcat: %w",
			s.name, s.lines, err)
	}
	return fmt.Errorf("read %s after %d lines: %w", s.name, s.lines, err)
}

// readAhead replaces s.ahead, which is empty at the end of the input.
func (s *source) readAhead() error {
	clear(s.ahead)
	s.ahead, s.earliest = s.ahead[:0], math.MaxInt64
	for !s.ended && len(s.ahead) < s.units.requestsAhead() {
		line, err := s.readLine()
		if s.ended = errors.Is(err, io.EOF); err != nil && !s.ended {
			return s.explain(err)
		}
		if len(line) == 0 {
			continue
		}
		s.lines++
		overlong := len(line) > maxLineBytes
		line = bytes.TrimSpace(line)
		if s.firstLine == "" {
			if bytes.ContainsRune(line, '\r') {
				return fmt.Errorf("%s has lines that end in CR alone: pipe it through tr '\\r' '\\n'", s.name)
			}
			s.firstLine = string(line[:min(len(line), shownBytes)])
			if len(line) > shownBytes {
				s.firstLine += "..."
			}
		}
		if overlong || !s.add(line) {
			s.skipped++
		}
	}
	for i := range s.ahead {
		s.units.settle(&s.ahead[i])
		s.earliest = min(s.earliest, s.ahead[i].start)
	}
	return nil
}

// readLine returns a line that is valid until the parser reads another. An overlong one is cut after maxLineBytes.
func (s *source) readLine() ([]byte, error) {
	part, err := s.text.ReadSlice('\n')
	if !errors.Is(err, bufio.ErrBufferFull) {
		return part, err
	}
	line := append(s.parser.longLine[:0], part...)
	for errors.Is(err, bufio.ErrBufferFull) {
		if part, err = s.text.ReadSlice('\n'); len(line) <= maxLineBytes {
			line = append(line, part...)
		}
	}
	s.parser.longLine = line
	return line, err
}

// add reports whether the line is a request.
func (s *source) add(line []byte) bool {
	p := s.parser
	e, name, clientField, ok := p.parse(line)
	if !ok {
		return false
	}
	if s.isOutbound(p.fields) {
		s.outbound++
		return true
	}
	if p.hasAddressList && p.trustedHops == nil {
		s.addressLists++
	}
	hasNoProxy := p.trustedHops != nil && *p.trustedHops == 0
	if !hasNoProxy && isForwarded(e.request.Client, p.fields[atForwardedFor].text) {
		s.forwarded++
	}
	i := slices.IndexFunc(s.layouts, func(l *layout) bool { return l.name == name })
	if i < 0 {
		i = len(s.layouts)
		s.layouts = append(s.layouts, &layout{name: name, parser: p, has: make([]bool, len(p.fields))})
	}
	e.layout = s.layouts[i]
	e.layout.learn(p.fields, e)
	if e.request.Client != "" && !slices.Contains(s.clientFields, clientField) {
		s.clientFields = append(s.clientFields, clientField)
	}
	s.hasFractions = s.hasFractions || e.hasFraction
	s.newest = max(s.newest, e.start)
	e.progress = p.progressOf(e.request, s.newest)
	s.units.learn(e.unit)
	s.ahead = append(s.ahead, e)
	return true
}

// isOutbound tells whether a request has left a pod through Istio's sidecar, which has our filters only for inbound
// requests. The clusters of a gateway are also named outbound, but there the client is not the pod itself.
func (s *source) isOutbound(f []field) bool {
	switch direction, _ := cutByte(f[atCluster].text, '|'); string(direction) {
	case "PassthroughCluster", "BlackHoleCluster":
		return true
	case "inbound":
		s.pod = append(s.pod[:0], withoutPort(f[atLocal].text)...)
	case "outbound":
		// The proxy connects from the address of its pod. A request that has failed early has no such address.
		own := withoutPort(f[atUpstreamLocal].text)
		if len(own) == 0 {
			own = s.pod
		}
		if len(own) > 0 && bytes.Equal(withoutPort(f[atRemote].text), own) &&
			!bytes.Equal(withoutPort(f[atLocal].text), own) {
			s.pod = append(s.pod[:0], own...)
			return true
		}
	}
	return false
}

func (s *source) summary() InputSummary {
	summary := InputSummary{
		Name: s.name, ClientField: strings.Join(s.clientFields, " or "), WholeSeconds: !s.hasFractions,
		HasSeconds: s.units.hasSeconds, HasMilliseconds: s.units.assumesMilliseconds,
	}
	for _, l := range s.layouts {
		summary.Formats = append(summary.Formats, l.name)
	}
	return summary
}
