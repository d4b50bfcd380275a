//go:build slow

package deploy_test

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// wait bounds whatever is awaited here; a healthy machine needs a few seconds at most.
const wait = time.Minute

// Every password is rotated by the commands of docs/operate/rotation.md while Redis decides each request, and everything
// that a password could break is then broken on purpose.
func TestRotation_WorksAsDocumented(t *testing.T) {
	steps := readPage(t)
	old := lab.NewSecrets()
	set := labtest.NewSentinel(t, lab.Config{Secrets: old})
	passwords := passwordFiles(t, old)
	machines := map[string]string{
		"NODES": addresses(set.Data()), "SENTINELS": addresses(set.Sentinels()), "MASTER": lab.MasterName,
		"PASSWORDS": passwords, "REDISCLI_AUTH": old.Operator,
	}
	s := startService(t, set, passwords)
	s.load(t)
	s.awaitAllowed(t)
	forgetRefusals(t, set)
	s.take()

	proof := steps.sections[len(steps.sections)-1]
	for _, step := range steps.sections[:len(steps.sections)-1] {
		steps.run(t, step, machines)
		s.onlyAllowed(t, step.title)
	}
	steps.run(t, proof, machines)
	s.onlyExplained(t, proof.title)
	noRefusals(t, set)
	oldPasswordsAreRefused(t, set, old)
	s.survivesAFailover(t, set)

	machines["OPERATOR"] = filepath.Join(passwords, "operator")
	steps.run(t, steps.operator, machines)
	for _, n := range set.Nodes() {
		refuses(t, n, "operator", old.Operator)
		kit.Check(t, login(t, n, "operator", strings.TrimSpace(kit.Read(t, machines["OPERATOR"]))))
	}
}

func passwordFiles(t *testing.T, secrets *lab.Secrets) string {
	t.Helper()
	dir := t.TempDir()
	for name, password := range map[string]string{"redis": secrets.Service, "sentinel": secrets.SentinelService} {
		kit.Write(t, filepath.Join(dir, name), password+"\n")
	}
	return dir
}

func addresses(nodes []*lab.Node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Addr())
	}
	return strings.Join(all, " ")
}

// forgetRefusals empties the lists of refused logins: before it had the whole set, Sentinel may have tried too early.
func forgetRefusals(t *testing.T, set *lab.Sentinel) {
	t.Helper()
	for _, n := range set.Nodes() {
		if err := n.Client().Do(t.Context(), "acl", "log", "reset").Err(); err != nil {
			t.Fatalf("%s: %v", n.Name(), err)
		}
	}
}

// noRefusals checks that no server has refused a password, to anybody.
func noRefusals(t *testing.T, set *lab.Sentinel) {
	t.Helper()
	for _, n := range set.Nodes() {
		refused, err := n.Client().ACLLog(t.Context(), 100).Result()
		if err != nil {
			t.Fatalf("%s: %v", n.Name(), err)
		}
		for _, r := range refused {
			if r.Reason == "auth" {
				t.Errorf("%s has refused the password of %s %d times", n.Name(), r.Username, r.Count)
			}
		}
	}
}

// oldPasswordsAreRefused tries all of them, and the operator's, which was not rotated, as a check of the check.
func oldPasswordsAreRefused(t *testing.T, set *lab.Sentinel, old *lab.Secrets) {
	t.Helper()
	for _, n := range set.Data() {
		for user, password := range map[string]string{
			"ratelimit": old.Service, "sentinel": old.Sentinel, "replication": old.Replication,
		} {
			refuses(t, n, user, password)
		}
	}
	for _, n := range set.Sentinels() {
		refuses(t, n, "ratelimit", old.SentinelService)
		refuses(t, n, "peer", old.Peer)
		if err := login(t, n, "operator", old.Operator); err != nil {
			t.Errorf("%s: operator: %v, want to be let in", n.Name(), err)
		}
	}
}

func refuses(t *testing.T, n *lab.Node, user, password string) {
	t.Helper()
	if err := login(t, n, user, password); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Errorf("%s: the old password of %s: %v, want WRONGPASS", n.Name(), user, err)
	}
}

func login(t *testing.T, n *lab.Node, user, password string) error {
	t.Helper()
	client := redisconn.NewClient(redisconn.Target{
		Address: n.Addr(), Username: user, Password: redisconn.Secret(password),
	}, wait)
	return errors.Join(client.Ping(t.Context()).Err(), client.Close())
}

// survivesAFailover kills the master: Sentinels must be let in everywhere to replace it, the other replica at the new
// master, the service as well, and the old master, when it comes back, with what it has kept in its files.
func (s *service) survivesAFailover(t *testing.T, set *lab.Sentinel) {
	t.Helper()
	master, err := set.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := master.Kill(); err != nil {
		t.Fatal(err)
	}
	kit.Await(t, wait, "another master", func(ctx context.Context) error {
		now, err := set.Master(ctx)
		if err == nil && now == master {
			return errors.New("still the one that is dead")
		}
		return err
	})
	s.onlyExplained(t, "failover")
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	for _, n := range set.Sentinels() { // Otherwise they demote the old master only after 10 s.
		if err := n.Client().Do(ctx, "sentinel", "debug", "info-period", 1000, "publish-period", 500).Err(); err != nil {
			t.Fatal(err)
		}
	}
	if err := master.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	kit.Await(t, wait, "the old master to be a replica", set.Healthy)
	s.onlyAllowed(t, "after the failover")
}
