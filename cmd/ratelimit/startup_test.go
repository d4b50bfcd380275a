//go:build slow

package main

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const startupProbe = "/readyz?startup"

// awaitRejection probes from the first moment on, until the answer has the reason. No probe may pass.
func (s *service) awaitRejection(t *testing.T, reason string) {
	t.Helper()
	labtest.Eventually(t, "the startup probe to say "+reason, func() bool {
		code, body := s.get(t, startupProbe)
		if code != http.StatusServiceUnavailable {
			t.Fatalf("GET %s = %d %s, want 503", startupProbe, code, body)
		}
		return strings.Contains(body, reason)
	})
}

func (s *service) awaitStartup(t *testing.T) {
	t.Helper()
	labtest.Eventually(t, "the startup probe to pass", func() bool {
		code, _ := s.get(t, startupProbe)
		return code == http.StatusOK
	})
}

func TestStartup_FailsWhileTheCredentialsDoNotWork(t *testing.T) {
	t.Parallel()
	const password, mistyped = "s3cret-right", "s3cret-wrong"
	const wrongPassword, forbidden = "authentication failed", "lacks a permission"
	right, wrong := kit.TempFile(t, "right", password), kit.TempFile(t, "wrong", mistyped)
	config := lab.Config{Password: password, Masters: 1, Sentinels: 1, Replicas: lab.None}
	server, sentinel, cluster := labtest.NewServer(t, config), labtest.NewSentinel(t, config), labtest.NewCluster(t, config)
	for _, node := range []*lab.Node{server.Node, sentinel.Data()[0], cluster.Data()[0]} {
		kit.Check(t, node.Client().ACLSetUser(t.Context(), "reader", "on", ">"+password, "~*", "+@all", "-set").Err())
	}
	server.SetUser("stranger", password, "~other:*", "+@all")
	withoutScript := kit.Redis(t)
	withoutScript.SetUser("user", password, "~*", "+@all", "-script")
	certs, otherCerts := labtest.NewCertificates(t), labtest.NewCertificates(t)
	secure := labtest.NewServer(t, lab.Config{TLS: certs})
	standalone := "--redis=redis://" + server.Addr()
	sentinels := "--redis=sentinel://" + deadAddress(t) + "," + sentinel.Sentinels()[0].Addr() + "/" + lab.MasterName
	nodes := "--redis=cluster://" + deadAddress(t) + "," + cluster.Data()[0].Addr()
	as := func(user string) string { return " --redis-username=" + user + " --redis-password-file=" + right }
	atSentinel := " --sentinel-password-file=" + right
	for name, c := range map[string]struct{ flags, reason string }{
		"wrong password":            {standalone + " --redis-password-file=" + wrong, wrongPassword},
		"no password":               {standalone, wrongPassword},
		"no password file":          {standalone + " --redis-password-file=" + right + ".missing", "cannot be read"},
		"may not write":             {standalone + as("reader"), forbidden},
		"may not use the keys":      {standalone + as("stranger"), forbidden},
		"may not load the script":   {"--redis=" + withoutScript.URL() + as("user"), forbidden},
		"another CA":                {"--redis=" + secure.URL() + " --redis-ca=" + otherCerts.CAFile, "certificate is invalid"},
		"no client certificate":     {"--redis=" + secure.URL() + " --redis-ca=" + certs.CAFile, "client certificate"},
		"Sentinel: its password":    {sentinels + as("default") + " --sentinel-password-file=" + wrong, wrongPassword},
		"Sentinel: master password": {sentinels + atSentinel + " --redis-password-file=" + wrong, wrongPassword},
		"Sentinel: may not write":   {sentinels + atSentinel + as("reader"), forbidden},
		"Cluster: wrong password":   {nodes + " --redis-password-file=" + wrong, wrongPassword},
		"Cluster: may not write":    {nodes + as("reader"), forbidden},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startServe(t, nil, append(strings.Fields(c.flags), "--policies", policyFile(t, mesh), "--budget=1s")...)
			s.awaitRejection(t, c.reason)
			if code, _ := s.get(t, "/readyz"); code != http.StatusOK {
				t.Errorf("GET /readyz = %d, want 200 whatever Redis does", code)
			}
			s.awaitLog(t, map[string]any{"level": "error", "message": "the startup check fails until the credentials for Redis work"})
			s.search(t, password, mistyped)
		})
	}
}

