package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

//go:embed edge.yaml
var edgeConfig string

// addresses are those in a configuration of Envoy, all of 127.0.0.1.
type addresses struct{ edge, backend, admin, service string }

func port(addr string) string { return strings.TrimPrefix(addr, "127.0.0.1:") }

// fill puts the ports into a configuration.
func (a addresses) fill(config string) string {
	return strings.NewReplacer(
		"EDGE_PORT", port(a.edge), "BACKEND_PORT", port(a.backend),
		"ADMIN_PORT", port(a.admin), "SERVICE_PORT", port(a.service),
	).Replace(config)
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
	if k.envoyVersion != "" {
		cmd.Args = append(cmd.Args, "--envoy-version", k.envoyVersion)
	}
	cmd.Stderr = &stderr
	config, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("generate for %s: %w\n%s", k.name, err, &stderr)
	}
	return string(config), nil
}

const handWrittenCluster = `- name: ratelimit
    circuit_breakers: {thresholds: [{max_pending_requests: 10000, max_requests: 10000}]}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    load_assignment:
      cluster_name: ratelimit
      endpoints:
      - lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: SERVICE_PORT}}}}]`

// handWrittenFilter returns a filter with these rate_limits. Like the generated ones, it sets the x-ratelimit headers.
func handWrittenFilter(timeout string, failClosed bool, limits []string) string {
	return fmt.Sprintf(`
          - name: envoy.filters.http.ratelimit
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: bench
              timeout: %s
              failure_mode_deny: %t
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: ratelimit}}}
              rate_limits: [%s]`, timeout, failClosed, strings.Join(limits, ", "))
}

// envoyConfig returns the configuration of an Envoy that calls a service of this kind.
func (b *bench) envoyConfig(ctx context.Context, k kind, at addresses, timeout string) (string, error) {
	if !k.peer && !k.dropIn {
		return b.generate(ctx, k, at, timeout)
	}
	filters := handWrittenFilter(timeout, true, k.rules.rateLimits())
	if k.extra.filters != nil {
		filters = k.extra.filters(timeout)
	}
	return at.fill(strings.NewReplacer("# FILTER", filters, "# CLUSTER", handWrittenCluster).Replace(edgeConfig)), nil
}

// startEnvoy gives a subject an Envoy and a backend, which stop with it. The timeout is in seconds, like 0.25s.
func (b *bench) startEnvoy(ctx context.Context, s *subject, timeout string) error {
	addrs, err := lab.FreeAddresses(2)
	if err != nil {
		return err
	}
	s.edge = addrs[0]
	s.backend = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/login" { // Every password is wrong.
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	at := addresses{edge: s.edge, admin: addrs[1], backend: s.backend.Listener.Addr().String(), service: s.addr}
	config, err := b.envoyConfig(ctx, s.kind, at, timeout)
	if err != nil {
		return err
	}
	path := filepath.Join(b.dir, "envoy.yaml")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return err
	}
	program, err := labtest.EnvoyProgram(ctx)
	if err != nil {
		return err
	}
	s.envoy, err = labtest.StartEnvoy(ctx, labtest.EnvoyConfig{Program: program, Config: path, Admin: at.admin})
	return err
}
