package accesslog

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// decode recognizes gzip and UTF-16 by their first bytes. All lines of the result end in LF.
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
	r = text
	switch string(magic) {
	case "\xff\xfe":
		r = &utf16Reader{from: text, order: binary.LittleEndian}
	case "\xfe\xff":
		r = &utf16Reader{from: text, order: binary.BigEndian}
	}
	return bufio.NewReaderSize(&lineEndReader{from: r}, readBytes), nil
}

// lineEndReader turns CR and CR LF into LF.
type lineEndReader struct {
	from      io.Reader
	isAfterCR bool
}

func (l *lineEndReader) Read(p []byte) (int, error) {
	n, err := l.from.Read(p)
	kept := p[:0]
	for rest := p[:n]; len(rest) > 0; {
		if l.isAfterCR {
			if rest = bytes.TrimLeft(rest, "\r"); len(rest) == 0 {
				break
			}
			rest = bytes.TrimPrefix(rest, []byte("\n"))
		}
		var text []byte
		text, rest, l.isAfterCR = bytes.Cut(rest, []byte("\r"))
		if kept = append(kept, text...); l.isAfterCR {
			kept = append(kept, '\n')
		}
	}
	return len(kept), err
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
