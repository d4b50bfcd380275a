package telemetry_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

func TestHandshakes_FailOnlyForCallersThatKeepTrying(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"a TCP probe":       {err: io.EOF},
		"one that resets":   {err: &net.OpError{Op: "read", Err: syscall.ECONNRESET}},
		"one that is quiet": {err: &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}},
		"HTTP/1":            {err: tls.RecordHeaderError{RecordHeader: [5]byte([]byte("GET /"))}},
		"HTTP/2":            {tls.RecordHeaderError{RecordHeader: [5]byte([]byte("PRI *"))}, "from 192.0.2.1: the caller uses no TLS"},
		"an alert":          {&net.OpError{Op: "remote error", Err: errors.New("tls: expired certificate")}, "expired certificate"},
		"no certificate":    {errors.New("tls: client didn't provide a certificate"), "provide a certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := telemetry.NewHandshakes(prometheus.NewRegistry())
				for i := range 6 {
					if h.Failing() != nil {
						t.Fatalf("they are failing after only %d s", i)
					}
					h.Failed(&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, c.err)
					time.Sleep(time.Second)
				}
				if got := h.Failing(); (got == nil) != (c.want == "") || got != nil && !strings.Contains(got.Error, c.want) {
					t.Errorf("got %+v, want %q", got, c.want)
				}
				if time.Sleep(15 * time.Second); h.Failing() != nil {
					t.Error("they are still failing")
				}
			})
		})
	}
}
