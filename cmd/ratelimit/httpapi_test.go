package main

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func startAPI(t *testing.T, flags ...string) (s *service, address string) {
	t.Helper()
	s = startServe(t, nil, append(flags, "--http", "127.0.0.1:0", "--budget", "5s")...)
	return s, s.awaitLog(t, map[string]any{"message": "serving the HTTP API"})["http"].(string)
}

func apiBody(tenant, limit string) string {
	return fmt.Sprintf(`{"domain":"mesh","descriptors":[{"limit":%q,"entries":[
		{"key":"endpoint_id","value":"pdftalk.ingest"},{"key":"tenant","value":%q}]}]}`, limit, tenant)
}

// Each tenant makes one request by RLS and one by HTTP.
func TestHTTPAPI_AgreesWithRLSAndBucket(t *testing.T) {
	t.Parallel()
	redis := labtest.NewServer(t, lab.Config{})
	flags := []string{"--redis", redis.URL(), "--policies", policyFile(t, mesh+`overrides:
  - {policy: pdftalk.ingest, when: {tenant: [id-raised]}, limits: {pdftalk.ingest: 50}}
  - {when: {tenant: [id-friend]}, always: admit}
  - {when: {tenant: [id-abuser]}, always: deny}
`)}
	s, address := startAPI(t, flags...)
	for _, c := range []struct {
		tenant, sent, reason string
		always               policy.Always
		limit, remaining     int64
	}{
		{"id-plain", "", "ALLOWED", "", 2, 0},
		{"id-raised", "", "ALLOWED", "", 50, 48},
		{"id-hourly", "100/h", "ALLOWED", "", 100, 98},
		{"id-daily", "100/d", "ALLOWED", "", 100, 99}, // Another window has another bucket.
		{"id-friend", "", "ALLOWED", policy.Admit, 2, 2},
		{"id-abuser", "", "RATE_LIMITED", policy.Deny, 2, 2},
	} {
		sent := apiBody(c.tenant, c.sent)
		mustDecide(t, dial(t, s.GRPC, nil), "pdftalk.ingest", c.tenant, c.reason)
		if _, body := fetch(t, http.MethodPost, "http://"+address+"/v1/check", sent); !strings.Contains(body, c.reason) {
			t.Errorf("%s: %s, want %s", c.tenant, body, c.reason)
		}
		_, api := fetch(t, http.MethodPost, "http://"+address+"/v1/usage", sent)
		bucket := append([]string{"bucket", "--limit", c.sent, "endpoint_id=pdftalk.ingest", "tenant=" + c.tenant}, flags...)
		want := []usage.Descriptor{{Policies: []usage.Policy{{ID: "pdftalk.ingest", Always: c.always, Limits: []usage.Limit{
			{Name: "pdftalk.ingest", Algorithm: "sliding_window", Limit: c.limit, Remaining: c.remaining},
		}}}}}
		for _, text := range []string{api, `{"descriptors":[` + ratelimit(t, append(bucket, "--json")...).out + "]}"} {
			var got map[string][]usage.Descriptor
			err := json.Unmarshal([]byte(text), &got)
			if diff := cmp.Diff(want, got["descriptors"], cmpopts.IgnoreFields(usage.Limit{}, "ResetSeconds")); diff != "" {
				t.Errorf("%s: %v (-want +got):\n%s", c.tenant, err, diff)
			}
		}
		words := map[policy.Always]string{policy.Admit: "always allow", policy.Deny: "always deny"}[c.always]
		if c.always != "" && !strings.Contains(ratelimit(t, bucket...).out, words) {
			t.Errorf("bucket does not say %s", words)
		}
	}
	redis.Kill()
	for _, path := range []string{"/v1/usage", "/v1/check"} {
		code, body := fetch(t, http.MethodPost, "http://"+address+path, apiBody("id-new", ""))
		if code != http.StatusServiceUnavailable {
			t.Errorf("without Redis, %s answers %d %s", path, code, body)
		}
	}
	kit.WantNotLogged(t, s.Process, "id-")
	if _, metrics := s.get(t, "/metrics"); strings.Contains(metrics, "id-") {
		t.Error("an identity is in the metrics")
	}
}

func TestHTTPAPI_NeedsClientCertificateAndToken(t *testing.T) {
	t.Parallel()
	certs := labtest.NewCertificates(t)
	s, address := startAPI(t, "--policies", policyFile(t, mesh), "--http-token-file", passwordFile(t, "s3cret"),
		"--grpc-cert", certs.ServerCertFile, "--grpc-key", certs.ServerKeyFile, "--grpc-client-ca", certs.CAFile)
	known, anonymous := labtest.ClientConfig(t, certs), labtest.ClientConfig(t, certs)
	anonymous.Certificates = nil
	for _, c := range []struct {
		config *tls.Config
		token  string
		want   int // 0 for no response
	}{{known, "s3cret", 200}, {known, "wrong", 401}, {anonymous, "s3cret", 0}} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+address+"/v1/check",
			strings.NewReader(apiBody(tenant, "")))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+c.token)
		code := 0
		got, err := (&http.Transport{TLSClientConfig: c.config, ForceAttemptHTTP2: true}).RoundTrip(r)
		if err == nil {
			code = got.StatusCode
			got.Body.Close()
		}
		if code != c.want {
			t.Errorf("status %d (%v), want %d", code, err, c.want)
		}
	}
	s.awaitMetric(t, `ratelimit_http_rejections_total{reason="unauthorized"}`, 1)
	s.awaitMetric(t, `ratelimit_http_rejections_total{reason="tls"}`, 1)
}

func TestHTTPAPI_FinishesRequestsOnShutdown(t *testing.T) {
	t.Parallel()
	s, address := startAPI(t, "--policies", policyFile(t, mesh), "--drain-delay", "0s", "--shutdown-timeout", "1m")
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answers, body := bufio.NewReader(conn), apiBody(tenant, "")
	expect := func(code int) {
		t.Helper()
		got, err := http.ReadResponse(answers, nil)
		if err != nil || got.StatusCode != code {
			t.Fatalf("got %v, %v, want %d", got, err, code)
		}
		got.Body.Close()
	}
	fmt.Fprintf(conn, "POST /v1/check HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n", len(body))
	expect(http.StatusContinue)
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	labtest.Eventually(t, "the port closes", func() bool {
		other, err := net.Dial("tcp", address)
		if err == nil {
			other.Close()
		}
		return err != nil
	})
	fmt.Fprint(conn, body)
	expect(http.StatusOK)
	s.exited(t)
}
