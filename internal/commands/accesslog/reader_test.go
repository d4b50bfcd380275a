package accesslog

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"unicode/utf16"
)

func inputsOf(logs ...string) []Input {
	var inputs []Input
	for i, log := range logs {
		inputs = append(inputs, Input{Name: fmt.Sprint("log", i), Reader: strings.NewReader(log)})
	}
	return inputs
}

func readAll(t *testing.T, cfg Config, logs ...string) ([]*Request, Summary) {
	t.Helper()
	return drain(t, NewReader(inputsOf(logs...), cfg))
}

func drain(t *testing.T, r *Reader) ([]*Request, Summary) {
	t.Helper()
	defer r.Close()
	var requests []*Request
	for {
		request, err := r.Next()
		if errors.Is(err, io.EOF) {
			return requests, r.Summary()
		}
		if err != nil {
			t.Fatal(err)
		}
		requests = append(requests, request)
	}
}

// logOf has n requests. Their paths count up, and second gives their times.
func logOf(n int, second func(i int) int) string {
	var log strings.Builder
	for i := range n {
		fmt.Fprintf(&log, `{"time":%d,"method":"GET","path":"/%06d"}`+"\n", 1772359200+second(i), i)
	}
	return log.String()
}

func zipped(text string) string {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return out.String()
}

func byStart(a, b *Request) int { return cmp.Compare(a.Start, b.Start) }

func TestReader_SortsASmallLogStably(t *testing.T) {
	got, _ := readAll(t, Config{}, logOf(1000, func(i int) int { return -i % 7 }))
	order := func(a, b *Request) int { return cmp.Or(byStart(a, b), cmp.Compare(a.Path, b.Path)) }
	if len(got) != 1000 || !slices.IsSortedFunc(got, order) {
		t.Errorf("got %d requests, want 1000 by time and then by line", len(got))
	}
}

func TestReader_MergesRotatedFilesOfTwoProxiesInASmallBuffer(t *testing.T) {
	var logs []string
	for file := range 300 {
		logs = append(logs, logOf(50, func(i int) int { return -file/2*50 + i - i%5*2 }))
	}
	got, summary := drain(t, newReader(inputsOf(logs...), Config{}, 100*requestBytes))
	if len(got) != 300*50 || !slices.IsSortedFunc(got, byStart) {
		t.Errorf("got %d requests and %d too late, want all in order", len(got), summary.TooLate)
	}
}

func TestReader_LeavesOutOnlyWhatComesTooLate(t *testing.T) {
	outliers := map[int]int{0: 1e6, 900: 1}
	odd := logOf(1000, func(i int) int { return cmp.Or(outliers[i], i) })
	even := logOf(1000, func(i int) int { return i })
	got, summary := drain(t, newReader(inputsOf(odd, even), Config{}, 100*requestBytes))
	if len(got) != 1999 || summary.TooLate != 1 || !slices.IsSortedFunc(got, byStart) {
		t.Errorf("got %d requests and %d too late, want 1999 in order and 1", len(got), summary.TooLate)
	}
}

func TestReader_DecodesFiles(t *testing.T) {
	agent := strings.Repeat("é😀x", 5000)
	line := strings.Replace(combinedLine, "curl/8", agent, 1)
	text := "\ufeff" + line + "\r\n" + line
	wide := func(order binary.ByteOrder) string {
		b, _ := binary.Append(nil, order, utf16.Encode([]rune(text)))
		return string(b)
	}
	for name, log := range map[string]string{
		"plain": text, "gzip members": zipped(text[:99]) + zipped(text[99:]),
		"UTF-16LE": wide(binary.LittleEndian), "UTF-16BE in gzip": zipped(wide(binary.BigEndian)),
		"overlong": line + "\n" + line + strings.Repeat(" ", 4*maxLineBytes) + "\n" + line,
	} {
		got, _ := readAll(t, Config{Attributes: []string{"header.user-agent"}}, log)
		if len(got) != 2 || got[0].Client == "" || got[0].Values[0] != agent || got[1].Values[0] != agent {
			t.Errorf("%s: got %d requests, want 2 with their addresses and user agents", name, len(got))
		}
	}
}

func TestReader_TakesTheLineEndsOfUnixAndWindows(t *testing.T) {
	for _, end := range []string{"\n", "\r\n", "\r\r\n"} {
		log := strings.Repeat(envoyLine+end, 3)
		inputs := append(inputsOf(log), Input{Reader: iotest.OneByteReader(strings.NewReader(log))})
		if got, summary := drain(t, NewReader(inputs, Config{})); len(got) != 6 || summary.Lines != 6 {
			t.Errorf("%q: got %d requests in %d lines, want 6", end, len(got), summary.Lines)
		}
	}
}

func TestReader_NamesABadInput(t *testing.T) {
	whole := zipped(logOf(1000, func(i int) int { return i }))
	for want, bad := range map[string]io.Reader{
		`bad has no requests: it is empty`:                        strings.NewReader(""),
		`bad has no requests: its first line is "\x1b[2Jhello". `: strings.NewReader("\n\x1b[2Jhello\nworld\n"),
		`bad has lines that end in CR alone`:                      strings.NewReader(strings.Repeat(envoyLine+"\r", 3)),
		`bad has only outbound`:                                   strings.NewReader(jsonLine(`"upstream_cluster":"PassthroughCluster"`)),
		`xxx...". Use`:                                            strings.NewReader(strings.Repeat("x", 1<<20)),
		`bad is truncated after 0 lines`:                          strings.NewReader(whole[:5]),
		`bad is truncated after`:                                  strings.NewReader(whole[:len(whole)/2]),
		`read bad after 0 lines: broken`:                          iotest.ErrReader(errors.New("broken")),
	} {
		r := NewReader(append(inputsOf(envoyLine), Input{Name: "bad", Reader: bad}), Config{})
		if _, err := r.Next(); err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 500 {
			t.Errorf("got %v, want %s", err, want)
		}
		r.Close()
	}
}

// endless repeats a line.
type endless struct{ line, rest string }

func (e *endless) Read(p []byte) (int, error) {
	e.rest = cmp.Or(e.rest, e.line)
	n := copy(p, e.rest)
	e.rest = e.rest[n:]
	return n, nil
}

func TestReader_CloseEndsTheGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReader([]Input{{Reader: &endless{line: envoyLine + "\n"}}}, Config{}, 100*requestBytes)
		if _, err := r.Next(); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		r.Close()
	})
}

func BenchmarkReader(b *testing.B) {
	for name, line := range map[string]string{"JSON": istioJSON, "Istio": envoyLine + istioEnd, "combined": combinedLine} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(line) + 1))
			b.ReportAllocs()
			log := io.LimitReader(&endless{line: strings.Repeat(line+"\n", 1000)}, int64(b.N*(len(line)+1)))
			r := NewReader([]Input{{Reader: log}}, Config{Attributes: []string{"header.user-agent"}})
			defer r.Close()
			for range b.N {
				if _, err := r.Next(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
