// Package textfile turns the bytes of a user's file into text. A byte order mark says whether they are UTF-8 or UTF-16,
// and is removed. Without one, they stay as they are, so the parser that gets them reports what is not UTF-8.
package textfile

import (
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader decodes a stream.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Decode is for content that has already been read.
func Decode(content []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content) // Invalid UTF-16 becomes U+FFFD.
	return text
}

// Read decodes a file or a pipe. It stops one byte after most, which is enough to tell that the file is too large.
func Read(name string, most int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(NewReader(f), most+1))
}
