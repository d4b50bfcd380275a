package server

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/honestlimit/ratelimit/internal/api/intake"
)

// bufferWatch notes the largest buffers with which its only connection is read and written.
type bufferWatch struct {
	net.Listener
	read, written atomic.Int64
}

func (w *bufferWatch) Accept() (net.Conn, error) {
	conn, err := w.Listener.Accept()
	return watchedConn{conn, w}, err
}

type watchedConn struct {
	net.Conn
	watch *bufferWatch
}

func (c watchedConn) Read(b []byte) (int, error) {
	c.watch.read.Store(max(c.watch.read.Load(), int64(cap(b))))
	return c.Conn.Read(b)
}

func (c watchedConn) Write(b []byte) (int, error) {
	c.watch.written.Store(max(c.watch.written.Load(), int64(cap(b))))
	return c.Conn.Write(b)
}

// When a mesh connects, thousands of connections hold their buffers at the same time.
func TestGRPC_AConnectionHasSmallBuffers(t *testing.T) {
	t.Parallel()
	server := grpc.NewServer(GRPCOptions(intake.New(intake.Config{}), nil)...)
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	listener := bufconn.Listen(1 << 16)
	watch := &bufferWatch{Listener: listener}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(watch) }) // The call reports what fails.
	defer serving.Wait()
	defer server.Stop()
	conn, err := grpc.NewClient("passthrough:///buffer", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return listener.Dial() }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	if read, written := watch.read.Load(), watch.written.Load(); max(read, written) > 4<<10 {
		t.Errorf("the buffers have %d bytes for reading and %d for writing, want at most 4 KiB", read, written)
	}
}
