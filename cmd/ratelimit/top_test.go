package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/console"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func namesFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "names.txt")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestTop_MergesReplicasAndResolvesNames(t *testing.T) {
	t.Parallel()
	policies := policyFile(t, mesh)
	args := []string{"top", "--timeout=1m", "--policies", policies, "--names", namesFile(t, "acme-inc\n")}
	for _, mode := range []string{"--shadow=false", "--shadow"} {
		s := startServe(t, nil, "--policies", policies, "--top", "--budget=10s", mode)
		conn := dial(t, s.GRPC, nil)
		for range 5 {
			if _, err := ask(t.Context(), conn, "pdftalk.ingest", "acme-inc"); err != nil {
				t.Fatal(err)
			}
		}
		for _, path := range []string{"/", "/top"} {
			if code, page := s.get(t, path); code != http.StatusOK || strings.Contains(page, "acme-inc") {
				t.Errorf("%s fails or shows the tenant:\n%s", path, page)
			}
		}
		args = append(args, s.Admin, "http://"+s.Admin) // A replica with two addresses counts once.
	}
	if got := ratelimit(t, append(args, "--json")...); got.code != exitOK ||
		!strings.Contains(got.out, `"count":4,"at_most":4,"descriptor":"tenant=acme-inc"`) {
		t.Errorf("--json: %+v", got)
	}
	off := startServe(t, nil, "--policies", policies)
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) }))
	defer other.Close()
	down := "unix:" + filepath.Join(t.TempDir(), "down")
	got := ratelimit(t, append(args, off.Admin, other.URL, down)...)
	for _, want := range []string{
		"from 2 of 5 replicas", "Start the service with --top", down + " is not included", other.URL + " is not included",
		"top consumers TOKENS AT MOST SHARE BUCKET 4 4 100.0% tenant=acme-inc",
		"most denied REQUESTS AT MOST SHARE BUCKET 3 3 100.0% tenant=acme-inc",
		"shadow denials REQUESTS AT MOST SHARE BUCKET 3 3 100.0% tenant=acme-inc",
	} {
		if got.code != exitFault || !strings.Contains(strings.Join(strings.Fields(got.out+got.errOut), " "), want) {
			t.Errorf("want exit code 1 and %q: %+v", want, got)
		}
	}
}

func TestTop_CountsTheAllowedRequestsOfAConcurrencyLimit(t *testing.T) {
	t.Parallel()
	policies := policyFile(t, `domain: mesh
policies:
  - {endpoint_id: slots, per: {tenant: {header: x-tenant}}, running: {limit: 3, for_at_most: 1h}, fail_mode: fail_closed}
  - {endpoint_id: both, per: {tenant: {header: x-tenant}}, cost: 2, running: {limit: 9, for_at_most: 1h}, `+inlineDaily+`}
`)
	s, address := startAPI(t, "--policies", policies, "--top")
	for range 5 {
		fetch(t, http.MethodPost, "http://"+address+"/v1/check",
			`{"domain": "mesh", "request": {"method": "GET", "url": "/", "headers": {"x-tenant": "acme"}}}`)
	}
	for id, want := range map[string]string{"slots": "3 3", "both": "6 6"} {
		got := ratelimit(t, "top", "--timeout=1m", "--policies", policies, "--names", namesFile(t, "acme\n"), "--policy", id, s.Admin)
		if want = "top consumers TOKENS AT MOST SHARE BUCKET " + want + " 100.0% tenant=acme"; !strings.Contains(strings.Join(strings.Fields(got.out), " "), want) {
			t.Errorf("%s: want %q: %+v", id, want, got)
		}
	}
	if got := ratelimit(t, "top", "--timeout=1m", "--policy", "typo", s.Admin); !strings.Contains(got.out, `No policy named "typo"`) {
		t.Errorf("the filter is not named: %+v", got)
	}
}

func TestTop_ResolvesPairsAndOddValues(t *testing.T) {
	policies := policyFile(t, `domain: d
shard_by: [tenant]
policies:
  - {endpoint_id: a, descriptor: [{key: tenant}, {key: user}], token_bucket: {rate: 1/s}, fail_mode: fail_closed}
  - {endpoint_id: b, descriptor: [{key: p, value: 'a\*'}, {key: tenant}], token_bucket: {rate: 1/s}, fail_mode: fail_closed}
  - {endpoint_id: c, descriptor: [{key: tenant, value: big}], token_bucket: {rate: 1/s}, fail_mode: fail_closed}
  - {endpoint_id: d, per: {tenant: client_address}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}
`)
	set, err := policy.Load(policy.Own, policies)
	if err != nil {
		t.Fatal(err)
	}
	names, err := console.OpenNames(namesFile(t, "# clients\n\nuser=7 tenant=acme\r\nx y==\n192.0.2.7/32\n"))
	if err != nil {
		t.Fatal(err)
	}
	for want, entries := range map[string][]policy.Entry{
		"tenant=acme user=7": {{Key: "tenant", Value: "acme"}, {Key: "user", Value: "7"}},
		"tenant=x y==":       {{Key: "p", Value: "a*"}, {Key: "tenant", Value: "x y=="}},
		"tenant=big":         {{Key: "tenant", Value: "big"}},

		"tenant=192.0.2.7/32": {{Key: policy.RouteKey, Value: "d"}, {Key: "tenant", Value: "192.0.2.7"}},
	} {
		m := evaluator.Lookup(set.Domain("d"), entries)[0]
		got, _ := names.Find(set, summary.Query{Domain: "d", Policy: m.Policy.Endpoint.ID}, top.Hash(m.Tokens.Key))
		if got.Descriptor != want {
			t.Errorf("got %q, want %q", got.Descriptor, want)
		}
	}
}
