package intake

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const method = "/test.Service/Call"

// rig is a gRPC server whose handler answers with what became of the call. A call that may wait for Redis does so until
// work returns.
type rig struct {
	*Intake
	t        *testing.T
	listener *bufconn.Listener
	work     func()

	undone  atomic.Int64
	calling sync.WaitGroup
	mu      sync.Mutex
	results map[string]int
}

func start(t *testing.T, cfg Config, work func()) *rig {
	r := &rig{Intake: New(cfg), t: t, listener: bufconn.Listen(1 << 20), work: work, results: map[string]int{}}
	server := grpc.NewServer(r.ServerOptions(method, insecure.NewCredentials())...)
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "test.Service", Methods: []grpc.MethodDesc{{MethodName: "Call", Handler: r.handle}},
	}, nil)
	go func() { _ = server.Serve(r.listener) }()
	t.Cleanup(server.Stop)
	return r
}

//nolint:revive // the order of its arguments is gRPC's
func (r *rig) handle(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	call := Begin(ctx)
	defer call.Done(ctx)
	message, decideIn, err := call.Read(ctx)
	switch {
	case errors.Is(err, ErrTooLarge), errors.Is(err, ErrNoRoom):
		return wrapperspb.String("denied"), nil
	case err != nil:
		return nil, err
	case decideIn != ctx:
		return wrapperspb.String("fail mode"), nil
	}
	if err := call.Shed(ctx, func() bool { return strings.HasSuffix(message, "end") }); err != nil {
		return nil, err
	}
	r.work()
	call.IfUnheard(ctx, func() { r.undone.Add(1) })
	return wrapperspb.String("decided"), nil
}

func (r *rig) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///buffer", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return r.listener.Dial() }))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

// send makes n concurrent calls, and counts their results under the name. It returns when the server has taken what it
// will.
func (r *rig) send(conn *grpc.ClientConn, name string, n int, message string, timeout time.Duration) {
	for range n {
		r.calling.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			var answer wrapperspb.StringValue
			if err := conn.Invoke(ctx, method, wrapperspb.String(message), &answer); err != nil {
				answer.Value = status.Code(err).String()
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.results[name+" "+answer.GetValue()]++
		})
	}
	synctest.Wait()
}

// ended waits for all calls, and returns their results.
func (r *rig) ended() map[string]int {
	r.calling.Wait()
	time.Sleep(time.Minute) // for the handlers of calls that have timed out
	if held := r.held.Load(); held != 0 || !r.large.TryAcquire(largeBytes) {
		r.t.Errorf("all calls have ended, but %d bytes or room for large messages are held", held)
	}
	return r.results
}

func sleep(d time.Duration) func() { return func() { time.Sleep(d) } }

func TestIntake_ThousandsOfLargeCallsTakeTurnsAndPlainOnesOvertakeThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, sleep(10*time.Millisecond))
		conn := r.dial()
		r.send(conn, "large", 2000, strings.Repeat("x", 50_000), time.Minute)
		if held := r.held.Load(); held > 2000*30<<10 {
			t.Errorf("the calls hold %d bytes", held)
		}
		r.send(conn, "plain", 1, "x", 11*time.Millisecond)
		if diff := cmp.Diff(map[string]int{"large decided": 2000, "plain decided": 1}, r.ended()); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
	})
}

func TestIntake_BeyondItsMemoryNoCallGetsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{MaxBytes: 100 * (callBytes + 200)}, sleep(time.Second))
		flooding, other := r.dial(), r.dial()
		for range 150 {
			r.send(flooding, "flood", 1, "x", time.Minute)
		}
		r.send(flooding, "large", 1, strings.Repeat("x", 50_000), time.Minute)
		r.send(other, "other", 10, "x", time.Minute)
		r.send(other, "huge", 1, strings.Repeat("x", MaxMessage), time.Minute)
		got := r.ended()
		decided := got["flood decided"]
		want := map[string]int{
			"flood decided": decided, "flood fail mode": 150 - decided, "large denied": 1, "other decided": 10, "huge denied": 1,
		}
		if diff := cmp.Diff(want, got); diff != "" || decided < 95 || decided > 105 {
			t.Errorf("%d of the flood were decided, want about 100; results (-want +got):\n%s", decided, diff)
		}
	})
}

