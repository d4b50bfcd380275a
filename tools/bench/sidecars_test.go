package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	common "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rls "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/procfs"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

var (
	sidecarCount = flag.Int("sidecars", 5000, "number of sidecars in BenchmarkSidecars")
	containerMiB = flag.Int("container-mib", 1024, "memory limit of the replica's container in BenchmarkSidecars")
)

const (
	sidecarWorkers = 2
	// pingInterval is the connection_keepalive of the generated cluster.
	pingInterval = 10 * time.Second
)

// BenchmarkSidecars measures one replica while scripted sidecars connect at once, and then idle. Each has a connection
// for health checks, and one for each worker, which makes one call. RELEASE adds an earlier binary. It needs a limit
// of four open files for each sidecar.
//
//	go -C tools test ./bench -run '^$' -bench Sidecars/this/plain -sidecars 2000 -container-mib 512
func BenchmarkSidecars(b *testing.B) {
	measure := func(name string, program func(testing.TB) string) {
		b.Run(name, func(b *testing.B) {
			b.Run("plain", func(b *testing.B) { measureSidecars(b, program(b), nil) })
			b.Run("tls", func(b *testing.B) { measureSidecars(b, program(b), labtest.NewCertificates(b)) })
		})
	}
	measure("this", kit.Binary)
	if release := os.Getenv("RELEASE"); release != "" {
		measure("release", func(testing.TB) string { return release })
	}
}

func measureSidecars(b *testing.B, program string, certificates *lab.Certificates) {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // This leaves more CPU to the replica.
	dir, m := b.TempDir(), &mesh{}
	flags := []string{"--log-level", "error", "--redis", kit.Redis(b).URL()}
	if certificates != nil {
		flags = append(flags, "--grpc-cert", certificates.ServerCertFile, "--grpc-key", certificates.ServerKeyFile)
		m.tls = labtest.ClientConfig(b, certificates)
		m.tls.ServerName, m.tls.NextProtos = "127.0.0.1", []string{"h2"}
		m.tls.CurvePreferences = []tls.CurveID{tls.X25519} // as Envoy
	}
	service, err := lab.StartService(b.Context(), lab.ServiceConfig{
		Program: program, Policies: policies, Dir: dir, Flags: flags,
		Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", *containerMiB*9/10)},
	})
	kit.Check(b, err)
	b.Cleanup(func() { kit.Check(b, service.Kill()) })
	m.addr, m.checkHeaders = service.GRPC, generatedCheckHeaders(b, program)

	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	for i := range *sidecarCount {
		name := fmt.Sprintf("checkout-7d9c5b6f48-%05d", i)
		connections.Go(func() { m.keepOpen(ctx, m.check(name), true) })
		for range sidecarWorkers {
			call := workerCall(b, name)
			connections.Go(func() { m.keepOpen(ctx, call, false) })
		}
	}
	kit.Await(b, 2*time.Minute, "all sidecars to connect", func(context.Context) error {
		if open, want := m.open.Load(), int64(*sidecarCount*(1+sidecarWorkers)); open < want {
			return fmt.Errorf("%d of %d connections are open; the last error was %v", open, want, m.lastError.Load())
		}
		return nil
	})
	time.Sleep(3 * manifest.CheckInterval) // The checks spread out in this time.

	replica := []process{{serviceCPU, service.PID()}}
	before, err := cpuTimes(replica)
	kit.Check(b, err)
	m.checks.Store(0)
	for b.Loop() {
		time.Sleep(pingInterval)
	}
	after, err := cpuTimes(replica)
	kit.Check(b, err)
	proc, err := procfs.NewProc(service.PID())
	kit.Check(b, err)
	status, err := proc.NewStatus()
	kit.Check(b, err)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(status.VmHWM-status.RssFile)/(1<<20), "peak-MiB")
	b.ReportMetric((after[serviceCPU]-before[serviceCPU]).Seconds()/b.Elapsed().Seconds(), "idle-cores")
	b.ReportMetric(float64(m.checks.Load())/b.Elapsed().Seconds(), "checks/s")
	b.ReportMetric(float64(m.failures.Load()), "reconnects")
}

