//go:build timed

package e2e_test

import (
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// peer is somebody who talks to the service as Envoy does, and may say what Envoy never would.
type peer struct {
	conn    *grpc.ClientConn
	service *service
	secrets *secrets
}

// newPeer starts a service without an Envoy, and connects to it.
func newPeer(t *testing.T, policies string, flags ...string) *peer {
	t.Helper()
	addr := kit.Address(t)
	p := &peer{secrets: &secrets{}, conn: connect(t, addr, insecure.NewCredentials())}
	flags = append([]string{"--policies", writePolicies(t, policies)}, flags...)
	p.service = startService(t, addr, p.secrets, flags...)
	return p
}

// connect opens a connection to target, an address or unix:PATH.
func connect(t *testing.T, target string, creds credentials.TransportCredentials) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	})
	return conn
}

// about is a descriptor of these keys and values.
func about(pairs ...string) *commonv3.RateLimitDescriptor {
	d := &commonv3.RateLimitDescriptor{}
	for i := 0; i < len(pairs); i += 2 {
		d.Entries = append(d.Entries, &commonv3.RateLimitDescriptor_Entry{Key: pairs[i], Value: pairs[i+1]})
	}
	return d
}

// answer is an answer in short.
type answer struct {
	Code codes.Code
	// The rest is set only if Code is OK.
	Overall         ratelimitv3.RateLimitResponse_Code
	Decision, Cause string
	Endpoint        string
	// Each is the code of every descriptor, Left what remains of its bucket.
	Each []ratelimitv3.RateLimitResponse_Code
	Left []uint32
}

const (
	ok   = ratelimitv3.RateLimitResponse_OK
	over = ratelimitv3.RateLimitResponse_OVER_LIMIT
)

// ask asks the mesh domain about descriptors.
func (p *peer) ask(t *testing.T, descriptors ...*commonv3.RateLimitDescriptor) answer {
	t.Helper()
	v, _ := p.send(t, &ratelimitv3.RateLimitRequest{Domain: "mesh", Descriptors: descriptors})
	return v
}

func (p *peer) send(t *testing.T, in *ratelimitv3.RateLimitRequest) (answer, error) {
	t.Helper()
	ctx, cancel := deadline(t)
	defer cancel()
	out, err := ratelimitv3.NewRateLimitServiceClient(p.conn).ShouldRateLimit(ctx, in, grpc.WaitForReady(true))
	if err != nil {
		return answer{Code: status.Code(err)}, err
	}
	return answerOf(out), nil
}

func answerOf(out *ratelimitv3.RateLimitResponse) answer {
	data := out.GetDynamicMetadata().AsMap()
	v := answer{
		Overall: out.GetOverallCode(), Decision: asText(data["decision"]), Cause: asText(data["cause"]),
		Endpoint: asText(data["endpoint_id"]),
	}
	for _, s := range out.GetStatuses() {
		v.Each, v.Left = append(v.Each, s.GetCode()), append(v.Left, s.GetLimitRemaining())
	}
	return v
}

func (p *peer) check(t *testing.T, what string, want, got answer) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func asText(v any) string {
	s, _ := v.(string)
	return s
}

// ingest is a descriptor of complete, changed.
func ingest(tenant string, change func(*commonv3.RateLimitDescriptor)) *commonv3.RateLimitDescriptor {
	d := about("endpoint_id", pdftalk.id, "tenant", tenant)
	if change != nil {
		change(d)
	}
	return d
}

// overriding is ingest with a limit of its own.
func overriding(tenant string, o *commonv3.RateLimitDescriptor_RateLimitOverride) *commonv3.RateLimitDescriptor {
	return ingest(tenant, func(d *commonv3.RateLimitDescriptor) { d.Limit = o })
}

