package accesslog

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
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
	if string(magic) == "\xff\xfe" || string(magic) == "\xfe\xff" { // Windows PowerShell redirects output as UTF-16.
		r = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Reader(text)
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
