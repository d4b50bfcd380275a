package world

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// This file has the little of Redis' protocol, version 2, that the simulated servers need.

// encoded is a reply as it is sent.
type encoded string

const replyOK encoded = "+OK\r\n"

func errorReply(format string, args ...any) encoded {
	return encoded("-" + fmt.Sprintf(format, args...) + "\r\n")
}

// appendValue appends a string, an int, a list of those, or what is encoded already.
func appendValue(b []byte, value any) []byte {
	switch v := value.(type) {
	case encoded:
		return append(b, v...)
	case int:
		return appendHeader(b, ':', v)
	case string:
		return appendString(b, v)
	case []string:
		b = appendHeader(b, '*', len(v))
		for _, element := range v {
			b = appendString(b, element)
		}
		return b
	case []any:
		b = appendHeader(b, '*', len(v))
		for _, element := range v {
			b = appendValue(b, element)
		}
		return b
	default:
		panic(fmt.Sprintf("a reply cannot have a %T", value))
	}
}

func appendHeader(b []byte, kind byte, n int) []byte {
	return append(strconv.AppendInt(append(b, kind), int64(n), 10), "\r\n"...)
}

func appendString(b []byte, s string) []byte {
	return append(append(appendHeader(b, '$', len(s)), s...), "\r\n"...)
}

// readStrings reads an array of strings, such as a command.
func readStrings(in *bufio.Reader) ([]string, error) {
	count, err := readHeader(in, '*')
	if err != nil {
		return nil, err
	}
	all := make([]string, count)
	for i := range all {
		if all[i], err = readString(in); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func readString(in *bufio.Reader) (string, error) {
	size, err := readHeader(in, '$')
	if err != nil {
		return "", err
	}
	text := make([]byte, size+len("\r\n"))
	_, err = io.ReadFull(in, text)
	return string(text[:size]), err
}

// readHeader returns any other line than the expected one as an error.
func readHeader(in *bufio.Reader, kind byte) (int, error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	if line = bytes.TrimSuffix(line, []byte("\r\n")); len(line) == 0 || line[0] != kind {
		return 0, errors.New(string(line))
	}
	return strconv.Atoi(string(line[1:]))
}
