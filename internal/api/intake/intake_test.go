package intake

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
	"weak"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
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

	headers metadata.MD
	options []grpc.CallOption
	read    atomic.Int64 // bytes of messages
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
	defer call.Done()
	message, decideIn, err := call.Read(ctx)
	switch {
	case errors.Is(err, ErrTooLarge), errors.Is(err, ErrNoRoom):
		return wrapperspb.String("denied"), nil
	case err != nil:
		return nil, err
	}
	if _, isOverMemory := decideIn.(noWait); isOverMemory {
		call.IfUnheard(func() { r.undone.Add(1) })
		return wrapperspb.String("fail mode"), nil
	}
	r.read.Add(int64(len(message)))
	if err := call.Shed(ctx, func() bool { return strings.HasSuffix(message, "end") }); err != nil {
		return nil, err
	}
	r.work()
	call.IfUnheard(func() { r.undone.Add(1) })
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
			ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(context.Background(), r.headers), timeout)
			defer cancel()
			var answer wrapperspb.StringValue
			if err := conn.Invoke(ctx, method, wrapperspb.String(message), &answer, r.options...); err != nil {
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
		r := start(t, Config{MaxBytes: 100 * (callBytes + 3)}, sleep(time.Second))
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
		if n := r.undone.Load(); n > 0 {
			t.Errorf("%d calls were undone, although each client has read its answer", n)
		}
	})
}

func TestIntake_PausesReadingWhileCallsQueueForTheirFailMode(t *testing.T) {
	const calls, brief = 300, 9500 * time.Microsecond
	const tight = calls * callBytes * 3 / 2
	for name, c := range map[string]struct {
		cfg         Config
		takes, want time.Duration
	}{
		"little memory":       {Config{MaxBytes: tight, MaxWaiting: 10}, brief, 10 * time.Millisecond},
		"plenty of memory":    {Config{MaxWaiting: 10}, brief, 0},
		"they wait for Redis": {Config{MaxBytes: tight}, brief, 0},
		"a standing queue":    {Config{MaxBytes: tight, MaxWaiting: 10}, time.Second, 100 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, began := start(t, c.cfg, sleep(c.takes)), time.Now()
			r.send(r.dial(), "all", calls, "x", time.Minute)
			if r.pace(); time.Since(began) != c.want {
				t.Errorf("%s: reading pauses for %v, want %v", name, time.Since(began), c.want)
			}
			if got := r.ended(); got["all decided"] != calls {
				t.Errorf("%s: got %v", name, got)
			}
		})
	}
}

func TestIntake_CountsLongHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{MaxBytes: 100 * (callBytes + 60_000)}, sleep(time.Second))
		r.headers = metadata.Pairs("tracestate", strings.Repeat("x", 60_000))
		conn := r.dial()
		for range 150 {
			r.send(conn, "long", 1, "x", time.Minute)
		}
		if diff := cmp.Diff(map[string]int{"long decided": 99, "long fail mode": 51}, r.ended()); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
	})
}

func TestIntake_ReadsCompressedCallsWithinItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, sleep(time.Second))
		r.options = []grpc.CallOption{grpc.UseCompressor("gzip")}
		conn, random, want := r.dial(), rand.New(rand.NewPCG(1, 2)), 0
		varied := make([]byte, 100_000) // It exceeds the window even when it is compressed.
		for i := range varied {
			varied[i] = 'a' + byte(random.IntN(26))
		}
		for _, message := range []string{"x", strings.Repeat("x", 10_000), strings.Repeat("x", 100_000), string(varied)} {
			r.send(conn, "fits", 3, message, time.Minute)
			want += 3 * proto.Size(wrapperspb.String(message))
		}
		r.send(conn, "huge", 1, strings.Repeat("x", MaxMessage), time.Minute)
		if diff := cmp.Diff(map[string]int{"fits decided": 12, "huge denied": 1}, r.ended()); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
		if got := r.read.Load(); got != int64(want) {
			t.Errorf("the messages have %d bytes, want %d", got, want)
		}
	})
}

// rawCalls returns the bytes of a connection with so many calls. Unless they are complete, they lack their messages.
func rawCalls(n int, areComplete bool, headers ...hpack.HeaderField) []byte {
	var all, block bytes.Buffer
	all.WriteString(http2.ClientPreface)
	framer, encoder := http2.NewFramer(&all, nil), hpack.NewEncoder(&block)
	_ = framer.WriteSettings() // A buffer takes every write.
	for i := range uint32(n) {
		block.Reset()
		for name, value := range map[string]string{":method": "POST", ":scheme": "http", ":path": method, ":authority": "a"} {
			_ = encoder.WriteField(hpack.HeaderField{Name: name, Value: value})
		}
		_ = encoder.WriteField(hpack.HeaderField{Name: "content-type", Value: "application/grpc"})
		for _, header := range headers {
			_ = encoder.WriteField(header)
		}
		_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1 + 2*i, BlockFragment: block.Bytes(), EndHeaders: true})
		if areComplete {
			_ = framer.WriteData(1+2*i, true, []byte("\x00\x00\x00\x00\x01x"))
		}
	}
	return all.Bytes()
}

