package redisconn_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// stagger is that of dial.go.
const stagger = 50 * time.Millisecond

// resolve has every name of the test stand for the addresses. The name server takes delay for each answer.
func resolve(t *testing.T, delay time.Duration, addresses ...string) {
	before := net.DefaultResolver
	net.DefaultResolver = labtest.Names(delay, addresses...)
	t.Cleanup(func() { net.DefaultResolver = before })
}

func TestLookup(t *testing.T) {
	resolve(t, time.Millisecond, "127.0.0.2", "127.0.0.1")
	for address, want := range map[string][]string{
		"redis.test.:6379":       {"127.0.0.2:6379", "127.0.0.1:6379"},
		"127.0.0.3:6379":         {"127.0.0.3:6379"},
		"[::1]:6379":             {"[::1]:6379"},
		"/var/run/redis.sock":    {"/var/run/redis.sock"},
		":6379":                  {":6379"},
		"[fe80::1%eth0]:6379":    {"[fe80::1%eth0]:6379"},
		"[::ffff:10.0.0.1]:6379": {"[::ffff:10.0.0.1]:6379"},
	} {
		got, err := redisconn.Lookup(t.Context(), address)
		slices.Sort(got) // The order of addresses that are as good as each other is that of the system.
		slices.Sort(want)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s is %v, %v, want %v", address, got, err, want)
		}
	}
}

// TestDial_SecondAddress: the first address accepts connections and says nothing. The certificate of the second one is
// good for the name, and not for the address.
func TestDial_SecondAddress(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	_, port, _ := net.SplitHostPort(silent.Addr().String())
	certs := labtest.NewCertificates(t)
	pair, err := tls.LoadX509KeyPair(certs.ServerCertFile, certs.ServerKeyFile)
	if err != nil {
		t.Fatal(err)
	}
	server, err := tls.Listen("tcp", "127.0.0.3:"+port, &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = server.Close() }()
	go func() {
		if conn, err := server.Accept(); err == nil {
			_ = conn.(*tls.Conn).Handshake()
		}
	}()
	resolve(t, time.Millisecond, "127.0.0.2", "127.0.0.3")
	target, err := redisconn.Access{TLS: true, CAFile: certs.CAFile}.Target("redis.test.:" + port)
	if err != nil {
		t.Fatal(err)
	}
	target.TLS.ServerName = "localhost" // the only name in the certificate
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	conn, err := redisconn.Dial(ctx, target)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if got, want := conn.RemoteAddr().String(), server.Addr().String(); got != want {
		t.Errorf("connected to %s, want %s", got, want)
	}
}

// opening is what an address does: it fails of err, or connects, after a time. It stops when it is no longer wanted.
type opening struct {
	after  time.Duration
	err    error
	closed bool
}

func (o *opening) Close() error {
	o.closed = true
	return nil
}

func (o *opening) open(ctx context.Context) (*opening, error) {
	if !redisconn.Sleep(ctx, o.after) {
		return nil, ctx.Err()
	}
	return o, o.err
}

func TestFirst(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	replica := errors.New("a replica")
	const far = 30 * time.Millisecond
	for name, test := range map[string]struct {
		addresses map[string]*opening
		want      string
		err       error
		took      time.Duration
	}{
		"only one":                {map[string]*opening{"a": {after: far}}, "a", nil, far},
		"the first is dead":       {map[string]*opening{"a": {after: time.Hour}, "b": {after: far}}, "b", nil, stagger + far},
		"two are dead":            {map[string]*opening{"a": {after: time.Hour}, "b": {after: time.Hour}, "c": {}}, "c", nil, 2 * stagger},
		"the first refuses":       {map[string]*opening{"a": {err: refused}, "b": {after: far}}, "b", nil, far},
		"the first is slow":       {map[string]*opening{"a": {after: stagger + 1}, "b": {after: far}}, "a", nil, stagger + 1},
		"an answer says more":     {map[string]*opening{"a": {after: far, err: replica}, "b": {after: time.Hour}}, "", replica, time.Second},
		"an answer after silence": {map[string]*opening{"a": {after: time.Hour}, "b": {err: replica}}, "", replica, time.Second},
		"nobody answers": {
			map[string]*opening{"a": {after: time.Hour}, "b": {after: time.Hour}}, "", context.DeadlineExceeded, time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				var addresses []string
				for address := range test.addresses {
					addresses = append(addresses, address)
				}
				slices.Sort(addresses)
				start := time.Now()
				got, err := redisconn.First(ctx, addresses, func(ctx context.Context, address string) (*opening, error) {
					return test.addresses[address].open(ctx)
				})
				if !errors.Is(err, test.err) || got != test.addresses[test.want] {
					t.Errorf("got %v, %v, want that of %q, %v", got, err, test.want, test.err)
				}
				if took := time.Since(start); took != test.took {
					t.Errorf("it took %v, want %v", took, test.took)
				}
			})
		})
	}
}

// TestFirst_ClosesTheOthers: two addresses succeed in the same instant.
func TestFirst_ClosesTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := &opening{}, &opening{}
		got, err := redisconn.First(t.Context(), []string{"a", "b"}, func(_ context.Context, address string) (*opening, error) {
			time.Sleep(2 * stagger) // and does not stop when it is no longer wanted
			return map[string]*opening{"a": a, "b": b}[address], nil
		})
		if err != nil || got != a || a.closed || !b.closed {
			t.Errorf("got %v, %v; closed: %v, %v", got, err, a.closed, b.closed)
		}
	})
}
