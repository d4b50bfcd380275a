package redisstore_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// user gives a test an account that may do what rules say, and nothing else.
func user(server *labtest.Server, rules ...string) redisconn.Access {
	server.SetUser("limiter", "s3cret", append(rules, "~rl:*")...)
	return redisconn.Access{Username: "limiter", Password: "s3cret"}
}

// least is all that the documentation asks for.
var least = []string{"+evalsha", "+script|load", "+ping", "+role", "+time", "+get", "+set"}

func TestStore_LeastPrivilege(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, standalone(t, server.URL(), user(server, least...)), quick()).serving()
	r.take(charge("k", 1))
}

func TestStore_PasswordRotation(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	admin := server.Client()
	file := filepath.Join(t.TempDir(), "password")
	write := func(password string) {
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("s3cret")
	cfg := user(server, least...)
	cfg.Password, cfg.PasswordFile = "", file
	r := run(t, standalone(t, server.URL(), cfg), quick()).serving()
	r.take(charge("k", 1))

	server.ACL("limiter", "resetpass", ">an0ther")
	r.take(charge("k", 1)) // an established connection stays logged in
	do(t, admin, "client", "kill", "user", "limiter")
	r.fails(failure.CauseAuth)
	if text := r.Stats().LastError.Text; !strings.Contains(text, "WRONGPASS") || strings.Contains(text, "s3cret") {
		t.Errorf("the last error reads %q", text)
	}
	write("an0ther")
	r.heals()
}

func TestStore_RefusedCredentials(t *testing.T) {
	t.Parallel()
	locked := labtest.NewServer(t, lab.Config{Password: "s3cret"})
	open := labtest.NewServer(t, lab.Config{})
	for name, c := range map[string]struct {
		server *labtest.Server
		access redisconn.Access
		want   failure.Cause
	}{
		"none given":          {locked, redisconn.Access{}, failure.CauseAuth},
		"wrong password":      {locked, redisconn.Access{Password: "guess"}, failure.CauseAuth},
		"may not run scripts": {open, user(open, "+script|load", "+ping", "+role"), failure.CauseNoPerm},
	} {
		t.Run(name, func(t *testing.T) {
			r := run(t, standalone(t, c.server.URL(), c.access), quick())
			r.fails(c.want)
			if text := r.Stats().LastError.Text; strings.Contains(text, "s3cret") || strings.Contains(text, "guess") {
				t.Errorf("the last error shows the password: %q", text)
			}
		})
	}
}

// TestStore_LastErrorIsDiscreet: a server that does not know AUTH quotes it, with the account, in its error.
func TestStore_LastErrorIsDiscreet(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{`rename-command HELLO ""`, `rename-command AUTH ""`}})
	access := redisconn.Access{Username: "accounting", Password: "hunter2"}
	r := run(t, standalone(t, server.URL(), access), quick())
	r.fails(failure.CauseOther)
	text := r.Stats().LastError.Text
	if !strings.Contains(text, "unknown command") || strings.Contains(text, "hunter2") || strings.Contains(text, "accounting") {
		t.Errorf("the last error reads %q", text)
	}
}

// TestStore_RefusedPermissions takes a permission away from a running store, and gives it back.
func TestStore_RefusedPermissions(t *testing.T) {
	t.Parallel()
	for name, rules := range map[string][2]string{
		"evalsha":                 {"-evalsha", "+evalsha"},
		"a command in the script": {"-set", "+set"},
		"the keys":                {"resetkeys", "~rl:*"},
	} {
		t.Run(name, func(t *testing.T) {
			server := labtest.NewServer(t, lab.Config{})
			r := run(t, standalone(t, server.URL(), user(server, least...)), quick()).serving()
			server.ACL("limiter", rules[0])
			r.fails(failure.CauseNoPerm)
			server.ACL("limiter", rules[1])
			r.heals()
		})
	}
}

// TestStore_OneConnectionIsEnough: while one connection serves, another that cannot connect is no evidence.
func TestStore_OneConnectionIsEnough(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"maxclients 2"}})
	admin := server.Client()
	do(t, admin, "ping")
	r := run(t, at(t, server.URL()), quick())
	labtest.Eventually(t, "one connection serves, the other fails again and again", func() bool {
		return r.Stats().Connected == 1 && r.hooks.count("dialed max_clients") > 3
	})
	r.health.reset()
	before := r.hooks.count("dialed max_clients")
	labtest.Eventually(t, "the other fails some more", func() bool {
		return r.hooks.count("dialed max_clients") > before+3
	})
	if got := r.health.count("failed max_clients"); got != 0 {
		t.Errorf("a serving store was blamed %d times", got)
	}
	r.take(charge("k", 1))
}

func TestStore_FullServer(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"maxclients 1"}})
	admin := server.Client()
	do(t, admin, "ping")
	r := run(t, at(t, server.URL()), quick())
	r.fails(failure.CauseMaxClients)
	do(t, admin, "config", "set", "maxclients", 10)
	r.heals()
}

// A Secret made with echo ends in a newline, which is no part of the password.
func TestStore_PasswordWithFinalNewline(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	for password, want := range map[string]failure.Cause{
		"s3cret": failure.CauseNone, "s3cret\n": failure.CauseAuth, "other": failure.CauseAuth,
	} {
		do(t, server.Client(), "flushall")
		do(t, server.Client(), "acl", "setuser", "u", "reset", "on", ">"+password, "~*", "+@all")
		access := redisconn.Access{Username: "u", Password: "s3cret\n"}
		r := run(t, standalone(t, "redis://"+server.Addr()+"/2", access), quick())
		r.fails(want)
		r.stop()
		keyspace := server.Client().Info(t.Context(), "keyspace").Val()
		if strings.Contains(keyspace, "db2:") != (want == failure.CauseNone) {
			t.Errorf("with the password %q, the keyspace is %q", password, keyspace)
		}
	}
}
