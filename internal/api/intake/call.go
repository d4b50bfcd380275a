package intake

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // Envoy's google_grpc client can compress its calls.
	"google.golang.org/grpc/status"
)

// Call is one unary call.
type Call struct {
	conn     *connection
	stream   stream
	deadline time.Time // the client's; zero if it has none
	prefix   [prefix]byte

	isShed       bool
	isRead       bool
	isOverMemory bool // The calls in flight held more than their memory when this one was read.
	held         int64
	large        int64 // bytes taken from the memory for large messages
}

var calls = sync.Pool{New: func() any { return new(Call) }}

// Begin returns nil if the call has not come through an Intake. Otherwise Read and Done must follow.
func Begin(ctx context.Context) *Call {
	conn := connectionOf(ctx)
	if conn == nil {
		return nil
	}
	c := calls.Get().(*Call)
	c.conn, c.stream = conn, grpc.ServerTransportStreamFromContext(ctx).(stream) // CheckGRPC has tried this.
	c.deadline, _ = ctx.Deadline()
	conn.intake.backlog.begin(ctx)
	return c
}

// Read returns the message, and the context in which to decide it. After ErrTooLarge and ErrNoRoom, the caller still
// waits for an answer.
func (c *Call) Read(ctx context.Context) (string, context.Context, error) {
	decideIn := ctx
	if grace := graceOf(ctx); grace != nil {
		defer grace.watchClient()()
		decideIn = grace.withClientCancel(ctx)
	}
	message, err := c.read(ctx)
	c.isRead = true
	c.conn.intake.deciding.Add(1)
	if errors.Is(err, ErrNoRoom) {
		c.conn.intake.cfg.OnShed(Memory)
	}
	if c.isOverMemory {
		decideIn = noWait{decideIn}
	}
	return message, decideIn, err
}

func (c *Call) read(ctx context.Context) (string, error) {
	bound := c.conn.intake.cfg.MaxBytes
	if all, exceedsShare := c.hold(callBytes); exceedsShare && all > bound+bound/16 {
		return "", ErrNoRoom // Only calls that withhold their messages get this far beyond the bound.
	}
	if headers, areLong := ctx.Value(headerBytesKey{}).(int); areLong {
		c.hold(headers)
	}
	if err := c.stream.ReadMessageHeader(c.prefix[:]); err != nil {
		return "", err
	}
	isCompressed, size := c.prefix[0] != 0, int(binary.BigEndian.Uint32(c.prefix[1:]))
	if size > MaxMessage {
		return "", ErrTooLarge
	}
	all, exceedsShare := c.hold(min(size, window))
	c.isOverMemory = exceedsShare && all > bound || all > bound+bound/8
	if size > window-prefix {
		room := size
		if isCompressed {
			room = MaxMessage
		}
		if err := c.acquireLarge(ctx, room); err != nil {
			return "", err
		}
	}
	message, err := c.readMessage(size)
	if err != nil || !isCompressed {
		return message, err
	}
	return c.decompress(ctx, message)
}

// hold counts more bytes for the call. It returns what all calls hold, and whether those of its connection exceed its
// share.
func (c *Call) hold(bytes int) (all int64, exceedsShare bool) {
	c.held += int64(bytes)
	return c.conn.intake.held.Add(int64(bytes)), c.conn.held.Add(int64(bytes)) > share
}

// acquireLarge reserves memory for a large message. It gives up while there is still time to answer.
func (c *Call) acquireLarge(ctx context.Context, bytes int) error {
	if c.isOverMemory {
		return ErrNoRoom
	}
	size, wait := int64(bytes), maxWait
	if !c.deadline.IsZero() {
		wait = min(wait, time.Until(c.deadline)*3/4)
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

// releaseLarge releases some of the bytes that acquireLarge has reserved.
func (c *Call) releaseLarge(bytes int64) {
	if bytes > 0 {
		c.conn.intake.large.Release(bytes)
		c.conn.large.Release(bytes)
		c.large -= bytes
	}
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

// decompress returns the message. Its size is known only afterwards, so a large one needs room for the largest.
func (c *Call) decompress(ctx context.Context, compressed string) (string, error) {
	compressor := encoding.GetCompressor(c.stream.RecvCompress())
	if compressor == nil {
		return "", status.Error(codes.Internal, "the message is compressed, but the call has no grpc-encoding")
	}
	if c.large == 0 {
		if message, err := expand(compressor, compressed, window); !errors.Is(err, ErrTooLarge) {
			c.hold(max(0, len(message)-len(compressed)))
			return message, err
		}
		if err := c.acquireLarge(ctx, MaxMessage); err != nil {
			return "", err
		}
	}
	message, err := expand(compressor, compressed, MaxMessage)
	c.releaseLarge(c.large - int64(len(message)))
	return message, err
}

// expand returns ErrTooLarge if the message has more than so many bytes.
func expand(compressor encoding.Compressor, compressed string, most int) (string, error) {
	var message []byte
	reader, err := compressor.Decompress(strings.NewReader(compressed))
	if err == nil {
		message, err = io.ReadAll(io.LimitReader(reader, int64(most)+1))
	}
	if closer, ok := reader.(io.Closer); ok {
		_ = closer.Close() // This only returns the reader to a pool.
	}
	switch {
	case err != nil:
		return "", status.Errorf(codes.Internal, "the message cannot be decompressed: %v", err)
	case len(message) > most:
		return "", ErrTooLarge
	default:
		return string(message), nil
	}
}

// Shed returns the error with which to end a call that has been read, or nil if it must be decided. MayEnd tells
// whether the call may report the end of a request.
func (c *Call) Shed(ctx context.Context, mayEnd func() bool) error {
	in := c.conn.intake
	if c.isShed = in.backlog.willMissDeadline(ctx) && in.cfg.ExpectsEnds() && !mayEnd(); c.isShed {
		return in.shed()
	}
	return nil
}

// IfUnheard starts undo on a goroutine of its own if the client cancels the call before it has read the answer.
func (c *Call) IfUnheard(undo func()) {
	// At the deadline gRPC has reset the stream itself, and a client that reads that first sends no reset.
	if c.isExpired(time.Now()) {
		go undo()
		return
	}
	c.conn.resets.pair(uint32(idOf(c.stream).Uint()), undo)
}

func (c *Call) isExpired(now time.Time) bool { return !c.deadline.IsZero() && !now.Before(c.deadline) }

// Done releases the memory of the call.
func (c *Call) Done() {
	now := time.Now()
	c.conn.intake.backlog.end(now, c.isShed, c.isExpired(now))
	if !c.isShed {
		c.conn.watched.offer(now, c.deadline, c.stream, &c.conn.intake.callTimeouts)
	}
	if c.isRead {
		c.conn.intake.deciding.Add(-1)
	}
	c.conn.intake.held.Add(-c.held)
	c.conn.held.Add(-c.held)
	c.releaseLarge(c.large)
	*c = Call{}
	calls.Put(c)
}

// noWait is the context of a call that has no time to wait for Redis.
type noWait struct{ context.Context }

// Deadline implements context.Context.
func (noWait) Deadline() (time.Time, bool) { return time.Now(), true }
