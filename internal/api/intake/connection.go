package intake

import (
	"context"
	"net"
	"slices"
	"sync/atomic"

	"golang.org/x/net/http2"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

const (
	// window is the flow control window of a stream: the bytes that a client may send before the service reads them. gRPC
	// assumes HTTP/2's default of 64 KiB, and sends a window update only after a quarter of that has been read, so the
	// window cannot be smaller.
	window        = 16 << 10
	defaultWindow = 64<<10 - 1
	// connWindow is the flow control window of a connection, which all of its calls share.
	connWindow = 1 << 20
	// maxOtherCalls bounds the calls of other methods on one connection: health checks, reflection and RLQS. A sidecar in
	// front of the service puts up to that many on one connection.
	maxOtherCalls = 1024
)

// ServerOptions returns the options of a gRPC server whose method, such as /package.Service/Method, reads its calls
// with Call. They take the place of grpc.Creds.
func (in *Intake) ServerOptions(method string, security credentials.TransportCredentials) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(handshake{security, in}),
		// With fixed flow control windows, gRPC sends no pings to estimate the bandwidth.
		grpc.StaticStreamWindowSize(defaultWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
			if info.FullMethodName == method {
				return in.admit(ctx, info.Header)
			}
			return ctx, connectionOf(ctx).admitOther(ctx)
		}),
	}
}

// connection counts the memory that the calls of one connection hold. gRPC passes it to them as the AuthInfo of their
// peer.
type connection struct {
	credentials.AuthInfo
	intake *Intake
	held   atomic.Int64
	large  *semaphore.Weighted
	resets resets
	ending Ending
	// others has the Done channels of the calls of other methods. Only the goroutine that reads the connection uses it.
	others []<-chan struct{}

	watched watchedCall
	checks  atomic.Int64 // calls of WatchCheck
}

// connectionOf returns nil if the call has not come through an Intake.
func connectionOf(ctx context.Context) *connection {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	conn, _ := p.AuthInfo.(*connection)
	return conn
}

// admitOther counts a call of another method until it ends. It looks for calls that have ended, because
// context.AfterFunc would start a goroutine for each health check.
func (c *connection) admitOther(ctx context.Context) error {
	c.others = slices.DeleteFunc(c.others, isClosed)
	if len(c.others) >= maxOtherCalls {
		return status.Errorf(codes.ResourceExhausted, "a connection can have %d such calls", maxOtherCalls)
	}
	c.others = append(c.others, ctx.Done())
	return nil
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// handshake wraps transport credentials, to set up each new connection after their handshake.
type handshake struct {
	credentials.TransportCredentials
	intake *Intake
}

// ServerHandshake announces the window, which gRPC has no option to lower. Its own SETTINGS frame follows, and leaves
// the window out because that is the default.
func (h handshake) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := h.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		h.intake.cfg.OnFailedHandshake(raw.RemoteAddr(), err)
		return nil, nil, err
	}
	err = http2.NewFramer(conn, nil).WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
	if err != nil {
		return nil, nil, err
	}
	c := &connection{AuthInfo: info, intake: h.intake, large: semaphore.NewWeighted(MaxMessage)}
	return scanning(conn, c), c, nil
}