func TestIntake_ReadsWhatHasArrivedFromAClientThatHasGone(t *testing.T) {
	for areComplete, want := range map[bool]int64{true: 300, false: 0} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, Config{ExpectsEnds: func() bool { return true }}, func() {})
			conn, err := r.listener.Dial()
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // for the server's half of the handshake
			if _, err := conn.Write(rawCalls(300, areComplete)); errors.Join(err, conn.Close()) != nil {
				t.Fatal(err)
			}
			if r.ended(); r.read.Load() != want {
				t.Errorf("%d messages were read, want %d", r.read.Load(), want)
			}
		})
	}
}

func TestResets_AQuietConnectionForgetsItsAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r resets
		for range 2 {
			policies := new([1 << 10]byte)
			isKept := weak.Make(policies)
			r.pair(1, func() { policies[0]++ })
			time.Sleep(2 * generationTime)
			synctest.Wait()
			if runtime.GC(); isKept.Value() != nil {
				t.Error("the undo function is still referred to")
			}
		}
		runtime.KeepAlive(&r)
	})
}

func TestCheckGRPC_AcceptsThisVersion(t *testing.T) {
	if err := CheckGRPC(); err != nil {
		t.Error(err)
	}
}

// keepingHandshake passes on the connection that gRPC gets.
type keepingHandshake struct {
	handshake
	kept chan net.Conn
}

func (k keepingHandshake) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := k.handshake.ServerHandshake(raw)
	k.kept <- conn
	return conn, info, err
}

// Otherwise each idle connection would hold a read buffer.
func TestScanning_GRPCCallsReadOnReady(t *testing.T) {
	keeping := keepingHandshake{handshake{insecure.NewCredentials(), New(Config{})}, make(chan net.Conn, 1)}
	server := grpc.NewServer(grpc.Creds(keeping))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	client, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	err = client.Invoke(t.Context(), method, wrapperspb.String("x"), &wrapperspb.StringValue{})
	server.GracefulStop()
	if socket := (<-keeping.kept).(*scanningSocket); socket.pool == nil {
		t.Errorf("gRPC has answered %q without calling ReadOnReady", err)
	}
}

func TestCheckGRPC_NamesWhatAStreamLacks(t *testing.T) {
	type withoutMethods struct{ id uint32 }
	type withoutID struct{ stream }
	for name, s := range map[string]any{"ReadMessageHeader": &withoutMethods{id: 1}, "field id": &withoutID{}} {
		if err := checkFirstStream(s); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("got %v, want an error about %s", err, name)
		}
	}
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
			offer := func(name string, perMillisecond int, milliseconds int) {
				r.offer(conn, name, perMillisecond, time.Duration(milliseconds)*time.Millisecond, 50*time.Millisecond)
			}
			offer("onset", 15, 400)
			offer("standing", 15, 200)
			r.send(conn, "end", 20, "end", 50*time.Millisecond)
			offer("drain", 1, 50)
			offer("after", 5, 50)
			got := r.ended()
			if got["standing decided"] < 1800 || got["standing DeadlineExceeded"] > 0 || got["after decided"] != 250 {
				t.Errorf("results %v, want about 2,000 decided while it stands, none expired, and all afterwards", got)
			}
			if expectsEnds && got["end decided"] != 20 {
				t.Errorf("results %v, want the end of every request decided", got)
			}
		})
	}
}

// offer sends so many calls each millisecond, for a time.
func (r *rig) offer(conn *grpc.ClientConn, name string, perMillisecond int, length, timeout time.Duration) {
	for range length / time.Millisecond {
		r.send(conn, name, perMillisecond, "x", timeout)
		time.Sleep(time.Millisecond)
	}
}

func TestIntake_ShedsNothingAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, Config{}, oneCore())
		conn := r.dial()
		r.offer(conn, "flood", 15, 410*time.Millisecond, 50*time.Millisecond)
		time.Sleep(3 * time.Second)
		r.send(conn, "burst", 2000, "x", time.Second/2)
		if got := r.ended(); got["flood ResourceExhausted"] == 0 || got["burst decided"] != 2000 {
			t.Errorf("results %v, want some of the flood shed, and all of the burst decided", got)
		}
	})
}

func TestIntake_DoesNotTakeADistantRedisForALackOfCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip, timeout = 100 * time.Millisecond, 350 * time.Millisecond
		compute, roundTrips := oneCore(), new(RoundTrips)
		r := start(t, Config{RoundTrips: roundTrips}, func() {
			compute()
			time.Sleep(2 * roundTrip) // It waits for the round trip that is under way.
			roundTrips.Note(roundTrip)
		})
		conn := r.dial()
		r.offer(conn, "flood", 20, 600*time.Millisecond, timeout)
		r.offer(conn, "drain", 6, time.Second, timeout)
		r.offer(conn, "after", 6, time.Second/4, timeout)
		if got := r.ended(); got["drain ResourceExhausted"] == 0 || got["after decided"] != 1500 {
			t.Errorf("results %v, want some shed while the flood drains, and all decided afterwards", got)
		}
	})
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
