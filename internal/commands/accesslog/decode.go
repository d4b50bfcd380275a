package accesslog

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
)

// decode returns the text of a log, which can be compressed with gzip.
func decode(r io.Reader) (*bufio.Reader, error) {
	raw := bufio.NewReaderSize(r, readBytes)
	magic, err := raw.Peek(2)
	r = raw
	if string(magic) == "\x1f\x8b" {
		r, err = gzip.NewReader(raw)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return bufio.NewReaderSize(textfile.NewReader(r), readBytes), nil
}
