//go:build slow

// Package connect_test compares how the service and the commands connect to Redis, with right and with wrong settings.
package connect_test

import (
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	policies = `{domain: shop, policies: [{endpoint_id: api, descriptor: [{key: tenant}], token_bucket: {rate: 1000/s}, fail_mode: fail_closed}]}`
	password = "the-password"
)

// recorder is a TLS server that reads the first command of each connection.
type recorder struct {
	address                 string
	isRejected, hasPassword atomic.Bool
}

func newRecorder(t *testing.T, c *lab.Certificates) *recorder {
	pair, err := tls.LoadX509KeyPair(c.ServerCertFile, c.ServerKeyFile)
	kit.Check(t, err)
	r := &recorder{}
	r.address = labtest.NewListener(t, func(conn net.Conn) {
		command := make([]byte, 4096)
		n, err := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}}).Read(command)
		if strings.Contains(string(command[:n]), password) {
			r.hasPassword.Store(true)
		}
		if err != nil && strings.Contains(err.Error(), "bad certificate") {
			r.isRejected.Store(true)
		}
	}).Addr()
	return r
}

func TestCommands_SendPasswordsOnlyToAVerifiedServer(t *testing.T) {
	t.Parallel()
	trusted, stranger, expired := labtest.NewCertificates(t), labtest.NewCertificates(t), labtest.NewCertificates(t)
	labtest.ExpireServer(t, expired)
	file := kit.TempFile(t, "policies.yaml", policies)
	set := labtest.NewSentinel(t, lab.Config{Replicas: lab.None, Sentinels: 1})
	commands := []string{
		"serve --drain-delay 0s --grpc 127.0.0.1:0 --admin 127.0.0.1:0 --policies " + file,
		"preflight --timeout 1m --admin-username operator",
		"bucket tenant=acme --policies " + file,
		"console " + kit.Address(t) + " --listen 127.0.0.1:0 --policies " + file,
		"drill --attach --inject true",
	}
	check := func(name string, c *lab.Certificates, kind, flags string, wantPassword bool) {
		for _, command := range commands {
			if strings.HasPrefix(command, "drill") && !strings.Contains(flags, "sentinel://") {
				continue // It attaches only to Sentinels.
			}
			t.Run(name+"/"+strings.Fields(command)[0], func(t *testing.T) {
				r := newRecorder(t, c)
				p := kit.Start(t, lab.Command{
					Path: kit.Binary(t), Args: strings.Fields(command + " " + strings.Replace(flags, "ADDRESS", r.address, 1)),
					Env: []string{"RATELIMIT_" + strings.ToUpper(kind) + "_PASSWORD=" + password, "RATELIMIT_ADMIN_PASSWORD=" + password},
				})
				labtest.Eventually(t, "a handshake", func() bool { return r.isRejected.Load() || r.hasPassword.Load() })
				if strings.HasPrefix(command, "preflight") { // It has a connection for each ACL user.
					<-p.Done()
				}
				kit.Check(t, p.Kill())
				if got := r.hasPassword.Load(); got != wantPassword {
					t.Errorf("the server has the password: %t, want %t", got, wantPassword)
				}
			})
		}
	}

	for _, server := range []struct{ name, kind, url string }{
		{"one server", "redis", "redis://ADDRESS"},
		{"a Cluster", "redis", "cluster://ADDRESS"},
		{"a Sentinel", "sentinel", "sentinel://ADDRESS/mymaster"},
		{"its master", "redis", set.URL() + " --redis-nat " + set.Data()[0].Addr() + "=ADDRESS"},
	} {
		for _, anyName := range []bool{false, true} {
			name := fmt.Sprint(server.name, "/any name ", anyName)
			flags := fmt.Sprintf("--redis %s --%[2]s-tls --%[2]s-any-name=%[3]t --%[2]s-ca ", server.url, server.kind, anyName)
			check(name+"/trusted", trusted, server.kind, flags+trusted.CAFile, true)
			check(name+"/untrusted", stranger, server.kind, flags+trusted.CAFile, false)
			check(name+"/expired", expired, server.kind, flags+expired.CAFile, false)
		}
	}
	check("only for the dialed address", trusted, "sentinel", "--redis sentinel://127.0.0.9:1/mymaster "+
		"--redis-nat 127.0.0.9:1=ADDRESS --sentinel-tls --sentinel-ca "+trusted.CAFile, false)
}
