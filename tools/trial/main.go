// Command trial runs everything that a person needs to try the service on one machine: stand-in backends, tokens, the
// service itself, Envoy and, if asked, Redis. It is for trials and tests only and is no part of the product.
//
//	trial run       start all of it, print what to try, show every decision, stop all of it on Ctrl-C
//	trial try       start the playground of the guides with any policies
//	trial backend   one stand-in backend, for a container
//	trial token     a token for a tenant, and the keys that Envoy verifies it with
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

func main() {
	ctx, stop := lab.UntilInterrupted()
	defer stop()
	var commands struct {
		Run     runCmd     `cmd:"" help:"Start the whole trial; Ctrl-C ends it."`
		Try     tryCmd     `cmd:"" help:"Start the playground of the guides; Ctrl-C ends it."`
		Backend backendCmd `cmd:"" help:"Pretend to be one of the protected services."`
		Token   tokenCmd   `cmd:"" help:"Make the keys, where they are missing, and print a token for a tenant."`
	}
	parsed := kong.Parse(&commands,
		kong.Name("trial"),
		kong.Description("Try the rate limit service on one machine."),
		kong.BindTo(ctx, (*context.Context)(nil)),
		kong.BindTo(os.Stdout, (*io.Writer)(nil)),
	)
	if err := parsed.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "trial:", err)
		os.Exit(1)
	}
}

type runCmd struct {
	RateLimit string `help:"The service's program." name:"ratelimit" default:".cache/bin/ratelimit" type:"path"`
	Policies  string `help:"What the service enforces." default:"envoy/policies" type:"path"`
	Dir       string `help:"Where keys and logs go." default:".cache/trial" type:"path"`
	Redis     bool   `help:"Keep the limits in a redis-server of the trial's own." xor:"store"`
	Sentinel  bool   `help:"Keep the limits in a master with two replicas and three Sentinels." xor:"store,quotas"`
	Quotas    string `help:"Run Envoy with this configuration, in which Resumint has a quota." type:"path" xor:"quotas"`
}

// Run starts everything and shows decisions until ctx ends or a program dies.
func (c *runCmd) Run(ctx context.Context, stdout io.Writer) error {
	dir, err := filepath.Abs(c.Dir)
	if err != nil {
		return err
	}
	envoy, err := labtest.EnvoyProgram(ctx)
	if err != nil {
		return err
	}
	t, err := start(ctx, config{
		Dir: dir, Envoy: envoy, RateLimit: c.RateLimit, Policies: c.Policies, Redis: c.Redis, Addresses: usualAddresses(),
		Sentinel: c.Sentinel, Quotas: c.Quotas, Decisions: stdout,
	})
	if err != nil {
		return err
	}
	guide, err := t.guide()
	if err == nil {
		fmt.Fprintln(stdout, guide)
		err = t.wait(ctx)
	}
	fmt.Fprintln(stdout, "\nStopping.")
	return errors.Join(err, t.stop())
}

type backendCmd struct {
	Name string `help:"Which service to be." enum:"pdftalk,resumint" required:""`
	Addr string `help:"Where to listen." default:"127.0.0.1:8080"`
}

// Run serves until ctx ends.
func (c *backendCmd) Run(ctx context.Context) error {
	server := &http.Server{Addr: c.Addr, Handler: standin.NewBackend(c.Name), ReadHeaderTimeout: headerTimeout}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("backend %s: %w", c.Name, err)
	}
	return nil
}

type tokenCmd struct {
	Dir    string        `help:"Where the keys are: jwks.json is for Envoy, key.json is private." default:".cache/trial"`
	Tenant string        `help:"Tenant that the token names." default:"acme"`
	Life   time.Duration `help:"How long it is good for." default:"24h"`
}

// Run prints the token and nothing else.
func (c *tokenCmd) Run(stdout io.Writer) error {
	issuer, err := standin.OpenIssuer(c.Dir)
	if err != nil {
		return err
	}
	text, err := issuer.Token(c.Tenant, c.Life)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(stdout, text)
	return err
}
