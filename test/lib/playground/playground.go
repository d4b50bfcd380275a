// Package playground runs what the guides in docs/guides need: the service with the reader's policies, a stand-in
// backend, and envoy/playground.yaml with the generated filters. `make try` and test/guides start it.
package playground

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// EnvoyFile is Envoy's configuration without rate limits, relative to the root of the checkout.
const EnvoyFile = "envoy/playground.yaml"

// llmFile has the filters of the LLM guide. They replace the comment llmPlace in EnvoyFile, so that they exist once.
const (
	llmFile  = "docs/guides/llm-budgets/envoy.yaml"
	llmPlace = "# make try puts the llm filters of " + llmFile + " here."
)

var llmFilters = regexp.MustCompile(`(?s)(- name: llm\.usage\n.*)- name: envoy\.filters\.http\.router\n`)

// Port is a port as EnvoyFile and the guides name it.
type Port int

// The ports. The first four are Envoy's listeners.
const (
	Main          Port = 10000
	CDN           Port = 10001
	ProxyProtocol Port = 10002
	RLQS          Port = 10003
	EnvoyAdmin    Port = 9901
	Backend       Port = 7001
	ServiceGRPC   Port = 8081
	ServiceAdmin  Port = 9090
	Redis         Port = 6379
)

// Ports lists those that are always used.
var Ports = []Port{Main, CDN, ProxyProtocol, RLQS, EnvoyAdmin, Backend, ServiceGRPC, ServiceAdmin}

// accessLog is the file in Config.Dir that has a line of JSON for each request.
const accessLog = "access.log"

// Usual is the address that the port has unless it is taken.
func (p Port) Usual() string { return fmt.Sprintf("127.0.0.1:%d", p) }

// Config says what to run.
type Config struct {
	// Dir receives keys, configuration and logs.
	Dir string
	// Envoy and RateLimit are programs.
	Envoy, RateLimit string
	// Policies is the file or directory that the service enforces.
	Policies string
	// Redis keeps the buckets in a Redis, where ratelimit bucket can read them.
	Redis bool
	// FreePorts replaces all ports by free ones, and not only those that are taken.
	FreePorts bool
	// Warnings receives those of `ratelimit generate`, and AccessLog that of Envoy.
	Warnings, AccessLog io.Writer
}

// Playground is everything that runs.
type Playground struct {
	// Addresses has the host:port of each port that is used.
	Addresses map[Port]string

	cfg     Config
	backend *http.Server
	redis   *lab.Standalone
	service *lab.Service
	envoy   *lab.Process
}

// Start returns when Envoy answers. The caller must Stop the playground, unless there is an error.
func Start(ctx context.Context, cfg Config) (*Playground, error) {
	p := &Playground{Addresses: map[Port]string{}, cfg: cfg}
	ports := Ports
	if cfg.Redis {
		ports = append(slices.Clip(ports), Redis)
	}
	free, err := lab.FreeAddresses(len(ports))
	if err != nil {
		return nil, err
	}
	for i, port := range ports {
		p.Addresses[port] = free[i]
		if !cfg.FreePorts && lab.IsFree(port.Usual()) {
			p.Addresses[port] = port.Usual()
		}
	}
	if err := p.start(ctx); err != nil {
		return nil, errors.Join(err, p.Stop())
	}
	return p, nil
}

func (p *Playground) start(ctx context.Context) error {
	issuer, err := standin.OpenIssuer(p.cfg.Dir)
	if err != nil {
		return err
	}
	// Envoy would append to the log of the last run.
	if err := os.WriteFile(filepath.Join(p.cfg.Dir, accessLog), nil, 0o644); err != nil {
		return err
	}
	config, err := p.writeEnvoyConfig(ctx)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", p.Addresses[Backend])
	if err != nil {
		return fmt.Errorf("backend: %w", err)
	}
	p.backend = NewBackend(issuer)
	go func() { _ = p.backend.Serve(listener) }() // It returns when Stop closes the server.

	flags := []string{"--policies", p.cfg.Policies, "--log-format", "console", "--top", "--budget", "10s"}
	if p.cfg.Redis {
		p.redis, err = lab.StartStandalone(ctx, lab.Config{Dir: filepath.Join(p.cfg.Dir, "redis"), Addr: p.Addresses[Redis]})
		if err != nil {
			return err
		}
		flags = append(flags, "--redis", p.redis.URL())
	}
	p.service, err = lab.StartService(ctx, lab.ServiceConfig{
		Program: p.cfg.RateLimit, GRPC: p.Addresses[ServiceGRPC], Admin: p.Addresses[ServiceAdmin],
		Flags: flags, LogFile: filepath.Join(p.cfg.Dir, "ratelimit.log"),
	})
	if err != nil {
		return err
	}
	p.envoy, err = labtest.StartEnvoy(ctx, labtest.EnvoyConfig{
		Program: p.cfg.Envoy, Config: config, Admin: p.Addresses[EnvoyAdmin], AccessLog: p.cfg.AccessLog,
		LogFile: filepath.Join(p.cfg.Dir, "envoy.log"),
	})
	return err
}

