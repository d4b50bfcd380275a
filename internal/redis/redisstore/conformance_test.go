package redisstore_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

func TestStore_Conforms(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	for name, n := range map[string]int{"one connection": 1, "three connections": 3} {
		t.Run(name, func(t *testing.T) {
			storetest.Run(t, func(t *testing.T) failure.Store {
				cfg := quick()
				cfg.Connections = n
				return run(t, at(t, server.URL()), cfg).serving()
			})
		})
	}
}

// TestStore_SpeaksEveryTransport checks each way to reach a server with the credentials it asks for.
func TestStore_SpeaksEveryTransport(t *testing.T) {
	t.Parallel()
	certs := labtest.NewCertificates(t)
	for name, c := range map[string]struct {
		server lab.Config
		access redisconn.Access
	}{
		"unix socket": {server: lab.Config{Unix: true}},
		"unix socket with password": {
			server: lab.Config{Unix: true, Password: "s3cret"}, access: redisconn.Access{Password: "s3cret"},
		},
		"tls with client certificate": {
			server: lab.Config{TLS: certs},
			access: redisconn.Access{
				CAFile: certs.CAFile, CertFile: certs.ClientCertFile, KeyFile: certs.ClientKeyFile,
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := labtest.NewServer(t, c.server)
			r := run(t, standalone(t, server.URL(), c.access), quick()).serving()
			if got := r.ask(); got != failure.CauseNone {
				t.Errorf("a call failed of %v: %+v", got, r.Stats().LastError)
			}
		})
	}
}
