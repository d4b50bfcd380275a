package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/lab"
)

// This file compares what `ratelimit generate envoy` writes with one hand-written descriptor.

//go:embed edge.yaml
var edgeConfig string

// The hand-written configuration. Like the generated one, it fails closed and sets the x-ratelimit headers.
const (
	byHandFilter = `- name: envoy.filters.http.ratelimit
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: bench
              timeout: 1s
              failure_mode_deny: true
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: ratelimit}}}
              rate_limits:
              - actions:
                - generic_key: {descriptor_key: endpoint_id, descriptor_value: one}
                - request_headers: {descriptor_key: tenant, header_name: x-tenant}`
	byHandCluster = `- name: ratelimit
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    load_assignment:
      cluster_name: ratelimit
      endpoints:
      - lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: SERVICE_PORT}}}}]`
)

var (
	byHand        = kind{name: "hand-written, one descriptor", redis: true}
	generatedOne  = kind{name: "generated, 1 policy", redis: true, matched: 1}
	generatedMany = kind{name: "generated, 1,000 policies", redis: true, matched: 1000}
)

// pathOf returns the prefix of a policy with match.
func pathOf(policy int) string { return fmt.Sprintf("/service%d/resource%d", policy/25, policy) }

// policies returns the policy file of our service. Those with match have the limit of oneLimit, and half fail open.
func (k kind) policies() string {
	var text strings.Builder
	text.WriteString(policies)
	if k.flooded {
		text.WriteString(floodPolicies)
	}
	for i := range k.matched {
		fmt.Fprintf(&text, `  - endpoint_id: api.%d
    match: {path_prefix: %s, methods: [GET, POST]}
    per: {tenant: {header: x-tenant}}
    fixed_window: {limit: 6000, window: 1min}
    fail_mode: %s
`, i, pathOf(i), []string{"fail_closed", "fail_open"}[i%2])
	}
	return text.String()
}

// edge returns the configuration of an Envoy that calls a service of this kind.
func (b *bench) edge(ctx context.Context, k kind, at addresses) (string, error) {
	if k.matched == 0 {
		return at.fill(strings.NewReplacer("# FILTER", byHandFilter, "# CLUSTER", byHandCluster).Replace(edgeConfig)), nil
	}
	return b.generate(ctx, k, at, "1s")
}

// generate returns edge.yaml with the filters that our service writes for its policies.
func (b *bench) generate(ctx context.Context, k kind, at addresses, timeout string) (string, error) {
	policyFile, base := filepath.Join(b.dir, "policies.yaml"), filepath.Join(b.dir, "edge.yaml")
	if err := errors.Join(
		os.WriteFile(policyFile, []byte(k.policies()), 0o600), os.WriteFile(base, []byte(at.fill(edgeConfig)), 0o600),
	); err != nil {
		return "", err
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, b.program(k),
		"generate", "envoy", "--policies", policyFile, "--service", at.service, "--timeout", timeout, "--into", base)
	cmd.Stderr = &stderr
	config, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("generate for %s: %w\n%s", k.name, err, &stderr)
	}
	return string(config), nil
}

// size shows how much each configuration adds to that of an Envoy without limits.
func (b *bench) size(ctx context.Context) (string, error) {
	const asYAML, asJSON = "YAML, kB", "compact JSON, kB"
	const addr = "127.0.0.1:10000"
	at, r := addresses{addr, addr, addr, addr}, &rows{}
	base := at.fill(edgeConfig)
	for _, k := range []kind{byHand, generatedOne, generatedMany} {
		config, err := b.edge(ctx, k, at)
		if err != nil {
			return "", err
		}
		with, errWith := compactJSON(config)
		without, errWithout := compactJSON(base)
		if err := errors.Join(errWith, errWithout); err != nil {
			return "", fmt.Errorf("%s: %w", k.name, err)
		}
		r.row(k.name).add(asYAML, float64(len(config)-len(base))/1e3)
		r.row(k.name).add(asJSON, float64(len(with)-len(without))/1e3)
	}
	return r.table(asYAML, asJSON), nil
}

func compactJSON(config string) ([]byte, error) {
	var value any
	if err := yaml.Unmarshal([]byte(config), &value); err != nil {
		return nil, err
	}
	return json.Marshal(value)
}

// generated measures what describing and matching a request costs Envoy and the service.
func (b *bench) generated(ctx context.Context) (string, error) {
	return b.compareEdges(ctx, []kind{byHand, generatedOne, generatedMany}, []int{16},
		comparison{"ratio of 1 policy to hand-written", generatedOne, []kind{byHand}},
		comparison{"ratio of 1,000 policies to hand-written", generatedMany, []kind{byHand}})
}

const onePolicyToPeer = "ratio of 1 policy to the better peer setting"

// generatedAgainstPeer compares the two ways to get a limit: generated for this service, or by hand for the peer.
func (b *bench) generatedAgainstPeer(ctx context.Context) (string, error) {
	return b.compareEdges(ctx, b.withPeers(generatedOne, generatedMany), []int{1, 16},
		comparison{onePolicyToPeer, generatedOne, toPeer.others},
		comparison{"ratio of 1,000 policies to the better peer setting", generatedMany, toPeer.others})
}

// compareEdges sends requests to each kind of service through its own configuration of Envoy. It returns a table for
// each number of concurrent requests.
func (b *bench) compareEdges(
	ctx context.Context, kinds []kind, parallel []int, comparisons ...comparison,
) (string, error) {
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer backend.Close()
	tables := newTables(len(parallel), comparisons...)
	err := b.inTurns(ctx, kinds, oneLimit, func(s *subject) error {
		at, err := freeAddresses(s)
		if err != nil {
			return err
		}
		at.backend = backend.Listener.Addr().String()
		config, err := b.edge(ctx, s.kind, at)
		if err != nil {
			return err
		}
		return b.withEnvoy(ctx, config, at, func(envoy *lab.Process) error {
			t := traffic{
				parallel: slices.Max(parallel), processes: append(s.processes(), process{envoyCPU, envoy.PID()}),
				send: func(ctx context.Context, client *http.Client) error { return s.sendCounted(ctx, client, at.edge) },
			}
			if err := t.measure(ctx, b.duration/4, figures{}); err != nil { // The Envoy is new, and has no connections.
				return err
			}
			for i := range parallel {
				t.parallel = parallel[i]
				if err := t.measure(ctx, b.duration, tables[i].row(s.name)); err != nil {
					return err
				}
			}
			return nil
		})
	})
	if err != nil {
		return "", err
	}
	var texts []string
	for i, n := range parallel {
		texts = append(texts, fmt.Sprintf("%s, %d at a time:\n\n%s", oneLimit.name, n,
			tables[i].table(mean, perSecond, envoyCPU, serviceCPU, redisCPU, totalCPU, decided)))
	}
	return strings.Join(texts, "\n"), nil
}

// sendCounted sends a request, and returns an error unless it was counted and allowed. Each key belongs to one policy,
// so that the number of buckets does not depend on that of the policies.
func (k kind) sendCounted(ctx context.Context, client *http.Client, edge string) error {
	key := rand.IntN(manyKeys)
	url := "http://" + edge + pathOf(key%max(1, k.matched)) + "/item"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("X-Tenant", fmt.Sprint("t", key))
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK || resp.Header.Get("X-Ratelimit-Remaining") == "" {
		err = fmt.Errorf("%s answers %s with the headers %v", k.name, resp.Status, resp.Header)
	}
	return errors.Join(err, resp.Body.Close())
}
