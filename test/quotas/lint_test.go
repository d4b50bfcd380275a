//go:build slow

package quotas_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"testing"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Parts of the example.
const (
	theInput    = `\{"@type": \S+HttpRequestHeaderMatchInput, header_name: x-tenant\}`
	theFallback = `fallback_rate_limit: \{token_bucket: .*`
	theSettings = `( +)reporting_interval: 5s`
)

// sound makes the example one in which lint finds nothing, and all requests are refused.
var sound = []string{
	theLimit + `\s+fail_mode: fail_open`, "always: deny",
	theFallback, "fallback_rate_limit: {token_bucket: {max_tokens: 2, tokens_per_fill: 1, fill_interval: 3600s}}",
	"---\n", `---
- {name: identity, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation, mutations: {request_mutations: [{append: {header: {key: x-tenant, value: acme}}}]}}}
- {name: claims, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.set_metadata.v3.Config, metadata: [{metadata_namespace: claims, value: {id: acme}}]}}
`,
}

// matching puts the bucket behind a predicate on the method, with more fields beside its action.
func matching(method, more string) []string {
	return []string{`(?s)on_no_match:\n        action:(.*)`, `matcher_list:
       matchers:
       - predicate: {single_predicate: {value_match: {exact: ` + method + `}, input: {name: method, typed_config: {"@type": type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput, header_name: ":method"}}}}
         on_match:
          ` + more + `
          action: &bucket$1`, `\n {10}(name: bucket|typed_config:)`, "\n           $1"}
}

// Each variant has one finding or none, and a real Envoy then answers as that says. Those without one are the remedies.
var variants = []struct {
	name, check string
	status      int  // 0 for no answer
	expired     bool // the server has assigned something, and is gone
	edits       []string
}{
	{"sound", "", 429, false, nil},
	{"sound, after the assignment", "", 429, true, nil},
	{"shadow", "", 200, false, []string{"always: deny", "$0\n    shadow: true"}},
	{"token bucket at first", "quota-crash", 0, false, []string{theSettings, "$0\n${1}no_assignment_behavior: {fallback_rate_limit: {token_bucket: {max_tokens: 5, fill_interval: 1s}}}"}},
	{"short interval", "quota-fallback", 200, true, []string{"3600s", "0.9s"}},
	{"per unit", "quota-fallback", 200, true, []string{theFallback, "fallback_rate_limit: {requests_per_time_unit: {requests_per_time_unit: 1, time_unit: HOUR}}"}},
	{"reuse", "quota-fallback", 200, true, []string{theFallback, "reuse_last_assignment: {}"}},
	{"no timeout", "quota-fallback", 200, true, []string{"expired_assignment_behavior_timeout.*", ""}},
	{"no fallback", "quota-fallback", 200, true, []string{"(?s)expired_assignment_behavior:.*", ""}},
	{"not enforced", "quota-trial", 429, false, []string{"rlqs_server", "filter_enforced: {default_value: {numerator: 0}}\n    $0"}},
	{"not enabled", "quota-trial", 429, false, []string{"rlqs_server", "filter_enabled: {default_value: {numerator: 0}}\n    $0"}},
	{"preview", "quota-trial quota-dropped", 429, false, matching("GET", "keep_matching: true")},
	{"no id", "quota-id", 200, false, []string{`(?s)bucket_id_builder:.*x-tenant\}`, ""}},
	{"metadata", "quota-id", 200, false, []string{theInput, `{"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DynamicMetadataInput, filter: claims, path: [{key: id}]}`}},
	{"CEL", "quota-id", 200, false, []string{theInput, `{"@type": type.googleapis.com/xds.type.matcher.v3.HttpAttributesCelMatchInput}`}},
	{"missing header", "quota-dropped", 200, false, []string{"- .name: identity.*", ""}},
	{"no matcher", "quota-dropped", 200, false, matching("PUT", "")},
	{"a bucket for the rest", "", 429, false, append(matching("PUT", ""), "$", "      on_no_match: {action: *bucket}\n")},
	{"path", "quota-buckets", 200, false, []string{"header_name: x-tenant", `header_name: ":path"`}},
	{"costs", "quota-policy", 429, false, []string{"always: deny", "token_bucket: {rate: 100000/s, burst: 100000}\n    fail_mode: fail_open\n    charge: after_response"}},
	{"misspelt key", "no-policy", 200, false, []string{"key: tenant", "key: tennant"}},
}

