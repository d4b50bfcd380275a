//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// replicated is a service with a master and two Redis replicas. They start as in Compose. It has no Sentinels, so the master
// always returns before a failover, and the others copy what it has.
type replicated struct {
	t          *testing.T
	nodes      []*dataNode
	api, admin string
}

func startReplicated(t *testing.T) *replicated {
	r, all := &replicated{t: t, api: kit.Address(t)}, render(t, "")
	for i, kind := range []string{"master", "replica", "replica"} {
		n := newDataNode(newRedisPod(t, all, i), kind)
		r.nodes = append(r.nodes, n)
		n.master = r.nodes[0].ip
	}
	r.restart(r.nodes)
	r.admin = labtest.NewService(t, lab.ServiceConfig{
		Policies: `{domain: shop, policies: [{endpoint_id: monthly, descriptor: [{key: tenant}],
			sliding_window: {limit: 1, window: 30d}, fail_mode: fail_closed}]}`,
		Flags: []string{
			"--http", r.api, "--redis", "redis://" + r.nodes[0].ip, "--redis-username", "ratelimit", kit.Budget(kit.RedisTimeout),
			"--redis-password-file", r.nodes[0].root + "/passwords/all/RATELIMIT_REDIS_PASSWORD", "--no-bucket-cache",
		},
	}).Admin
	return r
}

// restart kills all of the nodes that still run, and then starts them.
func (r *replicated) restart(nodes []*dataNode) {
	for _, n := range nodes {
		if n.server != nil {
			kit.Check(r.t, n.server.Kill())
		}
	}
	for _, n := range nodes {
		n.restart()
	}
	r.nodes[0].await("info replication", "min_slaves_good_slaves:2")
}

// want checks the first answer that Redis decides.
func (r *replicated) want(tenant string, status int) {
	r.t.Helper()
	body := fmt.Sprintf(`{"domain": "shop", "descriptors": [{"entries": [{"key": "tenant", "value": %q}]}]}`, tenant)
	kit.Await(r.t, wait, "a decision", func(context.Context) error {
		response, err := http.Post("http://"+r.api+"/v1/check", "application/json", strings.NewReader(body))
		kit.Check(r.t, err)
		defer response.Body.Close()
		if response.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("status %s", response.Status)
		}
		if response.StatusCode != status {
			r.t.Errorf("%s: status %d, want %d", tenant, response.StatusCode, status)
		}
		return nil
	})
}

func TestRestart_InOrderKeepsQuotasAndSavesOnce(t *testing.T) {
	t.Parallel()
	r := startReplicated(t)
	for _, c := range []struct {
		name    string
		nodes   []*dataNode
		hasHook bool
	}{{"the master", r.nodes[:1], false}, {"all", r.nodes, false}, {"all pods", r.nodes, true}} {
		before := len(r.nodes[0].server.Log())
		if c.hasHook {
			for _, n := range c.nodes {
				n.runStopHook()
			}
		}
		r.want(c.name, http.StatusOK)
		for _, n := range c.nodes {
			kit.Check(t, n.server.Signal(syscall.SIGTERM))
		}
		for _, n := range c.nodes {
			labtest.Eventually(t, "the end of Redis", func() bool { return n.server.Exited() != nil })
		}
		if log := r.nodes[0].server.Log()[before:]; len(savedByMaster.FindAllString(log, -1)) != 1 {
			t.Errorf("%s: want one save:\n%s", c.name, log)
		}
		r.restart(c.nodes)
		r.want(c.name, http.StatusTooManyRequests)
	}
}

// savedByMaster does not match a snapshot in the background, whose role is C.
var savedByMaster = regexp.MustCompile(`:M .* DB saved on disk`)

func TestRestart_AfterACrashKeepsTheSnapshotAndReportsTheRollback(t *testing.T) {
	t.Parallel()
	const rollback = 45 * time.Second
	master, all := startReplicated(t), startReplicated(t)
	killed := map[*replicated][]*dataNode{master: master.nodes[:1], all: all.nodes}
	for r := range killed {
		r.want("before", http.StatusOK)
		// With the ID in the snapshot, only a mark shows the rollback.
		r.nodes[0].await("exists rl:store-id", "1")
		r.nodes[0].await("config set save ''\nsave", "OK\nOK") // A busy machine must not reach the next snapshot.
		r.want("after", http.StatusOK)
	}
	time.Sleep(rollback)
	for r, nodes := range killed {
		if strings.Contains(kit.Page(t, r.admin, "/state"), "lost_at") {
			t.Error("a loss is reported before the crash")
		}
		r.restart(nodes)
		r.want("before", http.StatusTooManyRequests)
		r.want("after", http.StatusOK)
		kit.AwaitPage(t, r.admin, "/", "Redis has lost its data")
	}
}

// A container's first process gets only the signals for which it has a handler.
func TestRestart_EndsAtSIGTERMDuringItsDelay(t *testing.T) {
	t.Parallel()
	n := newDataNode(newRedisPod(t, render(t, ""), 0), "redis")
	n.restart()
	kit.Check(t, n.server.Kill())
	n.write("/standins", map[string]string{"sleep": "#!/bin/sh\necho delayed\nexec /bin/sleep 600\n"})
	container := n.run(slices.Concat(n.environment("redis"), []string{"unshare", "--pid", "--kill-child"}, n.container("redis").Command)...)
	labtest.Eventually(t, "the delay", func() bool { return strings.Contains(container.Log(), "delayed") })
	kit.Output(t, "sh", "-c", fmt.Sprintf("kill -TERM $(cat /proc/%d/task/%[1]d/children)", container.PID()))
	labtest.Eventually(t, "the end of the container", func() bool { return container.Exited() != nil })
}
