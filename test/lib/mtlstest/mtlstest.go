// Package mtlstest has what the tests of mTLS between Envoy and the service share.
package mtlstest

import (
	"io"
	"net"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// InstallCertificates puts tls.crt, tls.key and ca.crt of a new CA into the directories of the service and of Envoy, in
// place of those that are there. Both certificates have the name localhost.
func InstallCertificates(t testing.TB, service, envoy string) {
	t.Helper()
	c := labtest.NewCertificates(t)
	for to, from := range map[string]string{
		service + "/tls.crt": c.ServerCertFile, service + "/tls.key": c.ServerKeyFile, service + "/ca.crt": c.CAFile,
		envoy + "/tls.crt": c.ClientCertFile, envoy + "/tls.key": c.ClientKeyFile, envoy + "/ca.crt": c.CAFile,
	} {
		kit.Write(t, to, kit.Read(t, from))
	}
}

// Relay returns an address that leads to another, and a function that closes the connections that are open.
func Relay(t testing.TB, target string) (address string, disconnect func()) {
	t.Helper()
	var open sync.Map
	listener := labtest.NewListener(t, func(from net.Conn) {
		defer from.Close()
		open.Store(from, nil)
		if to, err := net.Dial("tcp", target); err == nil {
			go func() { _, _ = io.Copy(to, from); to.Close() }()
			_, _ = io.Copy(from, to)
		}
	})
	return listener.Addr(), func() {
		for conn := range open.Range {
			conn.(net.Conn).Close()
		}
	}
}