// A request that cannot be decided is denied, and told why, but never by its value. The next one is decided, and nothing
// was charged.
func TestMalformed(t *testing.T) {
	p := newPeer(t, complete)
	tenant := p.secrets.keep("tenant-of-malformed-requests")
	good := ingest(tenant, nil)
	for _, c := range []struct {
		fault  string
		domain string
		in     []*commonv3.RateLimitDescriptor
	}{
		{"domain is empty", "", []*commonv3.RateLimitDescriptor{good}},
		{"descriptors is empty", "mesh", nil},
		{"descriptors has more than 2048", "mesh", slices.Repeat([]*commonv3.RateLimitDescriptor{good}, 2049)},
		{"descriptors[0]: limit.unit", "mesh", []*commonv3.RateLimitDescriptor{
			overriding(tenant, &commonv3.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: 1e6}),
		}},
		{"descriptors[1]: limit.unit", "mesh", []*commonv3.RateLimitDescriptor{
			good, overriding(tenant, &commonv3.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: 1e6, Unit: 99}),
		}},
		{"descriptors[0]: limit.unit_multiplier", "mesh", []*commonv3.RateLimitDescriptor{
			overriding(tenant, &commonv3.RateLimitDescriptor_RateLimitOverride{
				RequestsPerUnit: 1, Unit: typev3.RateLimitUnit_YEAR, UnitMultiplier: wrapperspb.UInt32(2),
			}),
		}},
	} {
		in := &ratelimitv3.RateLimitRequest{Domain: c.domain, Descriptors: c.in}
		out, err := ratelimitv3.NewRateLimitServiceClient(p.conn).ShouldRateLimit(t.Context(), in)
		if err != nil {
			t.Fatal(err)
		}
		p.check(t, c.fault, answer{Overall: over, Decision: "RATE_LIMITED", Cause: "invalid_request"}, answerOf(out))
		text := asText(out.GetDynamicMetadata().AsMap()["error"])
		if !strings.HasPrefix(text, c.fault) {
			t.Errorf("the answer says %q, want %q", text, c.fault)
		}
		p.secrets.search(t, "the error "+c.fault, text)
	}
	if n := p.service.metrics(t)["ratelimit_invalid_requests_total"]; n != 6 {
		t.Errorf("%v invalid requests were counted, want 6", n)
	}
	covered.saw("cause invalid_request")
	p.checkUnharmed(t, tenant)
}

// checkUnharmed checks that the service still decides, and that the tenant has every page left.
func (p *peer) checkUnharmed(t *testing.T, tenant string) {
	t.Helper()
	want := answer{0, ok, "ALLOWED", "none", pdftalk.id, []ratelimitv3.RateLimitResponse_Code{ok}, []uint32{999}}
	p.check(t, "an honest request", want, p.ask(t, ingest(tenant, nil)))
	if n := p.service.metrics(t)["ratelimit_panics_total"]; n != 0 {
		t.Errorf("%v panics were recovered, want none", n)
	}
	if err := p.service.Exited(); err != nil {
		t.Error(err)
	}
}

// Values at the bounds are accepted.
func TestMalformed_TheLargestIsNot(t *testing.T) {
	p := newPeer(t, complete)
	long := strings.Repeat("v", 60<<10) // a header of an Envoy with the default bounds
	v, err := p.send(t, &ratelimitv3.RateLimitRequest{
		Domain: strings.Repeat("d", 1000), HitsAddend: math.MaxUint32,
		Descriptors: append(
			slices.Repeat([]*commonv3.RateLimitDescriptor{about()}, 2000),
			about(slices.Repeat([]string{"header", "x"}, 1000)...), about(slices.Repeat([]string{"header", long}, 16)...),
		),
	})
	if err != nil || v.Overall != ok || v.Cause != "unmatched" || len(v.Each) != 2002 {
		t.Errorf("a large request comes to %+v, %v", v, err)
	}
	huge := ingest("acme", func(d *commonv3.RateLimitDescriptor) { d.HitsAddend = wrapperspb.UInt64(math.MaxUint64) })
	p.check(t, "more hits than there are", answer{
		0, over, "RATE_LIMITED", "cost_above_max", pdftalk.id, []ratelimitv3.RateLimitResponse_Code{over}, []uint32{0},
	}, p.ask(t, huge))
	p.check(t, "many huge ones of one bucket", answer{
		0, over, "RATE_LIMITED", "cost_above_max", pdftalk.id,
		slices.Repeat([]ratelimitv3.RateLimitResponse_Code{over}, 64), make([]uint32, 64),
	}, p.ask(t, slices.Repeat([]*commonv3.RateLimitDescriptor{huge}, 64)...))
	p.checkUnharmed(t, "acme")
}

// rawCodec sends and receives bytes as they are.
type rawCodec struct{}

// Name is that of the codec whose place it takes.
func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// throw sends bytes to a method, and returns how they are taken.
func (p *peer) throw(t *testing.T, method string, b []byte) codes.Code {
	t.Helper()
	ctx, cancel := deadline(t)
	defer cancel()
	var out []byte
	return status.Code(p.conn.Invoke(ctx, method, &b, &out, grpc.ForceCodecV2(rawCodec{}), grpc.WaitForReady(true)))
}

