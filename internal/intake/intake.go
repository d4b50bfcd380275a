// Package intake admits and reads RLS calls within the memory and the CPU that the service has.
//
// gRPC's own bounds, on streams and on the size of a message, end a call with an error, and Envoy by default lets a
// request pass after an error. So the service sets none that Envoy can reach, and counts bytes:
//
//   - A client may send only one flow control window before the service reads. An ordinary call fits in it.
//   - A larger message is read when there is room for it. Until then its rest stays in the client, and ordinary calls
//     on the same connection overtake it.
//   - While the calls in flight hold more than the bound, new ones follow their fail mode and do not wait for Redis.
//   - A call that cannot be read is denied, because its policies and their fail modes are unknown.
//
// A call gets an error only if it would miss its deadline anyway, because Envoy treats a timeout like an error. See
// backlog.go.
package intake

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
)

const (
	// MaxMessage is the size of the largest message. It is gRPC's default, which envoyproxy/ratelimit also uses.
	MaxMessage = 4 << 20
	// prefix is the size of what gRPC puts before a message: a flag for compression, and the length.
	prefix = 5
	// callBytes is the memory of a call that waits, without its headers and message: a goroutine, a stream and a plan.
	callBytes = 12 << 10
	// largeBytes is the memory for messages that exceed the window. One connection can use at most MaxMessage of it.
	largeBytes = 4 * MaxMessage
	// share is the memory that each connection may still use while the total is up to an eighth above MaxBytes. So a
	// flood from one Envoy does not fail the calls of the others.
	share = 256 << 10
	// maxWait is the longest that a large message waits for memory, even if its call has no deadline.
	maxWait = 10 * time.Second
)

var (
	// ErrTooLarge says that a message exceeds MaxMessage.
	ErrTooLarge = fmt.Errorf("the message has more than %d MiB: send fewer or shorter descriptors", MaxMessage>>20)
	// ErrNoRoom says that a message was not read, because other calls hold the memory.
	ErrNoRoom = errors.New("the calls in flight have used up their memory: add replicas, or raise the memory limit")

	// RESOURCE_EXHAUSTED does not make Envoy eject the host.
	errShed = status.Error(codes.ResourceExhausted, "the service is overloaded")
)

// Resource is what the service lacks when it sheds a call.
type Resource string

// The resources, as a label of metrics.
const (
	CPU    Resource = "cpu"
	Memory Resource = "memory"
)

// Config has the settings of an Intake. Its functions must not block.
type Config struct {
	// MaxBytes is the approximate limit on the memory of the calls in flight. Default 512 MiB.
	MaxBytes int64
	// ExpectsEnds tells whether some calls report the end of a request. Shedding such a call would leave a slot taken or
	// usage uncharged, so every call is then read before it is shed, which costs twice as much. Default: none does.
	ExpectsEnds func() bool
	// OnShed is called for each call that ends without being matched to its policies. Default: nothing.
	OnShed func(lacking Resource)
}

// Intake admits the calls of one gRPC server. It is safe for concurrent use.
type Intake struct {
	cfg     Config
	held    atomic.Int64
	large   *semaphore.Weighted
	backlog backlog
}

// New returns an Intake. It takes effect through ServerOptions.
func New(cfg Config) *Intake {
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, 512<<20)
	if cfg.ExpectsEnds == nil {
		cfg.ExpectsEnds = func() bool { return false }
	}
	if cfg.OnShed == nil {
		cfg.OnShed = func(Resource) {}
	}
	in := &Intake{cfg: cfg, large: semaphore.NewWeighted(largeBytes)}
	in.backlog.began.Store(new(time.Now()))
	return in
}

// admit is called when the headers of a call arrive. It returns an error if the call is shed.
func (in *Intake) admit(ctx context.Context) error {
	if in.backlog.isHopeless(ctx) && !in.cfg.ExpectsEnds() {
		in.backlog.tick(time.Now())
		return in.shed()
	}
	in.backlog.arrived.Add(1)
	return nil
}

// pace is called before each read from a socket. gRPC would read ahead of the handlers without a bound, so this lets
// them run first if the calls that have arrived may exceed the memory.
func (in *Intake) pace() {
	if in.held.Load()+in.backlog.arrived.Load()*(callBytes+window) > in.cfg.MaxBytes {
		runtime.Gosched()
	}
}

func (in *Intake) shed() error {
	in.backlog.shed.Add(1)
	in.cfg.OnShed(CPU)
	return errShed
}

