package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	unixPrefix     = "unix:"
	connectTimeout = 10 * time.Second
)

// ErrUnreachable is the error of a run that could not begin because nothing answers at its target.
var ErrUnreachable = errors.New("load: the target cannot be reached")

// target is the connections to the service.
type target struct {
	conns []*grpc.ClientConn
	// opened counts the sockets that were opened, refused the attempts that failed.
	opened, refused atomic.Int64
}

// connect opens every connection, so that no request pays for a handshake.
func connect(ctx context.Context, cfg Config) (*target, error) {
	t := &target{}
	for range cfg.Connections {
		conn, err := grpc.NewClient("passthrough:///"+cfg.Target, t.options(cfg)...)
		if err != nil {
			return nil, errors.Join(&FlagError{Flag: "--target", Problem: err.Error()}, t.close())
		}
		t.conns = append(t.conns, conn)
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	for _, conn := range t.conns {
		conn.Connect()
	}
	for _, conn := range t.conns {
		if err := await(ctx, conn); err != nil {
			return nil, errors.Join(fmt.Errorf("%w: %w", ErrUnreachable, err), t.close())
		}
	}
	return t, nil
}

func (t *target) options(cfg Config) []grpc.DialOption {
	secured := insecure.NewCredentials()
	if cfg.TLS != nil {
		secured = credentials.NewTLS(cfg.TLS)
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(secured),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec{})),
		grpc.WithContextDialer(t.counting(cfg.Dial)),
		grpc.WithConnectParams(reconnect()),
		grpc.WithDisableRetry(), // so that gRPC keeps no copies of requests
		grpc.WithDisableServiceConfig(),
		// With fixed flow control windows, gRPC sends no pings to estimate the bandwidth. Envoy sends none either.
		grpc.WithStaticStreamWindowSize(1 << 20),
		grpc.WithStaticConnWindowSize(1 << 20),
	}
	if strings.HasPrefix(cfg.Target, unixPrefix) {
		options = append(options, grpc.WithAuthority("localhost"))
	}
	return options
}

// reconnect tries a lost connection again quickly. gRPC would wait for a second, which would look like a slow recovery
// of the service. Envoy reconnects with its next request.
func reconnect() grpc.ConnectParams {
	return grpc.ConnectParams{
		Backoff: backoff.Config{
			BaseDelay: 10 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 100 * time.Millisecond,
		},
		MinConnectTimeout: time.Second,
	}
}

// counting counts what becomes of each attempt to open a socket.
func (t *target) counting(dial dialer) dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		if err != nil {
			t.refused.Add(1)
			return nil, err
		}
		t.opened.Add(1)
		return conn, nil
	}
}

type dialer = func(ctx context.Context, address string) (net.Conn, error)