// writeEnvoyConfig returns the path of a file that has EnvoyFile with the generated filters.
func (p *Playground) writeEnvoyConfig(ctx context.Context) (string, error) {
	policies, err := policy.Load(policy.Own, p.cfg.Policies)
	if err != nil {
		return "", err
	}
	plain := filepath.Join(p.cfg.Dir, "envoy.yaml")
	if err := p.copyEnvoyFile(plain); err != nil {
		return "", err
	}
	if !hasMatch(policies) {
		fmt.Fprintf(p.cfg.Warnings, "warning: no policy has match or per, so only RLQS at %s limits requests\n",
			p.Addresses[RLQS])
		return plain, nil
	}
	// This timeout and the service's --budget are long, so that a busy machine does not look like an outage.
	generate := exec.CommandContext(ctx, p.cfg.RateLimit, "generate", "envoy", "--policies", p.cfg.Policies,
		"--service", p.Addresses[ServiceGRPC], "--timeout", "30s", "--into", plain, "--listener", "main,cdn,proxy_protocol")
	generate.Stderr = p.cfg.Warnings
	text, err := generate.Output()
	if err != nil {
		return "", fmt.Errorf("ratelimit generate: %w", err)
	}
	limited := filepath.Join(p.cfg.Dir, "envoy.limited.yaml")
	return limited, os.WriteFile(limited, text, 0o644)
}

// copyEnvoyFile writes EnvoyFile with the LLM filters, and with the ports and the files of this playground.
func (p *Playground) copyEnvoyFile(path string) error {
	root, err := labtest.Root()
	if err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(root, EnvoyFile))
	if err != nil {
		return err
	}
	guide, err := os.ReadFile(filepath.Join(root, llmFile))
	if err != nil {
		return err
	}
	filters := llmFilters.FindSubmatch(guide)
	if filters == nil {
		return fmt.Errorf("%s has no filter llm.usage before the router", llmFile)
	}
	pairs := []string{llmPlace, string(filters[1])}
	for _, name := range []string{standin.KeySetFile, accessLog} {
		pairs = append(pairs, name, strconv.Quote(filepath.Join(p.cfg.Dir, name)))
	}
	for port, address := range p.Addresses {
		_, number, _ := strings.Cut(address, ":")
		pairs = append(pairs, fmt.Sprintf("port_value: %d}", port), "port_value: "+number+"}")
	}
	return os.WriteFile(path, []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o644)
}

// hasMatch tells whether `ratelimit generate` has anything to do.
func hasMatch(policies *policy.Set) bool {
	for _, name := range policies.Domains() {
		if len(manifest.Matched(policies.Domain(name))) > 0 {
			return true
		}
	}
	return false
}

// Wait returns nil when ctx ends, and the reason if a program ends before.
func (p *Playground) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-p.service.Done():
		return p.service.Exited()
	case <-p.envoy.Done():
		return p.envoy.Exited()
	}
}

// Stop ends everything, clients before their servers.
func (p *Playground) Stop() error {
	var errs []error
	if p.envoy != nil {
		errs = append(errs, p.envoy.Stop())
	}
	if p.service != nil {
		errs = append(errs, p.service.Stop())
	}
	if p.redis != nil {
		errs = append(errs, p.redis.Close())
	}
	if p.backend != nil {
		errs = append(errs, p.backend.Close())
	}
	return errors.Join(errs...)
}
