package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	common "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rls "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"
)

const (
	// frameConnections keeps each connection below the 128 streams that earlier releases accept.
	frameConnections = 32
	// callsPerWrite is how many calls in a row use one connection, which saves system calls.
	callsPerWrite = 16
	initialWindow = 65535 // of HTTP/2, in bytes
	grpcPrefix    = 5     // bytes before a message: a flag and the length
)

// allowedAnswer is how the message of an allowed call begins: overall_code, which is field 1, is OK.
var allowedAnswer = []byte{1 << 3, byte(rls.RateLimitResponse_OK)}

// frameClient sends calls for oneLimit as HTTP/2 frames. The generator of package load needs about as much CPU for a
// call as the service does, so on one core it cannot overload a service that has another.
type frameClient struct {
	messages [][]byte // one for each key
	conns    []*frameConn
	readers  sync.WaitGroup

	mu       sync.Mutex  // guards what follows, and writing to conns
	calls    []frameCall // call n is stream 2n+1 of its connection
	began    time.Time   // of the current offer
	deadline time.Duration
	progress progress
	err      error // the first of any connection
}

type frameConn struct {
	net.Conn
	out     *bufio.Writer
	framer  *http2.Framer
	block   bytes.Buffer // what encoder writes to
	encoder *hpack.Encoder
	window  int // bytes that the service lets us send
}

type frameCall struct {
	due            time.Duration // since the offer began
	allowed, ended bool
}

// progress is the state of an offer.
type progress struct {
	elapsed             time.Duration
	sent, ended, inTime int           // a call that flow control does not permit ends without being sent
	lastLost            time.Duration // when the last call was due that was not allowed in time
}

// dialFrames connects to a service. The caller must close the client.
func dialFrames(ctx context.Context, addr string) (*frameClient, error) {
	c := &frameClient{}
	for key := range manyKeys {
		message, err := proto.Marshal(&rls.RateLimitRequest{Domain: "bench", Descriptors: []*common.RateLimitDescriptor{{
			Entries: []*common.RateLimitDescriptor_Entry{
				{Key: "endpoint_id", Value: oneLimit.endpoint}, {Key: "tenant", Value: fmt.Sprint("t", key)},
			},
		}}})
		if err != nil {
			return nil, err
		}
		c.messages = append(c.messages, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...))
	}
	for range frameConnections {
		socket, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			c.close()
			return nil, err
		}
		conn := &frameConn{Conn: socket, out: bufio.NewWriter(socket), window: initialWindow}
		conn.framer, conn.encoder = http2.NewFramer(conn.out, bufio.NewReader(socket)), hpack.NewEncoder(&conn.block)
		_, err = conn.out.WriteString(http2.ClientPreface)
		c.mu.Lock()
		c.note(errors.Join(err, conn.framer.WriteSettings(), conn.framer.WriteWindowUpdate(0, math.MaxInt32-initialWindow)))
		c.mu.Unlock()
		c.conns = append(c.conns, conn)
		c.readers.Go(func() { c.read(conn) })
	}
	return c, nil
}

func (c *frameClient) close() {
	for _, conn := range c.conns {
		_ = conn.Close() // Nothing that is still unsent matters.
	}
	c.readers.Wait()
}

func (c *frameClient) note(err error) { c.err = cmp.Or(c.err, err) }

func (c *frameClient) connOf(call int) *frameConn { return c.conns[call/callsPerWrite%len(c.conns)] }

// offer asks pace every millisecond how many calls are due so far, and whether more will follow. It returns when all
// have ended. A call counts as due from the previous time that pace was asked, so a slow generator flatters no service.
func (c *frameClient) offer(
	ctx context.Context, deadline time.Duration, pace func(progress) (due int, more bool),
) (progress, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.began, c.deadline, c.progress = time.Now(), deadline, progress{}
	first, oldest, more := len(c.calls), len(c.calls), true
	for c.err == nil && (more || oldest < len(c.calls)) {
		c.mu.Unlock()
		time.Sleep(time.Millisecond)
		c.mu.Lock()
		previous := c.progress.elapsed
		c.progress.elapsed = time.Since(c.began)
		for ; oldest < len(c.calls); oldest++ {
			if call := c.calls[oldest]; call.ended {
				continue
			} else if c.progress.elapsed < call.due+deadline {
				break
			}
			c.end(oldest)
			c.note(c.connOf(oldest).framer.WriteRSTStream(uint32(2*oldest+1), http2.ErrCodeCancel))
		}
		if more {
			var due int
			due, more = pace(c.progress)
			for len(c.calls) < first+due {
				c.send(previous)
			}
		}
		for _, conn := range c.conns {
			c.note(conn.out.Flush())
		}
		c.note(ctx.Err())
	}
	return c.progress, c.err
}

// send writes the next call.
func (c *frameClient) send(due time.Duration) {
	n := len(c.calls)
	c.calls = append(c.calls, frameCall{due: due})
	conn, message := c.connOf(n), c.messages[rand.IntN(len(c.messages))]
	if conn.window < len(message) {
		c.end(n)
		return
	}
	conn.window -= len(message)
	conn.block.Reset()
	for _, field := range []hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":path", Value: rls.RateLimitService_ShouldRateLimit_FullMethodName},
		{Name: ":authority", Value: "ratelimit"},
		{Name: "te", Value: "trailers"},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "grpc-timeout", Value: fmt.Sprint(c.deadline.Milliseconds(), "m")},
	} {
		c.note(conn.encoder.WriteField(field))
	}
	headers := http2.HeadersFrameParam{StreamID: uint32(2*n + 1), BlockFragment: conn.block.Bytes(), EndHeaders: true}
	c.note(conn.framer.WriteHeaders(headers))
	c.note(conn.framer.WriteData(headers.StreamID, true, message))
	c.progress.sent++
}

// end counts a call, unless it has ended before.
func (c *frameClient) end(n int) {
	call := &c.calls[n]
	if call.ended {
		return
	}
	call.ended = true
	c.progress.ended++
	if call.allowed && time.Since(c.began) <= call.due+c.deadline {
		c.progress.inTime++
	} else {
		c.progress.lastLost = max(c.progress.lastLost, call.due)
	}
}

// read handles the frames of a connection until it is closed.
func (c *frameClient) read(conn *frameConn) {
	for {
		frame, err := conn.framer.ReadFrame()
		c.mu.Lock()
		if err != nil {
			c.note(fmt.Errorf("read from the service: %w", err))
			c.mu.Unlock()
			return
		}
		c.handle(conn, frame)
		c.mu.Unlock()
	}
}

// handle does not decode headers: the policy fails closed, so only a decided call gets a message that allows it.
func (c *frameClient) handle(conn *frameConn, frame http2.Frame) {
	n := int(frame.Header().StreamID / 2)
	switch f := frame.(type) {
	case *http2.DataFrame:
		if len(f.Data()) > grpcPrefix && bytes.HasPrefix(f.Data()[grpcPrefix:], allowedAnswer) {
			c.calls[n].allowed = true
		}
	case *http2.HeadersFrame:
		if f.StreamEnded() {
			c.end(n)
		}
	case *http2.RSTStreamFrame:
		c.end(n)
	case *http2.WindowUpdateFrame:
		if f.StreamID == 0 {
			conn.window += int(f.Increment)
		}
	case *http2.SettingsFrame:
		if !f.IsAck() {
			c.note(conn.framer.WriteSettingsAck())
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			c.note(conn.framer.WritePing(true, f.Data))
		}
	}
}
