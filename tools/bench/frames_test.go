//go:build wide

package main

import (
	"context"
	"net"
	"testing"
	"time"

	rls "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
)

type answerFunc func(context.Context) (*rls.RateLimitResponse, error)

func (f answerFunc) ShouldRateLimit(ctx context.Context, _ *rls.RateLimitRequest) (*rls.RateLimitResponse, error) {
	return f(ctx)
}

func TestFrameClient_CountsOnlyCallsThatAreAllowedInTime(t *testing.T) {
	const calls = 1000
	answer := func(code rls.RateLimitResponse_Code, err error) answerFunc {
		return func(context.Context) (*rls.RateLimitResponse, error) {
			return &rls.RateLimitResponse{OverallCode: code}, err
		}
	}
	slow := func(ctx context.Context) (*rls.RateLimitResponse, error) {
		<-ctx.Done()
		return &rls.RateLimitResponse{OverallCode: rls.RateLimitResponse_OK}, nil
	}
	for name, tc := range map[string]struct {
		answer   answerFunc
		deadline time.Duration
		inTime   int
	}{
		"allowed": {answer(rls.RateLimitResponse_OK, nil), time.Minute, calls},
		"denied":  {answer(rls.RateLimitResponse_OVER_LIMIT, nil), time.Minute, 0},
		"failed":  {answer(rls.RateLimitResponse_OK, net.ErrClosed), time.Minute, 0},
		"slow":    {slow, 10 * time.Millisecond, 0},
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			srv := grpc.NewServer()
			rls.RegisterRateLimitServiceServer(srv, tc.answer)
			go func() { _ = srv.Serve(listener) }()
			defer srv.Stop()
			c, err := dialFrames(t.Context(), listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.close()
			got, err := c.offer(t.Context(), tc.deadline, func(progress) (int, bool) { return calls, false })
			if err != nil || got.sent != calls || got.ended != calls || got.inTime != tc.inTime {
				t.Errorf("offer = %+v, %v; want %d calls, and %d in time", got, err, calls, tc.inTime)
			}
		})
	}
}
