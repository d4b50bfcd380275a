package main

import (
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// connect opens connections that say nothing.
func connect(t *testing.T, address string, n int) {
	t.Helper()
	for range n {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
	}
}

// A lower stream limit would make gRPC reset the streams that Envoy opens before it has read the settings.
func TestServe_BoundsBytesAndAllowsTheStreamsOfAGeneratedCluster(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	conn, err := net.Dial("tcp", s.GRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte(http2.ClientPreface)); err != nil {
		t.Fatal(err)
	}
	framer := http2.NewFramer(conn, conn)
	if err := framer.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	got := map[http2.SettingID]uint32{}
	for isAck := false; !isAck; {
		frame, err := framer.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if settings, ok := frame.(*http2.SettingsFrame); ok {
			isAck = settings.IsAck()
			_ = settings.ForeachSetting(func(s http2.Setting) error { got[s.ID] = s.Val; return nil })
		}
	}
	want := map[http2.SettingID]uint32{
		http2.SettingInitialWindowSize: 16 << 10, http2.SettingMaxFrameSize: 16 << 10, http2.SettingMaxHeaderListSize: 128 << 10,
		http2.SettingMaxConcurrentStreams: 65536,
	}
	if !maps.Equal(got, want) {
		t.Errorf("the settings are %v, want %v", got, want)
	}
}

// An error would let the request pass an Envoy without failure_mode_deny.
func TestServe_AnswersAMessageOfAnySize(t *testing.T) {
	t.Parallel()
	conn := dial(t, startServe(t, nil, "--policies", policyFile(t, mesh)).GRPC, nil)
	for size, want := range map[int]string{20_000: "none", 2 << 20: "none", 5 << 20: "invalid_request"} {
		name := strings.Repeat("x", size)
		for range 2 {
			if _, err := ask(t.Context(), conn, "pdftalk.ingest", name); err != nil {
				t.Fatalf("%d bytes: %v", size, err)
			}
		}
		got := mustDecide(t, conn, "pdftalk.ingest", name, "RATE_LIMITED")
		if cause := got.GetDynamicMetadata().AsMap()["cause"]; cause != want {
			t.Errorf("%d bytes are denied with the cause %v, want %s", size, cause, want)
		}
	}
}

func TestServe_OffersHealthAndReflection(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	conn := dial(t, s.GRPC, nil)
	for _, name := range []string{"", "envoy.service.ratelimit.v3.RateLimitService"} {
		got, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: name})
		if err != nil || got.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
			t.Errorf("health of %q = %v, %v, want SERVING", name, got, err)
		}
	}
	stream, err := grpc_reflection_v1.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&grpc_reflection_v1.ServerReflectionRequest{
		MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_ListServices{},
	}); err != nil {
		t.Fatal(err)
	}
	got, err := stream.Recv()
	if err != nil || !strings.Contains(got.String(), "envoy.service.ratelimit.v3.RateLimitService") {
		t.Errorf("reflection lists %v, %v", got, err)
	}
}

func TestHealth_AsksTheService(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--drain-delay", "1h")
	if got := ratelimit(t, "health", "--grpc", s.GRPC); got.code != 0 || got.out != "serving\n" {
		t.Errorf("exit code %d, stdout %q, stderr %q, want 0", got.code, got.out, got.errOut)
	}
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.awaitLog(t, map[string]any{"message": "draining"})
	if got := ratelimit(t, "health", "--grpc", s.GRPC); got.code != 1 || !strings.Contains(got.errOut, "NOT_SERVING") {
		t.Errorf("while draining: exit code %d, stderr %q, want 1", got.code, got.errOut)
	}
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.exited(t)
	if got := ratelimit(t, "health", "--grpc", s.GRPC); got.code != 1 {
		t.Errorf("after the stop: exit code %d, want 1", got.code)
	}
}

func TestServe_ListensOnAUnixSocket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	flags := []string{"--policies", policyFile(t, mesh), "--grpc", "unix:" + path}
	first := startServe(t, nil, flags...)
	mustDecide(t, dial(t, "unix:"+path, nil), "pdftalk.ingest", tenant, "ALLOWED")
	if got := ratelimit(t, append([]string{"serve", "--admin", "127.0.0.1:0"}, flags...)...); got.code != 1 ||
		!strings.Contains(got.errOut, "another process listens") {
		t.Errorf("a second server on the socket: exit code %d, stderr %q", got.code, got.errOut)
	}
	if err := first.Kill(); err != nil { // leaves the socket behind
		t.Fatal(err)
	}
	if _, err := os.Lstat(path); err != nil {
		t.Fatal(err)
	}
	startServe(t, nil, flags...)
	mustDecide(t, dial(t, "unix:"+path, nil), "pdftalk.ingest", tenant, "ALLOWED")
}

func TestServe_RemovesNoFileThatIsNoSocket(t *testing.T) {
	t.Parallel()
	policies := policyFile(t, mesh)
	got := ratelimit(t, "serve", "--policies", policies, "--admin", "127.0.0.1:0", "--grpc", "unix:"+policies)
	if got.code != 1 || !strings.Contains(got.errOut, "--grpc") {
		t.Errorf("exit code %d, stderr %q", got.code, got.errOut)
	}
	if _, err := os.Stat(policies); err != nil {
		t.Error(err)
	}
}

func TestServe_SpeaksMutualTLSAndRotatesCertificates(t *testing.T) {
	t.Parallel()
	certs, next := labtest.NewCertificates(t), labtest.NewCertificates(t)
	dir := t.TempDir()
	cert, key, ca := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")
	install := func(c *lab.Certificates) {
		t.Helper()
		for to, from := range map[string]string{cert: c.ServerCertFile, key: c.ServerKeyFile, ca: c.CAFile} {
			text, err := os.ReadFile(from)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(to, text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	install(certs)
	s := startServe(t, nil, "--policies", policyFile(t, mesh),
		"--grpc-cert", cert, "--grpc-key", key, "--grpc-client-ca", ca)
	mustDecide(t, dial(t, s.GRPC, credentials.NewTLS(labtest.ClientConfig(t, certs))), "elsewhere", tenant, "ALLOWED")

	anonymous := labtest.ClientConfig(t, certs)
	anonymous.Certificates = nil
	for name, creds := range map[string]credentials.TransportCredentials{
		"without a certificate": credentials.NewTLS(anonymous), "in plain text": nil,
	} {
		if _, err := ask(t.Context(), dial(t, s.GRPC, creds), "elsewhere", tenant); status.Code(err) != codes.Unavailable {
			t.Errorf("%s: %v, want UNAVAILABLE", name, err)
		}
	}

	if err := os.WriteFile(key, []byte("not a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	mustDecide(t, dial(t, s.GRPC, credentials.NewTLS(labtest.ClientConfig(t, certs))), "elsewhere", tenant, "ALLOWED")
	s.awaitLog(t, map[string]any{"level": "error", "message": "new certificates cannot be used, the old ones stay"})
	install(next)
	mustDecide(t, dial(t, s.GRPC, credentials.NewTLS(labtest.ClientConfig(t, next))), "elsewhere", tenant, "ALLOWED")
	if _, err := ask(t.Context(), dial(t, s.GRPC, credentials.NewTLS(labtest.ClientConfig(t, certs))), "elsewhere", tenant); err == nil {
		t.Error("the old client certificate is still let in")
	}
}
