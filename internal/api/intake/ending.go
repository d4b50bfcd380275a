package intake

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

// Ending tells when a connection has ended, and which side wanted that. Envoy answers GOAWAY by closing the connection,
// so the close alone looks like that of a killed proxy. It is safe for concurrent use.
type Ending struct {
	closedAt    atomic.Pointer[time.Time]
	isByService atomic.Bool
}

// EndingOf returns that of a call's connection, and nil if the call has not come through an Intake.
func EndingOf(ctx context.Context) *Ending {
	if conn := connectionOf(ctx); conn != nil {
		return &conn.ending
	}
	return nil
}

// ClosedAt is zero while the connection is open.
func (e *Ending) ClosedAt() time.Time {
	if at := e.closedAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// IsEndedByService tells whether the service has sent GOAWAY or called EndByService while the connection was open.
func (e *Ending) IsEndedByService() bool { return e.isByService.Load() }

// EndByService records that the service is about to end the connection.
func (e *Ending) EndByService() {
	if e.closedAt.Load() == nil {
		e.isByService.Store(true)
	}
}

func (e *Ending) noteClose() { e.closedAt.CompareAndSwap(nil, new(time.Now())) }

// frames follows the HTTP/2 frames in one direction of a connection.
type frames struct {
	header []byte // of the next frame, as far as it has passed
	skip   int    // bytes before that
}

// scan calls found for each frame whose header ends in b.
func (f *frames) scan(b []byte, found func(kind http2.FrameType, stream uint32)) {
	for len(b) > f.skip {
		b, f.skip = b[f.skip:], 0
		n := min(frameHeader-len(f.header), len(b))
		f.header, b = append(f.header, b[:n]...), b[n:]
		if len(f.header) < frameHeader {
			return
		}
		found(http2.FrameType(f.header[3]), binary.BigEndian.Uint32(f.header[5:])&(1<<31-1))
		f.header, f.skip = f.header[:0], int(binary.BigEndian.Uint32(f.header)>>8)
	}
	f.skip -= len(b)
}

// Write implements net.Conn. Only one goroutine of gRPC writes at a time.
func (c *scanningConn) Write(b []byte) (int, error) {
	c.scanSent(b)
	return c.Conn.Write(b)
}

// scanSent looks for GOAWAY, which gRPC reports in no other way.
func (c *scanningConn) scanSent(b []byte) {
	c.sent.scan(b, func(kind http2.FrameType, _ uint32) {
		if kind == http2.FrameGoAway {
			c.of.ending.EndByService()
		}
	})
}