func TestIntake_ALargeCallWithoutRoomIsDeniedBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, sleep(time.Second))
		flooding, other := r.dial(), r.dial()
		r.send(flooding, "first", 1, strings.Repeat("x", 3<<20), time.Minute)
		r.send(flooding, "second", 1, strings.Repeat("x", 3<<20), 250*time.Millisecond)
		r.send(other, "other", 1, strings.Repeat("x", 3<<20), 1100*time.Millisecond)
		if diff := cmp.Diff(map[string]int{"first decided": 1, "second denied": 1, "other decided": 1}, r.ended()); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
	})
}

func TestIntake_UndoesOnlyACallThatItsClientGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, sleep(time.Second))
		conn := r.dial()
		r.send(conn, "patient", 5, "x", time.Minute)
		r.send(conn, "impatient", 3, "x", time.Second/2)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		err := conn.Invoke(ctx, method, wrapperspb.String("x"), &wrapperspb.StringValue{})
		if r.ended(); r.undone.Load() != 4 {
			t.Errorf("%d calls were undone, want the 3 impatient ones and that with %v", r.undone.Load(), err)
		}
	})
}

// readerConn is a connection that reads from something else.
type readerConn struct {
	net.Conn
	from io.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.from.Read(b) }

func TestScanning_FindsResetsHoweverTheBytesArrive(t *testing.T) {
	var reset, frames bytes.Buffer
	frames.WriteString(http2.ClientPreface)
	framer := http2.NewFramer(&frames, nil)
	err := errors.Join(http2.NewFramer(&reset, nil).WriteRSTStream(1, http2.ErrCodeCancel),
		framer.WriteSettings(), framer.WriteData(1, true, reset.Bytes()), // It only looks like a reset.
		framer.WriteRSTStream(3, http2.ErrCodeNo), framer.WriteRSTStream(3, http2.ErrCodeNo), framer.WriteRSTStream(5, http2.ErrCodeCancel))
	if err != nil {
		t.Fatal(err)
	}
	for _, pieces := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
		synctest.Test(t, func(t *testing.T) {
			c := &connection{intake: New(Config{})}
			var undone atomic.Int64
			answer := func(stream uint32) { c.resets.pair(stream, func() { undone.Add(int64(stream)) }) }
			answer(1)
			answer(3)
			if _, err := io.Copy(io.Discard, scanning(readerConn{from: pieces(bytes.NewReader(frames.Bytes()))}, c)); err != nil {
				t.Fatal(err)
			}
			answer(5)
			if synctest.Wait(); undone.Load() != 3+5 {
				t.Errorf("the IDs of the undone streams add up to %d, want 3 and 5", undone.Load())
			}
		})
	}
}

// oneCore lets 10,000 calls per second pass, in the order of their arrival.
func oneCore() func() {
	var mu sync.Mutex
	var free time.Time
	return func() {
		mu.Lock()
		free = time.Now().Add(max(time.Until(free), 0) + 100*time.Microsecond)
		mine := free
		mu.Unlock()
		time.Sleep(time.Until(mine))
	}
}

func TestIntake_KeepsDecidingUnderOverload(t *testing.T) {
	for _, expectsEnds := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, Config{ExpectsEnds: func() bool { return expectsEnds }}, oneCore())
			conn := r.dial()
			offer := func(name string, perMillisecond, milliseconds int) {
				for range milliseconds {
					r.send(conn, name, perMillisecond, "x", 50*time.Millisecond)
					time.Sleep(time.Millisecond)
				}
			}
			offer("onset", 15, 400)
			offer("standing", 15, 200)
			r.send(conn, "end", 20, "end", 50*time.Millisecond)
			offer("drain", 1, 50)
			offer("after", 5, 50)
			got := r.ended()
			if got["standing decided"] < 1800 || got["standing DeadlineExceeded"] > 0 || got["after decided"] != 250 {
				t.Errorf("results %v, want about 2,000 decided while it stands, none late, and all afterwards", got)
			}
			if expectsEnds && got["end decided"] != 20 {
				t.Errorf("results %v, want the end of every request decided", got)
			}
		})
	}
}

func TestIntake_ShedsNoBurstThatIsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, oneCore())
		conn := r.dial()
		for range 4 {
			r.send(conn, "burst", 1000, "x", 250*time.Millisecond)
			time.Sleep(60 * time.Millisecond)
		}
		if diff := cmp.Diff(map[string]int{"burst decided": 4000}, r.ended()); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
	})
}
