package labtest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// NewCertificates makes a CA and both pairs in a directory of the test.
func NewCertificates(t testing.TB) *lab.Certificates {
	t.Helper()
	dir := t.TempDir()
	ca := newAuthority(t)
	c := &lab.Certificates{
		CAFile:         filepath.Join(dir, "ca.crt"),
		ServerCertFile: filepath.Join(dir, "server.crt"), ServerKeyFile: filepath.Join(dir, "server.key"),
		ClientCertFile: filepath.Join(dir, "client.crt"), ClientKeyFile: filepath.Join(dir, "client.key"),
	}
	writePEM(t, c.CAFile, "CERTIFICATE", ca.cert.Raw)
	writeKey(t, caKeyFile(c), ca.key)
	ca.issue(t, "server", time.Now().Add(lifetime), c.ServerCertFile, c.ServerKeyFile)
	ca.issue(t, "client", time.Now().Add(lifetime), c.ClientCertFile, c.ClientKeyFile)
	return c
}

func caKeyFile(c *lab.Certificates) string { return filepath.Join(filepath.Dir(c.CAFile), "ca.key") }

// ExpireServer replaces the certificate of the server by one that has expired. A running server has to read it first.
// The certificates must be from NewCertificates.
func ExpireServer(t testing.TB, c *lab.Certificates) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(c.CAFile, caKeyFile(c))
	if err != nil {
		t.Fatal(err)
	}
	ca := authority{cert: pair.Leaf, key: pair.PrivateKey}
	ca.issue(t, "server", time.Now().Add(-time.Minute), c.ServerCertFile, c.ServerKeyFile)
}

// ClientConfig trusts the CA and presents the client's certificate.
func ClientConfig(t testing.TB, c *lab.Certificates) *tls.Config {
	t.Helper()
	config, err := c.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	return config
}

// lifetime is that of certificates that have not expired.
const lifetime = 24 * time.Hour

type authority struct {
	cert *x509.Certificate
	key  crypto.PrivateKey
}

func newAuthority(t testing.TB) authority {
	t.Helper()
	template := newTemplate("test CA")
	template.IsCA, template.BasicConstraintsValid = true, true
	template.KeyUsage = x509.KeyUsageCertSign
	key := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return authority{cert: cert, key: key}
}

func (a authority) issue(t testing.TB, name string, end time.Time, certFile, keyFile string) {
	t.Helper()
	template := newTemplate(name)
	template.NotAfter = end
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	template.DNSNames = []string{"localhost"}
	template.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}
	key := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		t.Fatal(err)
	}
	writePEM(t, certFile, "CERTIFICATE", der)
	writeKey(t, keyFile, key)
}

func writeKey(t testing.TB, keyFile string, key crypto.PrivateKey) {
	t.Helper()
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	writePEM(t, keyFile, "PRIVATE KEY", secret)
}

func newTemplate(name string) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(lifetime),
	}
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func writePEM(t testing.TB, path, kind string, der []byte) {
	t.Helper()
	data := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}