// stream is the part of gRPC's transport stream that reads a message in two steps. The public interface reads it in
// one, and reports an error to the client before the handler can answer.
type stream interface {
	HeaderWireLength() int
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// Call is one unary call.
type Call struct {
	conn   *connection
	stream stream
	prefix [prefix]byte
	isShed bool
	held   int64
	large  int64 // bytes taken from the memory for large messages
}

var calls = sync.Pool{New: func() any { return new(Call) }}

// Begin returns nil if the call has not come through an Intake. Otherwise Read and Done must follow.
func Begin(ctx context.Context) *Call {
	conn := connectionOf(ctx)
	s, ok := grpc.ServerTransportStreamFromContext(ctx).(stream)
	if conn == nil || !ok {
		return nil
	}
	c := calls.Get().(*Call)
	c.conn, c.stream = conn, s
	conn.intake.backlog.begin()
	return c
}

// Read returns the message, and the context in which to decide it. After ErrTooLarge and ErrNoRoom, the caller still
// waits for an answer.
func (c *Call) Read(ctx context.Context) (string, context.Context, error) {
	message, ctx, err := c.read(ctx)
	if errors.Is(err, ErrNoRoom) {
		c.conn.intake.cfg.OnShed(Memory)
	}
	return message, ctx, err
}

func (c *Call) read(ctx context.Context) (string, context.Context, error) {
	bound := c.conn.intake.cfg.MaxBytes
	if all, exceedsShare := c.hold(callBytes + c.stream.HeaderWireLength()); exceedsShare && all > bound+bound/16 {
		return "", ctx, ErrNoRoom // Only calls that withhold their messages get this far beyond the bound.
	}
	if err := c.stream.ReadMessageHeader(c.prefix[:]); err != nil {
		return "", ctx, err
	}
	if c.prefix[0] != 0 {
		return "", ctx, status.Error(codes.Unimplemented, "the message is compressed")
	}
	size := int(binary.BigEndian.Uint32(c.prefix[1:]))
	if size > MaxMessage {
		return "", ctx, ErrTooLarge
	}
	all, exceedsShare := c.hold(min(size, window))
	isOverBound := exceedsShare && all > bound || all > bound+bound/8
	if size > window-prefix {
		if isOverBound {
			return "", ctx, ErrNoRoom
		}
		if err := c.awaitRoom(ctx, int64(size)); err != nil {
			return "", ctx, err
		}
	}
	message, err := c.readMessage(size)
	if isOverBound {
		return message, noWait{ctx}, err
	}
	return message, ctx, err
}

// hold counts more bytes for the call. It returns what all calls hold, and whether those of its connection exceed its
// share.
func (c *Call) hold(bytes int) (all int64, exceedsShare bool) {
	c.held += int64(bytes)
	return c.conn.intake.held.Add(int64(bytes)), c.conn.held.Add(int64(bytes)) > share
}

// awaitRoom reserves memory for a large message. It gives up while there is still time to answer.
func (c *Call) awaitRoom(ctx context.Context, size int64) error {
	wait := maxWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if c.conn.large.Acquire(ctx, size) != nil {
		return ErrNoRoom
	}
	if c.conn.intake.large.Acquire(ctx, size) != nil {
		c.conn.large.Release(size)
		return ErrNoRoom
	}
	c.large = size
	return nil
}

func (c *Call) readMessage(size int) (string, error) {
	parts, err := c.stream.Read(size)
	if err != nil {
		return "", err
	}
	defer parts.Free()
	// A client that is answered before it has ended its request resets the stream, although it has got the answer.
	if err := c.stream.ReadMessageHeader(c.prefix[:]); !errors.Is(err, io.EOF) {
		return "", cmp.Or(err, status.Error(codes.Internal, "the call has more than one message"))
	}
	var message strings.Builder
	message.Grow(size)
	for _, part := range parts {
		message.Write(part.ReadOnlyData())
	}
	return message.String(), nil
}

// Shed returns the error with which to end a call that has been read, or nil if it must be decided. MayEnd tells
// whether the call may report the end of a request.
func (c *Call) Shed(ctx context.Context, mayEnd func() bool) error {
	in := c.conn.intake
	if c.isShed = in.backlog.isHopeless(ctx) && in.cfg.ExpectsEnds() && !mayEnd(); c.isShed {
		return in.shed()
	}
	return nil
}

// IfUnheard starts undo on a goroutine of its own if the client cancels the call before it has read the answer.
func (c *Call) IfUnheard(ctx context.Context, undo func()) {
	// At the deadline gRPC has reset the stream itself, and a client that reads that first sends no reset.
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		go undo()
		return
	}
	stream := reflect.ValueOf(c.stream).Elem().FieldByName("id") // gRPC has no method for it.
	c.conn.resets.pair(uint32(stream.Uint()), undo)
}

// Done releases the memory of the call.
func (c *Call) Done(ctx context.Context) {
	c.conn.intake.backlog.end(ctx, c.isShed)
	c.conn.intake.held.Add(-c.held)
	c.conn.held.Add(-c.held)
	if c.large > 0 {
		c.conn.intake.large.Release(c.large)
		c.conn.large.Release(c.large)
	}
	*c = Call{}
	calls.Put(c)
}

// noWait is the context of a call that has no time to wait for Redis.
type noWait struct{ context.Context }

// Deadline implements context.Context.
func (noWait) Deadline() (time.Time, bool) { return time.Now(), true }
