package intake

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"
)

func TestEnding_TellsTheMaximumAgeFromAClientThatLeaves(t *testing.T) {
	const maxAge = 5 * time.Minute
	for _, age := range []time.Duration{maxAge / 2, 2 * maxAge} {
		synctest.Test(t, func(t *testing.T) {
			endings, listener := make(chan *Ending, 1), bufconn.Listen(1<<16)
			note := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				endings <- EndingOf(ctx)
				return next(ctx, in)
			}
			server := grpc.NewServer(grpc.Creds(handshake{insecure.NewCredentials(), New(Config{})}),
				grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: maxAge}), grpc.UnaryInterceptor(note))
			grpc_health_v1.RegisterHealthServer(server, health.NewServer())
			go func() { _ = server.Serve(listener) }()
			defer server.Stop()
			client, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return listener.Dial() }))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := grpc_health_v1.NewHealthClient(client).Check(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			ending := <-endings
			if !ending.ClosedAt().IsZero() {
				t.Error("an open connection is said to be closed")
			}
			time.Sleep(age)
			client.Close()
			time.Sleep(time.Minute)
			if ending.ClosedAt().IsZero() || ending.IsEndedByService() != (age > maxAge) {
				t.Errorf("after %v: closed at %v, by the service: %t", age, ending.ClosedAt(), ending.IsEndedByService())
			}
		})
	}
}
