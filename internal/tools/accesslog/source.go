package accesslog

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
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

	lines, skipped int64
	firstLine      string
	layouts        []*layout
	clientFields   []string
	hasFractions   bool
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
	case len(s.ahead) == 0:
		return nil, fmt.Errorf("%s has no requests: its first line is %q. Use a default access log format of Envoy, Istio, "+
			"Envoy Gateway, Contour, nginx or Apache, or JSON lines with start_time, method and path", s.name, s.firstLine)
	}
	return s, nil
}

// decode recognizes gzip and UTF-16 by their first bytes.
func decode(r io.Reader) (*bufio.Reader, error) {
	text := bufio.NewReaderSize(r, readBytes)
	magic, err := text.Peek(2)
	if string(magic) == "\x1f\x8b" {
		var unzipped *gzip.Reader
		if unzipped, err = gzip.NewReader(text); err != nil {
			return nil, err
		}
		text = bufio.NewReaderSize(unzipped, readBytes)
		magic, err = text.Peek(2)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	switch string(magic) {
	case "\xff\xfe":
		text = bufio.NewReaderSize(&utf16Reader{from: text, order: binary.LittleEndian}, readBytes)
	case "\xfe\xff":
		text = bufio.NewReaderSize(&utf16Reader{from: text, order: binary.BigEndian}, readBytes)
	}
	return text, nil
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
	for !s.ended && len(s.ahead) < aheadRequests {
		line, err := s.readLine()
		if s.ended = errors.Is(err, io.EOF); err != nil && !s.ended {
			return s.explain(err)
		}
		if len(line) == 0 {
			continue
		}
		s.lines++
		overlong := len(line) > maxLineBytes
		line = bytes.TrimSpace(bytes.TrimPrefix(line, []byte("\ufeff")))
		if s.firstLine == "" {
			s.firstLine = string(line[:min(len(line), shownBytes)])
			if len(line) > shownBytes {
				s.firstLine += "..."
			}
		}
		if overlong || !s.add(line) {
			s.skipped++
		}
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
	name, ok := p.split(line)
	if !ok {
		return false
	}
	e, clientField, ok := p.entry(name)
	if !ok {
		return false
	}
	i := slices.IndexFunc(s.layouts, func(l *layout) bool { return l.name == name })
	if i < 0 {
		i = len(s.layouts)
		s.layouts = append(s.layouts, &layout{name: name, parser: p, has: make([]bool, len(p.fields))})
	}
	e.layout = s.layouts[i]
	e.layout.learn(p.fields)
	if e.request.Client != "" && !slices.Contains(s.clientFields, clientField) {
		s.clientFields = append(s.clientFields, clientField)
	}
	s.hasFractions = s.hasFractions || e.start%1e6 != 0
	s.earliest = min(s.earliest, e.start)
	s.ahead = append(s.ahead, e)
	return true
}

func (s *source) summary() InputSummary {
	summary := InputSummary{Name: s.name, ClientField: strings.Join(s.clientFields, " or "), WholeSeconds: !s.hasFractions}
	for _, l := range s.layouts {
		summary.Formats = append(summary.Formats, l.name)
	}
	return summary
}

// utf16Reader converts to UTF-8 what Windows PowerShell writes when output is redirected.
type utf16Reader struct {
	from  *bufio.Reader
	order binary.ByteOrder
	// written is how many bytes of the next character have been returned.
	written int
}

func (u *utf16Reader) Read(p []byte) (int, error) {
	n := 0
	for n < len(p) {
		units, err := u.from.Peek(4)
		if len(units) < 2 {
			return n, err
		}
		r, size := rune(u.order.Uint16(units)), 2
		if utf16.IsSurrogate(r) && len(units) == 4 {
			if pair := utf16.DecodeRune(r, rune(u.order.Uint16(units[2:]))); pair != utf8.RuneError {
				r, size = pair, 4
			}
		}
		var encoded [utf8.UTFMax]byte
		rest := encoded[u.written:utf8.EncodeRune(encoded[:], r)]
		copied := copy(p[n:], rest)
		n += copied
		if u.written += copied; copied == len(rest) {
			u.written = 0
			_, _ = u.from.Discard(size) // These bytes are buffered.
		}
	}
	return n, nil
}