// generatedCheckHeaders returns the headers that the generated cluster adds to its health checks.
func generatedCheckHeaders(b *testing.B, program string) (headers []hpack.HeaderField) {
	root, err := labtest.Root()
	kit.Check(b, err)
	config := kit.Output(b, program, "generate", "istio", "--proxies", "sidecars",
		"--policies", filepath.Join(root, "deploy", "istio", "policies.yaml"))
	_, check, _ := strings.Cut(config, "http_health_check:")
	check, _, _ = strings.Cut(check, "common_lb_config:")
	for _, found := range regexp.MustCompile(`header: \{key: (\S+), value: "?([^"}]+)`).FindAllStringSubmatch(check, -1) {
		headers = append(headers, hpack.HeaderField{Name: found[1], Value: found[2]})
	}
	if len(headers) == 0 {
		b.Fatalf("found no headers of a health check in\n%s", config)
	}
	return headers
}

// mesh is the scripted sidecars of one replica. Unlike Envoy, they wait for an answer however long it takes.
type mesh struct {
	addr         string
	tls          *tls.Config // nil for plain text
	checkHeaders []hpack.HeaderField

	open             atomic.Int64 // connections that have had their first answer
	checks, failures atomic.Int64
	lastError        atomic.Value // a string
}

// scriptedCall is a gRPC call. Its headers are those after :method and :scheme.
type scriptedCall struct {
	headers []hpack.HeaderField
	message []byte
}

func (m *mesh) check(sidecar string) scriptedCall {
	headers := []hpack.HeaderField{
		{Name: ":authority", Value: "ratelimit"},
		{Name: ":path", Value: "/grpc.health.v1.Health/Check"},
		{Name: "user-agent", Value: "Envoy/HC"},
	}
	for _, h := range m.checkHeaders {
		headers = append(headers, hpack.HeaderField{Name: h.Name, Value: strings.ReplaceAll(h.Value, "%HOSTNAME%", sidecar)})
	}
	return scriptedCall{headers: headers}
}

func workerCall(b *testing.B, tenant string) scriptedCall {
	message, err := proto.Marshal(&rls.RateLimitRequest{Domain: "bench", Descriptors: []*common.RateLimitDescriptor{{
		Entries: []*common.RateLimitDescriptor_Entry{{Key: "endpoint_id", Value: oneLimit.endpoint}, {Key: "tenant", Value: tenant}},
	}}})
	kit.Check(b, err)
	return scriptedCall{message: message, headers: []hpack.HeaderField{
		{Name: ":authority", Value: "ratelimit"},
		{Name: ":path", Value: rls.RateLimitService_ShouldRateLimit_FullMethodName},
		{Name: "te", Value: "trailers"},
		{Name: "grpc-timeout", Value: "250m"},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "x-envoy-internal", Value: "true"},
		{Name: "x-forwarded-for", Value: "10.244.17.123"},
		{Name: "x-envoy-expected-rq-timeout-ms", Value: "250"},
	}}
}

// keepOpen connects again after each failure, until ctx ends.
func (m *mesh) keepOpen(ctx context.Context, call scriptedCall, isCheck bool) {
	for ctx.Err() == nil {
		if err := m.connect(ctx, call, isCheck); err != nil && ctx.Err() == nil {
			m.failures.Add(1)
			m.lastError.Store(err.Error())
			pause(ctx, manifest.CheckInterval)
		}
	}
}

// connect makes a call on a new connection. Then it pings, and repeats the call if that is a health check.
func (m *mesh) connect(ctx context.Context, call scriptedCall, isCheck bool) error {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", m.addr)
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	conn, err := newSidecarConn(socket, m.tls)
	if err != nil {
		return err
	}
	if err := conn.call(call); err != nil {
		return err
	}
	m.open.Add(1)
	defer m.open.Add(-1)
	interval, lastPing := pingInterval, time.Now().Add(-rand.N(pingInterval))
	if isCheck {
		interval = manifest.CheckInterval
	}
	// Real sidecars do not stay in step, and checks that arrive together would take less CPU.
	for wait := rand.N(interval); pause(ctx, wait); wait = interval {
		if !isCheck || time.Since(lastPing) >= pingInterval {
			lastPing = time.Now()
			if err := conn.ping(); err != nil {
				return err
			}
		}
		if isCheck {
			if err := conn.call(call); err != nil {
				return err
			}
			m.checks.Add(1)
		}
	}
	return nil
}