// Bytes that mean nothing, or nearly something, end in an error or an answer, and in nothing else.
func TestMalformed_RandomBytes(t *testing.T) {
	p := newPeer(t, complete)
	random := rand.New(rand.NewPCG(1, 0))
	may := []codes.Code{codes.OK, codes.InvalidArgument, codes.Internal} // grpc-go calls what it cannot parse INTERNAL
	for i := range 2000 {
		b := corruptRequest(t, random)
		if got := p.throw(t, ratelimitv3.RateLimitService_ShouldRateLimit_FullMethodName, b); !slices.Contains(may, got) {
			t.Fatalf("message %d, %x, is answered %v, want one of %v", i, b, got, may)
		}
	}
	// An error would let the request pass where Envoy fails open.
	if got := p.ask(t, about("k", strings.Repeat("v", 5<<20))); got.Code != codes.OK || got.Overall != over {
		t.Errorf("5 MiB are answered %+v, want OVER_LIMIT", got)
	}
	if got := p.throw(t, "/envoy.service.ratelimit.v2.RateLimitService/ShouldRateLimit", nil); got != codes.Unimplemented {
		t.Errorf("the protocol of old is answered %v, want UNIMPLEMENTED", got)
	}
	p.checkUnharmed(t, "unspoiled")
}

// corruptRequest returns a message of which anything may be wrong: what its fields hold, how many there are, or its bytes.
func corruptRequest(t *testing.T, random *rand.Rand) []byte {
	t.Helper()
	in := &ratelimitv3.RateLimitRequest{Domain: pick(random, "mesh", "", "other"), HitsAddend: number[uint32](random)}
	for range pick(random, 0, 1, 1, 2, 2, 64, 65) {
		in.Descriptors = append(in.Descriptors, corruptDescriptor(random))
	}
	b, err := proto.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	for range pick(random, 0, 0, 1, 3) {
		if at := random.IntN(len(b) + 1); at < len(b) {
			b[at] = byte(random.Uint32())
			b = slices.Insert(b, at, b[at:min(len(b), at+random.IntN(9))]...)
		}
	}
	return b[:len(b)-random.IntN(len(b)+1)*pick(random, 0, 0, 0, 1)]
}

func corruptDescriptor(random *rand.Rand) *commonv3.RateLimitDescriptor {
	d := ingest("spoiled", nil)
	for range pick(random, 0, 0, 0, 1, 14, 15) {
		d.Entries = append(d.Entries, &commonv3.RateLimitDescriptor_Entry{
			Key: pick(random, "tenant", "k", "", strings.Repeat("k", 4097)), Value: pick(random, "", "v", "\x00"),
		})
	}
	d.Entries = d.Entries[random.IntN(len(d.Entries))*pick(random, 0, 0, 1):]
	if random.IntN(3) == 0 {
		d.HitsAddend = wrapperspb.UInt64(number[uint64](random))
	}
	if random.IntN(3) == 0 {
		d.Limit = &commonv3.RateLimitDescriptor_RateLimitOverride{
			RequestsPerUnit: number[uint32](random), Unit: typev3.RateLimitUnit(random.IntN(9) - 1),
		}
		if random.IntN(2) == 0 {
			d.Limit.UnitMultiplier = wrapperspb.UInt32(number[uint32](random))
		}
	}
	d.IsNegativeHits = random.IntN(20) == 0
	return d
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// number is any number, and often one near a bound.
func number[T uint32 | uint64](random *rand.Rand) T {
	return pick(random, 0, 1, 2, 500, 1_000_000_000, 1_000_000_001, T(1)<<31-1, T(1)<<31, ^T(0), T(random.Uint64()))
}

// Clients that speak another protocol to either port, or none at all, do no harm.
func TestMalformed_OtherProtocols(t *testing.T) {
	p := newPeer(t, complete)
	grpcAddr, adminAddr := p.conn.Target(), p.service.Admin
	var idle []net.Conn
	defer func() {
		for _, c := range idle {
			c.Close()
		}
	}()
	for _, addr := range []string{grpcAddr, adminAddr} {
		for _, words := range []string{
			"", "GET / HTTP/1.1\r\n\r\n", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "*1\r\n$4\r\nPING\r\n",
			"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff", strings.Repeat("\x00", 70000),
		} {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			idle = append(idle, c)
			_, _ = io.WriteString(c, words) // it may hang up in the middle
		}
	}
	for path, want := range map[string]int{"/": 200, "/debug/pprof/": 404} {
		if got := p.service.status(t, http.MethodGet, path); got != want {
			t.Errorf("the admin port answers %s with %d, want %d", path, got, want)
		}
	}
	if got := p.service.status(t, http.MethodPost, "/policies"); got != http.StatusMethodNotAllowed {
		t.Errorf("the admin port answers a POST with %d, want 405", got)
	}
	p.checkUnharmed(t, "unharmed")
}
