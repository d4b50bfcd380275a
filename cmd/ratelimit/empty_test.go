package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// valueOf parses a command line, and returns the value of one flag.
func valueOf(t *testing.T, name string, env environment, args ...string) (any, error) {
	t.Helper()
	ctx, _, err := parse(lenientParser(t), args, env)
	if err != nil {
		return nil, err
	}
	flags := ctx.Flags()
	return flags[slices.IndexFunc(flags, func(f *kong.Flag) bool { return f.Name == name })].Target.Interface(), nil
}

// lenientParser returns a parser for which no flag or argument is required.
func lenientParser(t *testing.T) *kong.Kong {
	t.Helper()
	parser, err := newParser(&cli{}, &streams{out: io.Discard, err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range parser.Model.Leaves(false) {
		for _, value := range command.Values() {
			value.Required = false
		}
	}
	return parser
}

// The two exceptions are lists, for which empty means all gateways and no account.
func TestFlags_EmptyValueReplacesNoDefault(t *testing.T) {
	for _, command := range lenientParser(t).Model.Leaves(false) {
		path := strings.Fields(command.Path())
		for _, flag := range slices.Concat(command.AllFlags(false)...) {
			if !flag.HasDefault || flag.Name == "gateway-labels" || flag.Name == "gateway-service-account" {
				continue
			}
			t.Run(command.Path()+" --"+flag.Name, func(t *testing.T) {
				want, err := valueOf(t, flag.Name, environment{}, path...)
				if err != nil {
					t.Fatal(err)
				}
				mayFail := flag.Target.Type() != reflect.TypeFor[string]() || flag.Enum != ""
				check := func(how string, args ...string) {
					got, err := valueOf(t, flag.Name, environment{}, slices.Concat(path, args)...)
					if err != nil && !mayFail || err == nil && !reflect.DeepEqual(got, want) {
						t.Errorf("with an empty %s, it is %#v, %v, want %#v", how, got, err, want)
					}
				}
				check("flag", "--"+flag.Name+"=")
				for _, variable := range flag.Envs {
					t.Setenv(variable, "")
					check("variable")
				}
			})
		}
	}
}

func TestGenerateIstio_AnEmptyServiceAccountExemptsNobody(t *testing.T) {
	t.Parallel()
	args := []string{"generate", "istio", "--policies", "../../docs/guides/per-user.yaml", "--proxies", "both"}
	if got := ratelimit(t, args...); !strings.Contains(got.out, "/sa/istio-ingressgateway-service-account") {
		t.Errorf("the default account is not exempt: %s", got.errOut)
	}
	got := ratelimit(t, append(args, "--gateway-service-account", "")...)
	if got.code != exitOK || strings.Contains(got.out, "/sa/") {
		t.Errorf("exit code %d, or an account is exempt: %s", got.code, got.errOut)
	}
}

func TestFlags_EmptyAddressYieldsToTheEnvironment(t *testing.T) {
	t.Setenv("RATELIMIT_GRPC", "unix:own")
	t.Setenv("RATELIMIT_PPROF", "unix:profiles")
	for _, c := range []struct {
		command, flag string
		env           environment
		want          string
	}{
		{"serve", "grpc", environment{}, "unix:own"},
		{"health", "grpc", environment{values: map[string]string{"RATELIMIT_GRPC": "unix:peer"}}, "unix:peer"},
		{"serve", "pprof", environment{}, ""}, // It has no default, and empty means off.
	} {
		if got, err := valueOf(t, c.flag, c.env, c.command, "--"+c.flag, ""); got != c.want {
			t.Errorf("%s --%s is %q, %v, want %q", c.command, c.flag, got, err, c.want)
		}
	}
}

func TestFlags_AColonIsAnEmptyAddress(t *testing.T) {
	for flag, want := range map[string]string{
		"serve grpc": "127.0.0.1:8081", "serve admin": "127.0.0.1:9090", "serve http": "", "serve pprof": "", "console listen": "127.0.0.1:9091",
	} {
		command, name, _ := strings.Cut(flag, " ")
		if got, err := valueOf(t, name, environment{}, command, "--"+name, ":"); got != want {
			t.Errorf("%s is %q, %v, want %q", flag, got, err, want)
		}
		t.Setenv("RATELIMIT_"+strings.ToUpper(name), ":")
		if got, err := valueOf(t, name, environment{}, command); got != want {
			t.Errorf("the variable of %s is %q, %v, want %q", flag, got, err, want)
		}
	}
}

// takenAddress returns an address at which the test listens.
func takenAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	kit.Check(t, err)
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// The variables stand in for the default ports, which another test may have.
func TestServe_AnEmptyAddressMovesToLoopbackIfItsPortIsTaken(t *testing.T) {
	t.Parallel()
	taken := takenAddress(t)
	p, err := lab.Start(lab.Command{
		Name: "ratelimit", Path: os.Args[0], Env: append(program(), "RATELIMIT_GRPC="+taken, "RATELIMIT_ADMIN="+taken),
		Args: []string{"serve", "--policies", policyFile(t, mesh), "--grpc=", "--admin=", "--http=:", "--http-token-file=x"},
	})
	kit.Check(t, err)
	t.Cleanup(func() { kit.Check(t, p.Kill()) })
	s := &service{&lab.Service{Process: p}}
	serving := s.awaitLog(t, map[string]any{"message": "serving"})
	for _, name := range []string{"grpc", "admin"} {
		address := fmt.Sprint(serving[name])
		warning := fmt.Sprint(s.awaitLog(t, map[string]any{"level": "warn", "flag": "--" + name})["message"])
		if !strings.HasPrefix(address, "127.0.0.1:") || !strings.Contains(warning, address) {
			t.Errorf("--%s is at %s, and the warning is %q", name, address, warning)
		}
	}
	if code, _ := fetch(t, http.MethodGet, fmt.Sprint("http://", serving["admin"], "/readyz"), ""); code != http.StatusOK {
		t.Errorf("/readyz answers %d", code)
	}
}

func TestServe_AnExplicitAddressThatIsTakenIsAnError(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--grpc", "--admin"} {
		got := ratelimit(t, "serve", "--policies", policyFile(t, mesh), "--grpc", "127.0.0.1:0", "--admin", "127.0.0.1:0",
			flag, takenAddress(t))
		if got.code != exitFault || !strings.Contains(got.errOut, flag+": listen") {
			t.Errorf("%s: exit code %d, stderr %q", flag, got.code, got.errOut)
		}
	}
}

func TestConsole_AnEmptyAddressMovesToLoopbackIfItsPortIsTaken(t *testing.T) {
	t.Parallel()
	p, err := lab.Start(lab.Command{
		Name: "console", Path: os.Args[0], Env: append(program(), "RATELIMIT_LISTEN="+takenAddress(t)),
		Args: []string{"console", "--listen=", kit.Address(t)},
	})
	kit.Check(t, err)
	t.Cleanup(func() { kit.Check(t, p.Kill()) })
	labtest.Eventually(t, "the start", func() bool { return strings.Contains(p.Log(), "is at http://127.0.0.1:") })
}

func TestServe_RejectsAUnixSocketWithoutAPath(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--grpc", "--admin", "--http", "--pprof"} {
		got := ratelimit(t, "serve", "--policies", policyFile(t, mesh), "--grpc", "127.0.0.1:0", "--admin", "127.0.0.1:0",
			flag, "unix:")
		if got.code != exitFault || !strings.Contains(got.errOut, flag+": unix: needs a path") {
			t.Errorf("%s: exit code %d, stderr %q", flag, got.code, got.errOut)
		}
	}
}

func TestServe_RefusesAnEmptyRedisOrTokenFile(t *testing.T) {
	serve := []string{"serve", "--policies", policyFile(t, mesh), "--grpc", "127.0.0.1:0", "--admin", "127.0.0.1:0"}
	for variable, flag := range map[string]string{"RATELIMIT_REDIS": "--redis", "RATELIMIT_HTTP_TOKEN_FILE": "--http-token-file"} {
		t.Run(variable, func(t *testing.T) {
			refuses := func(flags ...string) {
				got := ratelimit(t, slices.Concat(serve, flags)...)
				if got.code != exitUsage || !strings.Contains(got.errOut, variable+": is empty") {
					t.Errorf("%v: exit code %d, stderr %q", flags, got.code, got.errOut)
				}
			}
			refuses("--http", "127.0.0.1:0", flag+"=")
			t.Setenv(variable, "")
			refuses("--http", "127.0.0.1:0")
		})
	}
	// Here neither has an effect.
	startServe(t, []string{"RATELIMIT_REDIS=", "RATELIMIT_HTTP_TOKEN_FILE="},
		"--policies", policyFile(t, mesh), "--redis", "redis://"+deadAddress(t))
}