// pause returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// sidecarConn is an HTTP/2 connection that reads only while it waits for an answer.
type sidecarConn struct {
	out     *bufio.Writer
	framer  *http2.Framer
	block   bytes.Buffer // what encoder writes to
	encoder *hpack.Encoder
	calls   uint32
}

func newSidecarConn(socket net.Conn, secure *tls.Config) (*sidecarConn, error) {
	if secure != nil {
		socket = tls.Client(socket, secure)
	}
	c := &sidecarConn{out: bufio.NewWriterSize(socket, 1024)}
	c.framer, c.encoder = http2.NewFramer(c.out, bufio.NewReaderSize(socket, 512)), hpack.NewEncoder(&c.block)
	_, err := c.out.WriteString(http2.ClientPreface)
	return c, errors.Join(err, c.framer.WriteSettings())
}

func (c *sidecarConn) call(call scriptedCall) error {
	stream := 2*c.calls + 1
	c.calls++
	c.block.Reset()
	for _, field := range append([]hpack.HeaderField{{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: "http"}}, call.headers...) {
		if err := c.encoder.WriteField(field); err != nil {
			return err
		}
	}
	data := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(call.message))), call.message...)
	return errors.Join(
		c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: c.block.Bytes(), EndHeaders: true}),
		c.framer.WriteData(stream, true, data), c.awaitAnswer(stream))
}

func (c *sidecarConn) ping() error {
	return errors.Join(c.framer.WritePing(false, [8]byte{}), c.awaitAnswer(0))
}

// awaitAnswer reads until a stream ends, or for stream 0 until a ping is answered.
func (c *sidecarConn) awaitAnswer(stream uint32) error {
	for {
		if err := c.out.Flush(); err != nil {
			return err
		}
		frame, err := c.framer.ReadFrame()
		if err != nil {
			return err
		}
		isEnd := false
		switch f := frame.(type) {
		case *http2.HeadersFrame:
			isEnd = f.StreamEnded()
		case *http2.RSTStreamFrame, *http2.PingFrame:
			isEnd = true
		case *http2.GoAwayFrame:
			err = fmt.Errorf("the service has sent GOAWAY: %s", f.DebugData())
		case *http2.SettingsFrame:
			if !f.IsAck() {
				err = c.framer.WriteSettingsAck()
			}
		}
		if err != nil || isEnd && frame.Header().StreamID == stream {
			return err
		}
	}
}

// BenchmarkBatches measures the CPU time of a call when many share a connection, where small buffers mean more system
// calls. With RELEASE, an earlier binary takes turns with this one.
func BenchmarkBatches(b *testing.B) {
	for _, cfg := range []load.Config{{Connections: 4, Streams: 16}, {Connections: 1, Streams: 1000}} {
		b.Run(fmt.Sprintf("%dx%d", cfg.Connections, cfg.Streams), func(b *testing.B) {
			run := &bench{dir: b.TempDir(), binary: kit.Binary(b), release: os.Getenv("RELEASE"), duration: time.Second}
			kinds := []kind{ours}
			if run.release != "" {
				kinds = append(kinds, earlier)
			}
			var r rows
			warmUp := func(s *subject) error {
				_, err := run.call(b.Context(), s, oneLimit, cfg, figures{})
				return err
			}
			measure := func(s *subject) error {
				f := r.row(s.name)
				return s.recordCPU(f, func() (int, error) { return run.call(b.Context(), s, oneLimit, cfg, f) })
			}
			for b.Loop() {
				kit.Check(b, run.inTurns(b.Context(), kinds, 16, warmUp, measure))
			}
			b.ReportMetric(0, "ns/op")
			b.Logf("\n%sratio of CPU: %s", r.table(serviceCPU, perSecond, decided),
				r.row(ours.name).ratio(r.row(earlier.name), serviceCPU))
		})
	}
}
