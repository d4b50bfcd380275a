package redisstore_test

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// unchecked is a store that looks at its connections only when it uses them, or is told of their end.
func unchecked() redisstore.Config {
	cfg := quick()
	cfg.Timing.CheckInterval, cfg.Timing.ProofInterval = time.Hour, time.Hour
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Microsecond, time.Microsecond
	return cfg
}

// TestStore_ServerClosesIdleConnections: they are replaced before a request needs them, and a request that comes in the
// same instant waits for that. Nothing is held against the server.
func TestStore_ServerClosesIdleConnections(t *testing.T) {
	t.Parallel()
	certs := labtest.NewCertificates(t)
	trusted := redisconn.Access{CAFile: certs.CAFile, CertFile: certs.ClientCertFile, KeyFile: certs.ClientKeyFile}
	for name, c := range map[string]struct {
		server lab.Config
		access redisconn.Access
	}{
		"tcp": {}, "unix socket": {server: lab.Config{Unix: true}}, "tls": {server: lab.Config{TLS: certs}, access: trusted},
	} {
		t.Run(name, func(t *testing.T) {
			server := labtest.NewServer(t, c.server)
			r := run(t, standalone(t, server.URL(), c.access), unchecked()).serving()
			closeAll := func() { do(t, server.Client(), "client", "kill", "type", "normal", "skipme", "yes") }
			closeAll()
			labtest.Eventually(t, "they are replaced", func() bool { return r.hooks.count("dialed none") == 4 })
			r.serving()
			closeAll()
			r.take(charge("k", 1))
			if got := r.health.all(); len(got) != 1 || got["answered none"] != 1 {
				t.Errorf("evidence: %v", got)
			}
		})
	}
}

// TestStore_NoReplacementForClosedConnections: calls wait for it no longer than the budget.
func TestStore_NoReplacementForClosedConnections(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		cfg := unchecked()
		cfg.Budget = 20 * time.Millisecond
		r := run(t, inMemory(server), cfg).serving()
		server.Freeze()
		server.Cut()
		synctest.Wait()
		r.endsAfter(cfg.Budget, failure.CauseReset)
	})
}

// TestStore_UnaskedReply: a reply that nobody has asked for must not be taken for that of the next request.
func TestStore_UnaskedReply(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	clients := make(chan net.Conn, 2)
	relay := labtest.NewListener(t, func(client net.Conn) {
		upstream, err := net.Dial("tcp", server.Addr())
		if err != nil {
			t.Error(err)
			return
		}
		clients <- client
		go func() {
			_, _ = io.Copy(upstream, client)
			_ = upstream.Close()
		}()
		_, _ = io.Copy(client, upstream)
	})
	cfg := unchecked()
	cfg.Connections = 1
	r := run(t, at(t, "redis://"+relay.Addr()), cfg).serving()
	if _, err := io.WriteString(<-clients, "-ERR idle for too long\r\n"); err != nil {
		t.Fatal(err)
	}
	r.take(charge("k", 1))
}
