package intake

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/honestlimit/ratelimit/internal/coalesce"
	"github.com/honestlimit/ratelimit/test/labtest"
)

func TestConnection_CallsOfOneWriteWakeAWorkerOnce(t *testing.T) {
	files, now := labtest.NewCertificates(t), time.Now()
	secure, err := credentials.NewServerTLSFromFile(files.ServerCertFile, files.ServerKeyFile)
	if err != nil {
		t.Fatal(err)
	}
	client := labtest.ClientConfig(t, files)
	client.NextProtos, client.Time = []string{"h2"}, func() time.Time { return now }

	t.Run("plain", func(t *testing.T) {
		expectWakeUps(t, 1, net.Dial, New(Config{}).ServerOptions(method, insecure.NewCredentials()))
	})
	t.Run("TLS", func(t *testing.T) {
		dialer := tls.Dialer{Config: client}
		expectWakeUps(t, 1, dialer.Dial, append(New(Config{}).ServerOptions(method, secure), grpc.ReadBufferSize(0)))
	})
}

func TestConnection_CallsDoNotWaitForEachOtherInAFlood(t *testing.T) {
	in := New(Config{})
	in.backlog.running.Store(maxGrouped)
	expectWakeUps(t, 7, net.Dial, in.ServerOptions(method, insecure.NewCredentials()))
}

// expectWakeUps sends eight calls in one write, of which seven are queued for a worker. The fake clock stands
// still while a goroutine reads a real socket, so no timer can wake that worker.
func expectWakeUps(t *testing.T, want int, dial func(_, _ string) (net.Conn, error), options []grpc.ServerOption) {
	const calls = 8
	realTimeout := time.After(time.Minute)
	synctest.Test(t, func(t *testing.T) {
		worker := make(chan struct{}, calls)
		var begun atomic.Int64
		var handling sync.WaitGroup
		handling.Add(calls)
		handle := func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			defer handling.Done()
			call := Begin(ctx)
			defer call.Done()
			_, decideIn, err := call.Read(ctx)
			if begun.Add(1) > 1 {
				coalesce.MemberOf(decideIn).Wake(worker)
			}
			return new(emptypb.Empty), err
		}
		server := grpc.NewServer(options...)
		server.RegisterService(&grpc.ServiceDesc{
			ServiceName: "test.Service", Methods: []grpc.MethodDesc{{MethodName: "Call", Handler: handle}},
		}, nil)
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()

		conn, err := dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Write(rawCalls(calls, true)); err != nil {
			t.Fatal(err)
		}
		select {
		case <-worker:
		case <-realTimeout:
			t.Fatal("the worker is not woken")
		}
		handling.Wait()
		if got := 1 + len(worker); got != want {
			t.Errorf("the worker is woken %d times, want %d", got, want)
		}
	})
}
