package labtest_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestExpireServer_KeepsTheCA(t *testing.T) {
	certs := labtest.NewCertificates(t)
	roots := labtest.ClientConfig(t, certs).RootCAs
	labtest.ExpireServer(t, certs)
	pair, err := tls.LoadX509KeyPair(certs.ServerCertFile, certs.ServerKeyFile)
	if err != nil {
		t.Fatal(err)
	}
	var invalid x509.CertificateInvalidError
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots})
	if !errors.As(err, &invalid) || invalid.Reason != x509.Expired {
		t.Errorf("now: %v, want an expired certificate", err)
	}
	earlier := x509.VerifyOptions{Roots: roots, CurrentTime: pair.Leaf.NotAfter.Add(-time.Second)}
	if _, err := pair.Leaf.Verify(earlier); err != nil {
		t.Errorf("before it expired: %v", err)
	}
}
