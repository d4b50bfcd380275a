package httpapi

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestRejections_AreEachCountedOnce(t *testing.T) {
	run(t, func(f *fixture) {
		f.post("check", body("open"), 200)
		f.post("check", body("open"), 429)
		f.post("check", "{}", 400)
		f.post("check", strings.Repeat(" ", maxBody+1), 413)
		f.send(identity, "{}")
		f.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/check", nil))
		f.hangs = true
		f.post("usage", body("api"), 503, "Redis")
		f.cfg.Usage.Throttle = usage.NewThrottle(0)
		f.post("usage", body("api"), 503, "too many reads")
		f.cfg.Policies = func() *policy.Set { return nil }
		f.post("check", body("api"), 503)
		f.header.Set("Origin", "null")
		f.post("check", body("api"), 403)
		f.cfg.TokenFile, f.cfg.TokenFileFailed = filepath.Join(f.t.TempDir(), "tokens"), func(error) {}
		f.post("check", body("api"), 503)
		if err := os.WriteFile(f.cfg.TokenFile, []byte("#!read-only token"), 0o600); err != nil {
			f.t.Fatal(err)
		}
		f.post("check", body("api"), 401)
		f.header.Set("Authorization", "Bearer token")
		f.post("check", body("api"), 403, "read-only")
		f.cfg.Policies, f.cfg.Panicked = nil, func(any, []byte) {}
		f.post("check", body("api"), 500)

		want := map[string]uint64{}
		for why := range rejectionCodes {
			want[string(why)] = 1
		}
		want["tls"], want["malformed"] = 0, 0
		if diff := cmp.Diff(want, f.Rejections()); diff != "" {
			f.t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestRejections_IncludeThoseOfTheServer(t *testing.T) {
	h := must(New(Config{}))
	server := httptest.NewUnstartedServer(h)
	server.Config.MaxHeaderBytes, server.Config.ErrorLog = 1, log.New(io.Discard, "", 0)
	h.Watch(server.Config)
	closed, watch := make(chan struct{}), server.Config.ConnState
	server.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if watch(c, state); state == http.StateClosed {
			closed <- struct{}{}
		}
	}
	server.StartTLS()
	defer server.Close()

	const valid = "GET /openapi.yaml HTTP/1.1\r\nHost: a\r\n"
	dial := func() net.Conn { return must(net.Dial("tcp", server.Listener.Addr().String())) }
	secure := func() net.Conn { return tls.Client(dial(), &tls.Config{InsecureSkipVerify: true}) }
	send := func(conn net.Conn, text string) {
		fmt.Fprint(conn, text)
		_, _ = io.Copy(io.Discard, conn)
		conn.Close()
		<-closed
	}
	dial().Close()
	<-closed
	send(secure(), valid+"\r\n"+valid+"Connection: close\r\n\r\n")
	send(dial(), valid+"\r\n")
	send(secure(), "nonsense\r\n\r\n")
	send(secure(), valid+"X: "+strings.Repeat("x", 8<<10)+"\r\n\r\n")

	got := h.Rejections()
	maps.DeleteFunc(got, func(_ string, n uint64) bool { return n == 0 })
	if diff := cmp.Diff(map[string]uint64{"tls": 1, "malformed": 2}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
