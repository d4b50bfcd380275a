package accesslog

import (
	"cmp"
	"container/heap"
	"io"
	"slices"
	"sort"
	"sync"
)

// bufferBytes bounds the requests that wait to be sorted.
const bufferBytes = 40 << 20

// Input is a log, plain or compressed with gzip. Its name appears in errors.
type Input struct {
	Name string
	io.Reader
}

// Config says what to read from each line.
type Config struct {
	// Attributes are named as in the plain form of a request descriptor, such as "header.x-tenant".
	Attributes []string
	// Optional are those of a response that a log has even if no line has a number there.
	Optional []string
	// TrustedHops is how many addresses at the right of X-Forwarded-For belong to proxies, like Envoy's
	// xff_num_trusted_hops. By default, the client is the address that the proxy has logged as such.
	TrustedHops *int
}

// Summary says what was read.
type Summary struct {
	// Skipped lines are no requests. TooLate requests began before one that had been returned, and were left out.
	Lines, Skipped, TooLate int64
	// Continued lines belong to the request of an earlier line, which counts once. PerhapsContinued ones look so, but
	// have no request ID of their own, and count as requests.
	Continued, PerhapsContinued int64
	// Outbound requests left a pod through its sidecar, and were left out.
	Outbound int64
	// AddressLists counts the requests without a client because their line has a list of addresses in its place.
	AddressLists int64
	// Forwarded counts the requests whose client has named another one in X-Forwarded-For.
	Forwarded int64
	Inputs    []InputSummary
}

// InputSummary says how an input was understood.
type InputSummary struct {
	Name    string
	Formats []string
	// ClientField names where the client address was found. It is empty if no line has one.
	ClientField string
	// WholeSeconds is true if no time has a fraction of a second.
	WholeSeconds bool
	// HasSeconds and HasMilliseconds tell in which units request_time was read.
	HasSeconds, HasMilliseconds bool
}

// Reader merges logs and sorts their requests. It parses on a goroutine of its own.
type Reader struct {
	batches chan []*Request
	batch   []*Request
	stop    chan struct{}
	once    sync.Once

	// The goroutine owns these until it closes batches.
	buffer  buffer
	summary Summary
	err     error
}

// NewReader starts to read. The caller must call Close.
func NewReader(inputs []Input, cfg Config) *Reader {
	return newReader(inputs, cfg, bufferBytes)
}

func newReader(inputs []Input, cfg Config, capacity int) *Reader {
	r := &Reader{batches: make(chan []*Request, 1), stop: make(chan struct{}), buffer: buffer{capacity: capacity}}
	go func() {
		defer close(r.batches)
		r.err = r.merge(inputs, newParser(cfg))
	}()
	return r
}

// Next returns the request that began next, which the caller may keep, or io.EOF after the last one.
// Requests of one input that began at the same time keep their order.
func (r *Reader) Next() (*Request, error) {
	for len(r.batch) == 0 {
		var open bool
		if r.batch, open = <-r.batches; !open {
			return nil, r.err
		}
	}
	next := r.batch[0]
	r.batch[0], r.batch = nil, r.batch[1:]
	return next, nil
}

// Close stops the reading. It does not wait for that, because a read from a pipe cannot be interrupted.
func (r *Reader) Close() {
	r.once.Do(func() { close(r.stop) })
}

// Summary may be called after Next has returned io.EOF.
func (r *Reader) Summary() Summary { return r.summary }

// merge always reads from the input that is furthest behind, so that the buffer only has to make up for the disorder
// within each input. It returns io.EOF if all went well.
func (r *Reader) merge(inputs []Input, p *parser) error {
	var all []*source
	for _, input := range inputs {
		s, err := openSource(input, p)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	pending := sourceHeap(slices.Clone(all))
	heap.Init(&pending)
	for len(pending) > 0 {
		s := pending[0]
		for _, e := range s.ahead {
			r.buffer.add(e)
		}
		if r.buffer.bytes > r.buffer.capacity {
			r.send(r.buffer.take(r.buffer.capacity / 16 * 15))
		}
		select {
		case <-r.stop:
			return io.ErrClosedPipe
		default:
		}
		if err := s.readAhead(); err != nil {
			return err
		}
		if len(s.ahead) == 0 {
			heap.Pop(&pending)
		} else {
			heap.Fix(&pending, 0)
		}
	}
	r.send(r.buffer.take(0))
	r.summary.TooLate = r.buffer.tooLate
	r.summary.Continued, r.summary.PerhapsContinued = r.buffer.continued, r.buffer.perhapsContinued
	for _, s := range all {
		r.summary.Lines += s.lines
		r.summary.Skipped += s.skipped
		r.summary.Outbound += s.outbound
		r.summary.AddressLists += s.addressLists
		r.summary.Forwarded += s.forwarded
		r.summary.Inputs = append(r.summary.Inputs, s.summary())
	}
	return io.EOF
}

func (r *Reader) send(batch []*Request) {
	select {
	case r.batches <- batch:
	case <-r.stop:
	}
}

// sourceHeap has the source with the earliest request first.
type sourceHeap []*source

func (h sourceHeap) Len() int           { return len(h) }
func (h sourceHeap) Less(i, j int) bool { return h[i].earliest < h[j].earliest }
func (h sourceHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *sourceHeap) Push(s any)        { *h = append(*h, s.(*source)) }
func (h *sourceHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// entry is a request that waits in the buffer. What its format lacks is decided when it leaves, from all lines so far.
type entry struct {
	start, sequence int64
	request         *Request
	layout          *layout
	bytes           int32
	// resultWithoutUpstream applies if the line has no upstream host although its format has that field.
	resultWithoutUpstream Result
	// hasFraction is about the time as it was logged, and hasUnknownUnit about the duration.
	hasFraction, hasUnknownUnit bool
	// unit is that of request_time.
	unit timeUnit
	progress
}

// buffer sorts requests within a bounded amount of memory.
type buffer struct {
	entries []entry
	// sorted is how many entries at the front are in order.
	sorted          int
	bytes, capacity int
	// released is the start of the last request that has left.
	released          int64
	sequence, tooLate int64
	// These are as in Summary.
	continued, perhapsContinued int64
}

func (b *buffer) add(e entry) {
	if e.start < b.released {
		b.tooLate++
		return
	}
	b.sequence++
	e.sequence = b.sequence
	b.entries = append(b.entries, e)
	b.bytes += int(e.bytes)
}

// take removes the earliest requests until at most keep bytes are left.
func (b *buffer) take(keep int) []*Request {
	if added := b.entries[b.sorted:]; len(added) > 0 {
		// Logs are almost in order, so most of the sorted entries precede all that were added.
		earliest := slices.MinFunc(added, compareEntries).start
		from := sort.Search(b.sorted, func(i int) bool { return b.entries[i].start > earliest })
		slices.SortFunc(b.entries[from:], compareEntries)
	}
	taken := 0
	for _, e := range b.entries {
		if mayContinue := taken > 0 && e.start == b.released && e.hasFraction; b.bytes <= keep && !mayContinue {
			break
		}
		b.bytes -= int(e.bytes)
		b.released = e.start
		taken++
	}
	var batch []*Request
	for _, e := range b.withoutEarlierLines(b.entries[:taken]) {
		batch = append(batch, e.layout.complete(e))
	}
	b.entries = slices.Delete(b.entries, 0, taken)
	b.sorted = len(b.entries)
	return batch
}

func compareEntries(a, b entry) int {
	if a.start != b.start {
		return cmp.Compare(a.start, b.start)
	}
	return cmp.Compare(a.sequence, b.sequence)
}