func TestLint_FindsWhatEnvoyDoes(t *testing.T) {
	tried := map[string]bool{}
	for _, v := range variants {
		tried[v.check] = true
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			policies, filter := example(t, slices.Concat(sound, v.edits)...)
			var e envoy
			switch {
			case v.expired:
				e = afterAnAssignment(t, filter)
			case v.status == 0:
				e = startEnvoy(t, filter, "127.0.0.1:1") // No assignment comes.
			default:
				e = startEnvoy(t, filter, labtest.NewService(t, lab.ServiceConfig{Policies: policies}).GRPC)
			}
			if found := findings(t, kit.TempFile(t, "policies.yaml", policies), e.config); found != "["+v.check+"]" {
				t.Errorf("lint finds %s, want [%s]", found, v.check)
			}
			e.await(t, v.status, 200)
		})
	}
	remedies := regexp.MustCompile(`"(quota-[a-z]+)":`).FindAllStringSubmatch(kit.Read(t, "../../internal/commands/lint/checks.go"), -1)
	if len(remedies) == 0 {
		t.Error("checks.go has no remedy for a check of RLQS")
	}
	for _, row := range remedies {
		if !tried[row[1]] {
			t.Errorf("no variant proves %s", row[1])
		}
	}
}

func TestLint_FindsNothingInTheCompleteExample(t *testing.T) {
	// It has no route for the policy "default".
	if found := findings(t, "../../envoy/policies", "../../deploy/envoy/quotas.yaml"); found != "[unused-policy]" {
		t.Errorf("lint finds %s", found)
	}
}

func findings(t *testing.T, policies, config string) string {
	t.Helper()
	set, err := policy.Load(policy.Own, policies)
	if err != nil {
		t.Fatal(err)
	}
	report, err := lint.Run(lint.Config{Files: []string{config}, Policies: set})
	if err != nil {
		t.Fatal(err)
	}
	var checks []string
	for _, r := range report.Results {
		if r.Reason == "" || r.Remedy == "" {
			t.Errorf("a finding needs a reason and a remedy: %+v", r)
		}
		checks = append(checks, r.Check)
	}
	return fmt.Sprint(checks)
}

// await waits until n requests in a row get a status, each for another path.
func (e envoy) await(t *testing.T, status, n int) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprint("status ", status), func() bool {
		for range n {
			if e.get(fmt.Sprint("/", rand.Int()), "") != status {
				return false
			}
		}
		return true
	})
}

// afterAnAssignment returns an Envoy whose assignment has ended. Those of the service last too long for a test.
func afterAnAssignment(t *testing.T, filter string) envoy {
	t.Helper()
	listener, err := net.Listen("tcp", kit.Address(t)) // Envoy goes on calling it after the server has stopped.
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	rlqsv3.RegisterRateLimitQuotaServiceServer(server, deniesBriefly{})
	go func() { _ = server.Serve(listener) }()
	e := startEnvoy(t, filter, listener.Addr().String())
	e.await(t, 429, 1)
	server.Stop()
	e.await(t, 200, 1)
	return e
}

type deniesBriefly struct{}

func (deniesBriefly) StreamRateLimitQuotas(stream rlqsv3.RateLimitQuotaService_StreamRateLimitQuotasServer) error {
	var response rlqsv3.RateLimitQuotaResponse
	err := prototext.Unmarshal([]byte(`bucket_action {
		bucket_id {bucket {key: "endpoint_id" value: "search"} bucket {key: "tenant" value: "acme"}}
		quota_assignment_action {assignment_time_to_live {seconds: 2} rate_limit_strategy {blanket_rule: DENY_ALL}}}`), &response)
	for tick := time.Tick(100 * time.Millisecond); err == nil; <-tick {
		err = stream.Send(&response)
	}
	return err
}
