package intake

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// slowConn delivers each byte a fixed time after it has arrived, however the bytes are split into reads.
type slowConn struct {
	net.Conn
	delayed io.Reader
}

func (c slowConn) Read(b []byte) (int, error) { return c.delayed.Read(b) }

func slow(conn net.Conn, delay time.Duration) net.Conn {
	type piece struct {
		data []byte
		due  time.Time
	}
	pieces := make(chan piece, 100)
	go func() {
		defer close(pieces)
		for {
			b := make([]byte, 1024)
			n, err := conn.Read(b)
			if err != nil {
				return
			}
			pieces <- piece{b[:n], time.Now().Add(delay)}
		}
	}()
	delayed, w := io.Pipe()
	go func() {
		defer w.Close()
		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = w.Write(p.data) // gRPC reads until the end.
		}
	}()
	return slowConn{conn, delayed}
}

func TestIntake_TellsATimeoutFromAHangUp(t *testing.T) {
	const timeout, ms = 250 * time.Millisecond, time.Millisecond
	for name, c := range map[string]struct {
		work, delay, hangsUp time.Duration
		wantTimedOut         int
	}{
		"in time":            {delay: 200 * ms, hangsUp: time.Second},
		"a slow network":     {delay: 300 * ms, hangsUp: time.Second, wantTimedOut: 5},
		"a slow handler":     {work: 300 * ms, hangsUp: time.Second, wantTimedOut: 5},
		"a hang-up":          {delay: 200 * ms, hangsUp: 190 * ms},
		"a hang-up mid-call": {work: 200 * ms, hangsUp: 100 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := start(t, Config{}, sleep(c.work))
				conn, err := grpc.NewClient("passthrough:///buffer", grpc.WithTransportCredentials(insecure.NewCredentials()),
					grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
						conn, err := r.listener.Dial()
						if err != nil {
							return nil, err
						}
						return slow(conn, c.delay), nil
					}))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				conn.Connect()
				for range 5 {
					time.Sleep(2 * time.Second)
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					time.AfterFunc(c.hangsUp, cancel)
					_ = conn.Invoke(ctx, method, wrapperspb.String("x"), &wrapperspb.StringValue{}) // The service must know without that.
				}
				time.Sleep(time.Second)
				if got, want := r.CallTimeouts(), (Timeouts{Watched: 5, TimedOut: c.wantTimedOut}); got != want {
					t.Errorf("got %+v, want %+v", got, want)
				}
				if r.ended(); r.CallTimeouts() != (Timeouts{}) {
					t.Errorf("a minute later, it still has %+v", r.CallTimeouts())
				}
			})
		})
	}
}
