package lab

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
)

// Certificates are the PEM files of a CA, and of a server and a client whose certificates it has signed. Servers ask
// their clients, and each other, for a certificate of the CA.
type Certificates struct {
	CAFile string
	// ServerCertFile must be good for 127.0.0.1, and for clients as well: replicas and Sentinels present it.
	ServerCertFile, ServerKeyFile string
	ClientCertFile, ClientKeyFile string
}

// ClientConfig trusts the CA and presents the client's certificate. It is nil for a nil receiver.
func (c *Certificates) ClientConfig() (*tls.Config, error) {
	if c == nil {
		return nil, nil
	}
	pair, err := tls.LoadX509KeyPair(c.ClientCertFile, c.ClientKeyFile)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	ca, err := os.ReadFile(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, errors.New("lab: no certificate in the CA file")
	}
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}, nil
}

// lines make a server speak TLS only, at port. A nil receiver means plain text.
func (c *Certificates) lines(port string) []string {
	if c == nil {
		return []string{"port " + port}
	}
	return []string{
		"port 0", "tls-port " + port, "tls-replication yes", "tls-ca-cert-file " + quoted(c.CAFile),
		"tls-cert-file " + quoted(c.ServerCertFile), "tls-key-file " + quoted(c.ServerKeyFile),
	}
}