func TestStartup_PassesOnceTheCredentialsWorkAndNeverFailsAgain(t *testing.T) {
	t.Parallel()
	server, file := labtest.NewServer(t, lab.Config{Password: "right"}), kit.TempFile(t, "password", "wrong")
	far := labtest.NewProxy(t, server.Network(), server.Addr())
	far.Delay(300 * time.Millisecond) // The first probes come before the first reply.
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+far.Addr(), "--redis-password-file", file,
		kit.Budget(kit.RedisTimeout))
	s.awaitRejection(t, "authentication failed")
	far.Delay(0)
	kit.Write(t, file, "right")
	s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
	s.awaitStartup(t)

	kit.Write(t, file, "wrong")
	far.Cut()
	s.awaitMetric(t, "ratelimit_store_connections_ready", 0)
	if code, body := s.get(t, startupProbe); code != http.StatusOK {
		t.Errorf("GET %s = %d %s, want 200 from a replica that has started", startupProbe, code, body)
	}
}

func TestStartup_PassesWithoutRedis(t *testing.T) {
	t.Parallel()
	silent := kit.Redis(t)
	silent.Freeze()
	loading := labtest.NewFake(t, func([]string) string { return "-LOADING Redis is loading the dataset in memory\r\n" })
	all := []*service{startServe(t, nil, "--policies", policyFile(t, mesh))}
	for _, url := range []string{
		"redis://" + deadAddress(t), silent.URL(), loading.URL(),
		"sentinel://" + deadAddress(t) + "/" + lab.MasterName, "cluster://" + deadAddress(t),
	} {
		all = append(all, startServe(t, nil, "--policies", policyFile(t, mesh), "--redis="+url))
	}
	for _, s := range all { // They wait for Redis side by side.
		s.awaitStartup(t)
	}
}

// Azure Cache for Redis puts ERR in front of Redis's own reply.
func TestStartup_FailsForAzuresRejectionOfALogin(t *testing.T) {
	t.Parallel()
	azure := labtest.NewFake(t, func([]string) string { return "-ERR WRONGPASS invalid username-password pair\r\n" })
	for _, scheme := range []string{"redis://", "cluster://"} {
		login := []string{"--redis", scheme + azure.Addr(), "--redis-username", "id", "--redis-password-file", kit.TempFile(t, "token", "expired")}
		s := startServe(t, nil, append(login, "--policies", policyFile(t, mesh), "--budget=1s")...)
		s.awaitRejection(t, "authentication failed")
		kit.AwaitPage(t, s.Admin, "/", "--redis-password-file")
		if got := ratelimit(t, append([]string{"preflight"}, login...)...); got.code != exitFault || !strings.Contains(got.out, "password") {
			t.Errorf("%s: preflight does not name the login: %+v", scheme, got)
		}
	}
}

func TestServe_LogsInWithATokenThatASidecarRewrites(t *testing.T) {
	t.Parallel()
	server := kit.Redis(t)
	token := func(n int) string { return "eyJ" + strings.Repeat(fmt.Sprint(n, "a-_."), 410) }
	server.SetUser("id", token(1), "~*", "+@all")
	file := kit.TempFile(t, "token", token(1)+"\n")
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", server.URL(), "--redis-username", "id",
		"--redis-password-file", file, kit.Budget(kit.RedisTimeout))
	s.awaitStartup(t)
	kit.AwaitPage(t, s.Admin, "/state", `"id_since"`)

	// The token expires before the sidecar has written the next, and the provider closes the connections.
	kit.Check(t, server.Client().ACLSetUser(t.Context(), "id", "resetpass", ">"+token(2)).Err())
	kit.Check(t, server.Client().ClientKillByFilter(t.Context(), "USER", "id").Err())
	s.awaitMetric(t, "ratelimit_store_connections_ready", 0)
	kit.Write(t, file+".new", token(2)+"\n")
	kit.Check(t, os.Rename(file+".new", file))
	s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
	conn := dial(t, s.GRPC, nil)
	labtest.Eventually(t, "a decision that fails closed otherwise", func() bool {
		_, err := ask(t.Context(), conn, "pdftalk.ingest", "acme")
		return err == nil
	})
	kit.Check(t, server.Client().FlushAll(t.Context()).Err())
	kit.AwaitPage(t, s.Admin, "/state", `"lost_at"`)
	s.search(t, token(1)[:100], token(2)[:100])
}
