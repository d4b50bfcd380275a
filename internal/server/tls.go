package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

// tlsConfig returns the TLS settings of a port that speaks this ALPN protocol, or nil for plain text.
func (s *Server) tlsConfig(protocol string) (*tls.Config, error) {
	if s.cfg.GRPCCert == "" {
		return nil, nil
	}
	if s.certificates == nil {
		s.certificates = &certificates{cfg: &s.cfg, log: s.log}
		if err := s.certificates.load(); err != nil {
			return nil, err
		}
		telemetry.WatchCertificate(s.registry, func() time.Time { return s.certificates.state().NotAfter })
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{protocol},
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			config := s.certificates.current().Clone()
			config.NextProtos = []string{protocol}
			return config, nil
		},
	}, nil
}

// certificates are the files of --grpc-cert, --grpc-key and --grpc-client-ca. They are read again when one has changed.
type certificates struct {
	cfg *Config
	log zerolog.Logger

	mu       sync.Mutex
	modified [3]time.Time
	config   *tls.Config
	inUse    problems.Certificate
}

// current returns the newest certificates that can be used.
func (c *certificates) current() *tls.Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.config
}

func (c *certificates) state() problems.Certificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.inUse
}

// refresh loads the files if they have changed. The caller holds c.mu.
func (c *certificates) refresh() {
	if c.modified == c.lastModified() {
		return
	}
	if err := c.load(); err != nil {
		c.inUse.Rejected = err.Error()
		c.log.Error().Err(err).Msg("new certificates cannot be used, the old ones stay")
	}
}

// lastModified returns when each file changed; the zero time for one that is not there.
func (c *certificates) lastModified() (times [3]time.Time) {
	for i, path := range [...]string{c.cfg.GRPCCert, c.cfg.GRPCKey, c.cfg.GRPCClientCA} {
		if info, err := os.Stat(path); err == nil {
			times[i] = info.ModTime()
		}
	}
	return times
}

func (c *certificates) load() error {
	c.modified = c.lastModified()
	pair, err := tls.LoadX509KeyPair(c.cfg.GRPCCert, c.cfg.GRPCKey)
	if err != nil {
		return fmt.Errorf("--grpc-cert, --grpc-key: %w", err)
	}
	// Envoy uses TLS 1.2 for its upstreams unless it is told otherwise.
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}
	if c.cfg.GRPCClientCA != "" {
		if config.ClientCAs, err = ReadAuthorities("--grpc-client-ca", c.cfg.GRPCClientCA); err != nil {
			return err
		}
		config.ClientAuth = tls.RequireAndVerifyClientCert
	}
	c.config = config
	c.inUse = problems.Certificate{NotBefore: pair.Leaf.NotBefore.UTC(), NotAfter: pair.Leaf.NotAfter.UTC()}
	return nil
}

// ReadAuthorities reads a file of certificates. The flag is for the error.
func ReadAuthorities(flag, path string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s: %s holds no PEM certificate", flag, path)
	}
	return pool, nil
}
