//go:build timed

package hostile_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const shouldRateLimit = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit"

// Clients begin large messages and never finish them.
func TestClients_SendHalfMessages(t *testing.T) {
	t.Parallel()
	v := start(t, "")
	const size = 1<<20 - 1
	head := binary.BigEndian.AppendUint32([]byte{0}, size)
	v.flood(t, 400, func(ctx context.Context) io.Reader {
		return io.MultiReader(bytes.NewReader(head), io.LimitReader(zeros{}, size-1), silence{ctx})
	})
	v.attack(t, 3*time.Second)
	v.mustHold(t)
}

// Clients open streams and send nothing, in the hope that the service waits for ever.
func TestClients_OpenStreamsWithoutEnd(t *testing.T) {
	t.Parallel()
	v := start(t, "")
	conn := v.dial(t, nil)
	for range 1000 { // a stream of answers that has no end by design
		_, err := grpc_health_v1.NewHealthClient(conn).Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		kit.Check(t, err)
	}
	openSilentCalls(t, conn, 1000)
	v.attack(t, 2*time.Second)
	v.mustHold(t)
}

// These calls would take 200 MB if the service held them all.
func TestClients_OpenStreamsBeyondTheMemoryLimit(t *testing.T) {
	t.Parallel()
	v := start(t, `GOMEMLIMIT=48MiB exec "$0" "$@"`)
	// With a large window, as Envoy has, the answers to the excess can leave at once.
	openSilentCalls(t, v.dial(t, nil, grpc.WithStaticConnWindowSize(16<<20)), 20000)
	v.attack(t, 2*time.Second)
	v.mustHold(t)
}

// openSilentCalls returns when the service has got all streams of the connection, which it reads in order.
func openSilentCalls(t *testing.T, conn *grpc.ClientConn, calls int) {
	t.Helper()
	for range calls {
		_, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true}, shouldRateLimit)
		kit.Check(t, err)
	}
	_, err := ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(t.Context(), honest)
	kit.Check(t, err)
}

// flood sends up to 1,000 requests at once on one connection, each with a body of its own, until the test ends.
func (v *victim) flood(t *testing.T, requests int, body func(context.Context) io.Reader) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	transport := &http.Transport{
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{StrictMaxConcurrentRequests: true},
		MaxConnsPerHost: 1, // Otherwise each request dials, until the first connection is ready.
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	var sending sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		sending.Wait()
		transport.CloseIdleConnections()
	})
	for range requests {
		sending.Go(func() {
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+v.GRPC+shouldRateLimit, body(ctx))
			if err != nil {
				t.Error(err)
				return
			}
			req.Header.Set("content-type", "application/grpc")
			req.Header.Set("te", "trailers")
			if resp, err := transport.RoundTrip(req); err == nil { // the service may answer with an error
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// silence says nothing until the context ends.
type silence struct{ context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.Done()
	return 0, s.Err()
}

// A client asks as fast as it can, gives every request up at once, and reads none of the answers.
func TestClients_StallAndCancel(t *testing.T) {
	t.Parallel()
	v := start(t, "")
	var stalled atomic.Bool
	conn := v.dial(t, func(c net.Conn) net.Conn { return &stallable{Conn: c, stalled: &stalled, ended: make(chan struct{})} })
	client := ratelimitv3.NewRateLimitServiceClient(conn)
	if _, err := client.ShouldRateLimit(t.Context(), honest); err != nil {
		t.Fatal(err)
	}
	stalled.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	var asking sync.WaitGroup
	for range 50 {
		asking.Go(func() {
			for ctx.Err() == nil {
				brief, cancel := context.WithTimeout(ctx, time.Millisecond)
				_, _ = client.ShouldRateLimit(brief, honest)
				cancel()
			}
		})
	}
	v.attack(t, 2*time.Second)
	asking.Wait()
	v.mustHold(t)
}

func (v *victim) dial(t *testing.T, wrap func(net.Conn) net.Conn, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err == nil && wrap != nil {
				c = wrap(c)
			}
			return c, err
		}))
	conn, err := grpc.NewClient(v.GRPC, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// stallable is a connection that can stop to read.
type stallable struct {
	net.Conn
	stalled *atomic.Bool
	once    sync.Once
	ended   chan struct{}
}

func (s *stallable) Read(b []byte) (int, error) {
	if s.stalled.Load() {
		<-s.ended
		return 0, net.ErrClosed
	}
	return s.Conn.Read(b)
}

func (s *stallable) Close() error {
	s.once.Do(func() { close(s.ended) })
	return s.Conn.Close()
}

// Connections that say nothing use up the files that the process may open. /healthz must answer meanwhile, and a new
// Envoy must be let in soon.
func TestClients_ConnectAndSayNothing(t *testing.T) {
	t.Parallel()
	for name, addr := range map[string]func(*victim) string{
		"to gRPC":  func(v *victim) string { return v.GRPC },
		"to admin": func(v *victim) string { return v.Admin },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := start(t, `ulimit -n 256; exec "$0" "$@"`)
			for range 400 {
				c, err := net.Dial("tcp", addr(v))
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
			}
			if addr(v) == v.GRPC {
				v.within(t, 2*time.Second, "/healthz answers meanwhile", lab.HTTPOK("http://"+v.Admin+"/healthz"))
			}
			v.mustHold(t)
		})
	}
}

// A log that nobody reads, or whose reader has gone, holds up no request and no end.
func TestLog_IsNotRead(t *testing.T) {
	t.Parallel()
	for name, gone := range map[string]bool{"a reader that sleeps": false, "a reader that exits": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pipe := filepath.Join(t.TempDir(), "log")
			if err := syscall.Mkfifo(pipe, 0o600); err != nil {
				t.Fatal(err)
			}
			reader, err := os.OpenFile(pipe, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer reader.Close()
			v := start(t, `exec "$0" "$@" 2>`+pipe, "--log-level", "debug")
			fill(t, reader)
			if gone {
				_ = reader.Close()
			}
			for range 10 {
				if err := v.Signal(syscall.SIGHUP); err != nil { // each one is logged
					t.Fatal(err)
				}
				v.mustHold(t)
			}
			v.mustStop(t)
		})
	}
}

// fill writes to the pipe until nothing more fits.
func fill(t *testing.T, pipe *os.File) {
	t.Helper()
	line := []byte(strings.Repeat("x", 1<<10))
	for {
		if err := pipe.SetWriteDeadline(time.Now().Add(50 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if _, err := pipe.Write(line); errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// mustStop sends SIGTERM and checks that the service ends soon.
func (v *victim) mustStop(t *testing.T) {
	t.Helper()
	if err := v.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case <-v.Done():
	case <-time.After(recovery):
		t.Errorf("the service does not end within %v of SIGTERM", recovery)
		_ = v.Kill() // the cleanup tells if it still runs
	}
}

// SIGTERM ends the service although it has been told many times to read its policies, which takes a while.
func TestSignals_Flood(t *testing.T) {
	t.Parallel()
	var many strings.Builder
	many.WriteString(policies[:strings.Index(policies, "  - endpoint_id")])
	for i := range 20000 {
		many.WriteString(strings.NewReplacer("honest", "e"+strconv.Itoa(i), "client", "k"+strconv.Itoa(i)).Replace(
			policies[strings.Index(policies, "  - endpoint_id"):]))
	}
	file := filepath.Join(t.TempDir(), "many.yaml")
	kit.Write(t, file, many.String())
	v := start(t, "", "--policies", file)
	for range 100 {
		if err := v.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	v.mustStop(t)
}
