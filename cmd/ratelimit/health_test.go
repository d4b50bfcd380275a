package main

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// imageHealth runs the health check of the Dockerfile.
func imageHealth(t *testing.T, flags ...string) result {
	t.Helper()
	var command []string
	line := regexp.MustCompile(`(?m)^HEALTHCHECK .* CMD (.*)`).FindStringSubmatch(kit.Read(t, "../../Dockerfile"))
	kit.Check(t, json.Unmarshal([]byte(line[1]), &command))
	return ratelimit(t, append(append(command[1:], "--timeout", testTimeout.String()), flags...)...)
}

func TestHealth_OfTheImageWorksWithTLS(t *testing.T) {
	certs := labtest.NewCertificates(t)
	addresses, root, sockets := kit.Addresses(t, 3), t.TempDir(), t.TempDir()
	writeRules(t, root, yearly("tenant", "", 100))
	own := " RATELIMIT_POLICIES=" + policyFile(t, mesh) +
		" RATELIMIT_GRPC_CERT=" + certs.ServerCertFile + " RATELIMIT_GRPC_KEY=" + certs.ServerKeyFile
	ports, mutual := " RATELIMIT_GRPC="+addresses[0]+" RATELIMIT_ADMIN="+addresses[1], " RATELIMIT_GRPC_CLIENT_CA="+certs.CAFile
	peer := " RUNTIME_ROOT=" + root + " REDIS_URL=unix://" + filepath.Join(sockets, "redis") + " USE_STATSD=false" +
		" GRPC_SERVER_USE_TLS=true GRPC_SERVER_TLS_CERT=" + certs.ServerCertFile + " GRPC_SERVER_TLS_KEY=" + certs.ServerKeyFile
	for i, prefix := range []string{"GRPC_", "DEBUG_", ""} {
		host, port, _ := net.SplitHostPort(addresses[i])
		peer += " " + prefix + "HOST=" + host + " " + prefix + "PORT=" + port
	}
	for name, variables := range map[string]string{
		"TLS":          own + ports,
		"mTLS":         own + ports + mutual,
		"unix sockets": own + mutual + " RATELIMIT_GRPC=unix:" + sockets + "/grpc RATELIMIT_ADMIN=unix:" + sockets + "/admin",
		"drop-in TLS":  peer,
		"drop-in mTLS": peer + " GRPC_CLIENT_TLS_CACERT=" + certs.CAFile,
	} {
		t.Run(name, func(t *testing.T) {
			for _, variable := range strings.Fields(variables + " RATELIMIT_DRAIN_DELAY=1h") {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			p, err := lab.Start(lab.Command{Name: "ratelimit", Path: os.Args[0], Env: program()})
			kit.Check(t, err)
			t.Cleanup(func() { kit.Check(t, p.Kill()) })
			labtest.Eventually(t, "the check to pass", func() bool { return imageHealth(t) == result{out: "serving\n"} })
			kit.Check(t, p.Signal(syscall.SIGTERM))
			labtest.Eventually(t, "the check to fail in the drain", func() bool {
				got := imageHealth(t)
				return got.code == exitFault && regexp.MustCompile("503|NOT_SERVING").MatchString(got.errOut)
			})
		})
	}
}

func TestHealth_TakesNoAdminPortForAnotherService(t *testing.T) {
	certs := labtest.NewCertificates(t)
	s := startServe(t, nil, "--policies", policyFile(t, mesh),
		"--grpc-cert", certs.ServerCertFile, "--grpc-key", certs.ServerKeyFile, "--grpc-client-ca", certs.CAFile)
	t.Setenv("RATELIMIT_ADMIN", s.Admin)
	for _, c := range []struct {
		grpc  string
		flags []string
		want  int
	}{
		{s.GRPC, nil, exitOK},
		{s.GRPC, []string{"--grpc", s.GRPC}, exitFault},
		{s.GRPC, []string{"--tls"}, exitFault},
		{kit.Address(t), nil, exitFault},
	} {
		t.Setenv("RATELIMIT_GRPC", c.grpc)
		if got := imageHealth(t, c.flags...); got.code != c.want {
			t.Errorf("RATELIMIT_GRPC=%s, flags %q: %+v, want exit code %d", c.grpc, c.flags, got, c.want)
		}
	}
}

// Docker can give every container HTTPS_PROXY.
func TestHealth_UsesAProxyOnlyForARemoteAddress(t *testing.T) {
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	var calls atomic.Int32
	proxy := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Setenv("HTTPS_PROXY", "http://"+proxy)
	t.Setenv("NO_PROXY", "localhost,127.0.0.1")
	t.Setenv("RATELIMIT_ADMIN", s.Admin)
	_, port, _ := net.SplitHostPort(s.GRPC)
	for _, host := range []string{"0.0.0.0", ""} {
		t.Setenv("RATELIMIT_GRPC", host+":"+port)
		if got := imageHealth(t); got.code != exitOK || calls.Load() != 0 {
			t.Fatalf("with the host %q: %+v, after %d calls of the proxy", host, got, calls.Load())
		}
	}
	if got := imageHealth(t, "--grpc", "192.0.2.1:"+port); got.code != exitFault || calls.Load() == 0 {
		t.Errorf("with a remote address: %+v, after %d calls of the proxy", got, calls.Load())
	}
}