// dialSocket opens host:port or unix:PATH.
func dialSocket(ctx context.Context, address string) (net.Conn, error) {
	network := "tcp"
	if path, ok := strings.CutPrefix(address, unixPrefix); ok {
		network, address = "unix", path
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// await waits until conn can be used. Otherwise it returns the reason.
func await(ctx context.Context, conn *grpc.ClientConn) error {
	for {
		state := conn.GetState()
		if state == connectivity.Ready {
			return nil
		}
		if state == connectivity.TransientFailure {
			if err := connectionError(ctx, conn); err != nil {
				return err
			}
		}
		if !conn.WaitForStateChange(ctx, state) {
			return fmt.Errorf("no connection: %w", context.Cause(ctx))
		}
	}
}

// connectionError returns why conn failed, nil if it works again. gRPC reports the reason only to a call; a health
// check uses up no limit.
func connectionError(ctx context.Context, conn *grpc.ClientConn) error {
	err := conn.Invoke(ctx, "/grpc.health.v1.Health/Check", &call{}, &call{})
	if status.Code(err) != codes.Unavailable {
		return nil
	}
	return errors.New(status.Convert(err).Message())
}

// close ends all connections.
func (t *target) close() error {
	var errs []error
	for _, conn := range t.conns {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// maxReady is the number of keys whose requests are encoded before the run.
const maxReady = 1 << 16

// messages holds the encoded requests of the first keys. gRPC never writes to a message, so all workers send the same
// bytes.
type messages struct {
	cfg   Config
	ready []mem.BufferSlice
}

func newMessages(cfg Config) (*messages, error) {
	m := &messages{cfg: cfg, ready: make([]mem.BufferSlice, min(cfg.Keys, maxReady))}
	for key := range m.ready {
		encoded, err := proto.Marshal(request(cfg, strconv.Itoa(key)))
		if err != nil {
			return nil, fmt.Errorf("load: encode the request: %w", err)
		}
		m.ready[key] = mem.BufferSlice{mem.SliceBuffer(encoded)}
	}
	return m, nil
}

// request is the message in which every placeholder is replaced by key.
func request(cfg Config, key string) *ratelimitv3.RateLimitRequest {
	r := &ratelimitv3.RateLimitRequest{Domain: cfg.Domain, HitsAddend: cfg.Hits}
	for _, entries := range cfg.Descriptors {
		d := &commonv3.RateLimitDescriptor{}
		for _, e := range entries {
			d.Entries = append(d.Entries, &commonv3.RateLimitDescriptor_Entry{
				Key: e.Key, Value: strings.ReplaceAll(e.Value, KeyPlaceholder, key),
			})
		}
		r.Descriptors = append(r.Descriptors, d)
	}
	return r
}

// at is the encoded request for key.
func (m *messages) at(key int) mem.BufferSlice {
	if key < len(m.ready) {
		return m.ready[key]
	}
	encoded, _ := proto.Marshal(request(m.cfg, strconv.Itoa(key))) // cannot fail: only the digits are others than before
	return mem.BufferSlice{mem.SliceBuffer(encoded)}
}

// call is one request and its answer, used again for the next.
type call struct {
	request mem.BufferSlice
	reply   reply
}

// reply is what the load generator wants to know of an answer.
type reply struct {
	code ratelimitv3.RateLimitResponse_Code
	// decision is the reason in the dynamic metadata; empty if the service tells none.
	decision []byte
	// degraded is true if the dynamic metadata say that the store did not decide.
	degraded bool
	// cause is the cause that they name, or empty.
	cause []byte
}

// codec sends requests that are already encoded and reads only the fields of reply. The generated code would take a
// third more CPU, and the load generator often shares a machine with the service that it measures.
type codec struct{}

// Name is empty because gRPC then sends the content type of the default codec.
func (codec) Name() string { return "" }

// Marshal returns the encoded request of a *call.
func (codec) Marshal(v any) (mem.BufferSlice, error) {
	c, ok := v.(*call)
	if !ok {
		return nil, fmt.Errorf("load: cannot encode a %T", v)
	}
	return c.request, nil
}

// Unmarshal reads the answer of a *call.
func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	c, ok := v.(*call)
	if !ok {
		return fmt.Errorf("load: cannot decode a %T", v)
	}
	c.reply = reply{decision: c.reply.decision[:0], cause: c.reply.cause[:0]}
	if len(data) == 1 {
		return c.reply.read(data[0].ReadOnlyData())
	}
	return c.reply.read(data.Materialize())
}

// Numbers of the fields that are read, of RateLimitResponse and of google.protobuf.Struct and Value.
const (
	fieldOverallCode     = 1
	fieldDynamicMetadata = 6
	fieldStructEntry     = 1
	fieldEntryKey        = 1
	fieldEntryValue      = 2
	fieldValueString     = 3
	fieldValueBool       = 4
)

// Keys of the dynamic metadata.
const (
	metadataDecision = "decision"
	metadataDegraded = "degraded"
	metadataCause    = "cause"
	causeUnmatched   = "unmatched"
)

func (r *reply) read(b []byte) error {
	return fields(b, func(f field) error {
		switch f.number {
		case fieldOverallCode:
			r.code = ratelimitv3.RateLimitResponse_Code(f.varint)
		case fieldDynamicMetadata:
			return fields(f.bytes, r.readMetadata)
		default:
		}
		return nil
	})
}

func (r *reply) readMetadata(entry field) error {
	if entry.number != fieldStructEntry {
		return nil
	}
	var key, value []byte
	if err := fields(entry.bytes, func(f field) error {
		switch f.number {
		case fieldEntryKey:
			key = f.bytes
		case fieldEntryValue:
			value = f.bytes
		default:
		}
		return nil
	}); err != nil {
		return err
	}
	return fields(value, func(f field) error {
		switch {
		case f.number == fieldValueString && string(key) == metadataDecision:
			r.decision = append(r.decision[:0], f.bytes...)
		case f.number == fieldValueString && string(key) == metadataCause:
			r.cause = append(r.cause[:0], f.bytes...)
		case f.number == fieldValueBool && string(key) == metadataDegraded:
			r.degraded = f.varint != 0
		}
		return nil
	})
}

// field is one field of an encoded message: varint or bytes, as its type says, or neither.
type field struct {
	number protowire.Number
	varint uint64
	bytes  []byte
}

// fields calls visit with each field of the message b.
func fields(b []byte, visit func(field) error) error {
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
		f := field{number: number}
		switch kind {
		case protowire.VarintType:
			f.varint, n = protowire.ConsumeVarint(b)
		case protowire.BytesType:
			f.bytes, n = protowire.ConsumeBytes(b)
		default:
			n = protowire.ConsumeFieldValue(number, kind, b)
		}
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
		if err := visit(f); err != nil {
			return err
		}
	}
	return nil
}
