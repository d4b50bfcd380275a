package telemetry

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// A Streak lasts if it has gone on for failingAfter, without a pause of failingPause. Envoy tries again with each
// health check, and other callers with each request.
const (
	failingAfter = 5 * time.Second
	failingPause = 15 * time.Second
)

// Streak is the time of failures that have followed each other closely.
type Streak struct {
	Since time.Time `json:"since"`
	Last  time.Time `json:"last"`
}

// extended returns the streak after one more failure.
func (s Streak) extended(now time.Time) Streak {
	if now.Sub(s.Last) > failingPause {
		s.Since = now
	}
	return Streak{Since: s.Since, Last: now}
}

func (s Streak) lasts(now time.Time) bool {
	return now.Sub(s.Last) <= failingPause && s.Last.Sub(s.Since) >= failingAfter
}

// Handshakes notices callers that cannot connect to the gRPC port because of TLS. It is safe for concurrent use.
type Handshakes struct {
	failed prometheus.Counter

	mu     sync.Mutex
	streak FailedHandshakes
}

// FailedHandshakes is a streak of them.
type FailedHandshakes struct {
	Streak
	// Error is that of the last one, with the address of its caller.
	Error string `json:"error"`
}

// NewHandshakes returns a Handshakes that counts in reg.
func NewHandshakes(reg prometheus.Registerer) *Handshakes {
	return &Handshakes{failed: failedHandshakesTotal.counterVec(reg).WithLabelValues()}
}

// Failed is intake.Config.OnFailedHandshake.
func (h *Handshakes) Failed(from net.Addr, err error) {
	text, isCaller := describeHandshake(err)
	if !isCaller {
		return
	}
	if tcp, ok := from.(*net.TCPAddr); ok {
		text = fmt.Sprintf("from %v: %s", tcp.IP, text)
	}
	h.failed.Inc()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.streak = FailedHandshakes{h.streak.extended(time.Now().UTC()), text}
}

// describeHandshake returns false for the errors of TCP probes, and of peers that speak neither TLS nor HTTP/2.
func describeHandshake(err error) (text string, isCaller bool) {
	if record, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return "the caller uses no TLS, but this port needs it", bytes.HasPrefix(record.RecordHeader[:], []byte("PRI "))
	}
	text = fmt.Sprintf("%.300s", err) // It can quote what the peer has sent.
	if alert, ok := errors.AsType[*net.OpError](err); ok {
		return "the caller rejects the handshake: " + text, alert.Op == "remote error"
	}
	return text, !strings.HasSuffix(text, "EOF")
}

// Failing returns nil unless handshakes keep failing.
func (h *Handshakes) Failing() *FailedHandshakes {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.streak.lasts(time.Now()) {
		return nil
	}
	return new(h.streak)
}

// WatchCertificate exports when the certificate of the service expires.
func WatchCertificate(reg prometheus.Registerer, expiry func() time.Time) {
	reg.MustRegister(collector(func(emit emit) { emit(certificateExpiry, float64(expiry().Unix())) }))
}
