//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const (
	cgroupV1 = "/sys/fs/cgroup/memory/memory.limit_in_bytes"
	cgroupV2 = "/sys/fs/cgroup/memory.max"
)

// dataNode is a pod in which only Redis runs. It restarts without join.sh, and without the delay of node.sh.
type dataNode struct {
	*pod
	kind, master string
	server       *lab.Process
}

func newDataNode(p *pod, kind string) *dataNode {
	p.write("/standins", map[string]string{"sleep": "#!/bin/sh\n"})
	kit.Check(p.t, os.Remove(p.root+"/pod/join.sh"))
	return &dataNode{pod: p, kind: kind, master: p.ip}
}

// restart kills the server if it runs, and starts it with more variables.
func (n *dataNode) restart(variables ...string) {
	n.t.Helper()
	if n.server != nil {
		kit.Check(n.t, n.server.Kill())
	}
	n.server = n.run(append(append(n.environment("redis"), variables...),
		"REDIS_MASTER_HOST="+n.master, "ANNOUNCE_HOST="+n.ip, "sh", "/deploy/redis/node.sh", n.kind, "--bind", n.ip)...)
	n.await("ping", "PONG")
}

// send takes one command in each line.
func (n *dataNode) send(commands string) string {
	return strings.TrimSpace(n.exec("redis", "sh", "-c",
		`echo "$0" | REDISCLI_AUTH=$(cat /passwords/all/OPERATOR_PASSWORD) redis-cli --user operator`, commands))
}

func (n *dataNode) await(command, want string) {
	n.t.Helper()
	kit.AwaitReady(n.t, n.server, func(context.Context) error {
		if got := n.send(command); !strings.Contains(got, want) {
			return fmt.Errorf("%s lacks %q:\n%s", command, want, got)
		}
		return nil
	})
}

func (n *dataNode) configure(settings string) {
	n.t.Helper()
	if got := n.send("config set " + settings + "\nconfig rewrite"); got != "OK\nOK" {
		n.t.Fatalf("%s: %s", settings, got)
	}
}

func (n *dataNode) runStopHook() {
	n.exec("redis", n.container("redis").Lifecycle.PreStop.Exec.Command...)
}

func (n *dataNode) wantSave(when, want string) {
	n.t.Helper()
	got := n.send("config get save\nconfig get stop-writes-on-bgsave-error")
	if got != "save\n"+want+"\nstop-writes-on-bgsave-error\nno" {
		n.t.Errorf("%s, want save %q, and writes after a failure, got %q", when, want, got)
	}
}

func TestSnapshots_OldVolumesGetThemOnceAndKeepTheOperatorsChoice(t *testing.T) {
	t.Parallel()
	all := render(t, "")
	for _, kind := range []string{"redis", "cluster"} {
		for _, c := range []struct{ name, before, want, later string }{
			{"untouched", "", "60 1", ""},
			{"rewritten", "timeout 300", "60 1", "900 1"},
			{"an interval", "save '300 1'", "300 1", ""},
			{"an append-only file", "appendonly yes", "", "60 1"},
		} {
			t.Run(kind+"/"+c.name, func(t *testing.T) {
				n := newDataNode(newRedisPod(t, all, 0), kind)
				n.useOldScripts()
				n.restart()
				if c.before != "" {
					n.configure(c.before)
					n.await("info persistence", "aof_rewrite_in_progress:0")
				}
				n.upgradeScripts()
				n.restart()
				n.wantSave("after the upgrade", c.want)
				n.configure("timeout 600")
				n.restart()
				n.wantSave("after a rewrite", c.want)
				n.configure("save '" + c.later + "'")
				n.runStopHook()
				n.restart()
				n.wantSave("after the operator's change", c.later)
			})
		}
	}
}

func TestSnapshots_OfTheOperatorStayEvenIfTheyResembleOurs(t *testing.T) {
	t.Parallel()
	n := newDataNode(newRedisPod(t, render(t, "redis: {snapshots: false}"), 0), "redis")
	n.restart()
	for _, interval := range []string{"60 1", "900 1 60 1"} {
		n.configure("save '" + interval + "'")
		for range 2 {
			n.runStopHook()
			n.restart()
			n.wantSave("after a restart", interval)
		}
	}
}

func TestSnapshots_FollowTheMemoryLimitAtEachStart(t *testing.T) {
	t.Parallel()
	all := render(t, "")
	for _, kind := range []string{"redis", "cluster"} {
		n := newDataNode(newRedisPod(t, all, 0), kind)
		n.upgradeScripts() // The chart has no files for a Cluster.
		resources := n.container("redis").Resources
		for _, c := range []struct {
			maxmemory, file string
			limit           any
			want, log       string
		}{
			{"", cgroupV2, 1 << 30, "", "limit of 1024Mi. Raise that to 2048Mi"},
			{"", cgroupV2, resources.Limits.Memory().Value(), "60 1", ""},
			{"", cgroupV1, 1536 << 20, "", "limit of 1536Mi"},
			{"256mb", cgroupV1, 1 << 30, "60 1", ""},
			{"1gb", cgroupV2, 2 << 30, "", "Raise that to 4096Mi"},
			{"1g", cgroupV2, 2 << 30, "", "Raise that to 3815Mi"},
			{"0", cgroupV2, 2 << 30, "", "no maxmemory"},
			{"", cgroupV2, "max", "60 1", ""},
			{"", cgroupV1, "9223372036854771712", "60 1", ""},
		} {
			if c.maxmemory != "" {
				n.configure("maxmemory " + c.maxmemory)
			}
			kit.Write(t, n.root+c.file, fmt.Sprintln(c.limit))
			n.restart()
			n.wantSave(fmt.Sprint(kind, c), c.want)
			if log := n.server.Log(); !strings.Contains(log, c.log) || strings.Contains(log, "snapshots.sh") != (c.log != "") {
				t.Errorf("%s%v: the log is:\n%s", kind, c, log)
			}
			kit.Check(t, os.Remove(n.root+c.file))
		}
	}
}

func TestSnapshots_ValueOfTheChartTurnsThemOff(t *testing.T) {
	t.Parallel()
	n := newDataNode(newRedisPod(t, render(t, "redis: {snapshots: false}"), 0), "redis")
	n.restart()
	n.wantSave("on a new volume", "")
	n.restart("REDIS_SNAPSHOTS=")
	n.wantSave("without the value", "60 1")
	n.restart()
	n.wantSave("with the value again", "")
}

func TestSnapshots_AreSetAlthoughTheVolumeIsFull(t *testing.T) {
	t.Parallel()
	n := newDataNode(newRedisPod(t, render(t, ""), 0), "redis")
	full, leftover := n.root+"/state/redis.conf.new", n.root+"/state/temp-7.rdb"
	kit.Check(t, os.Symlink("/dev/full", full))
	kit.Write(t, leftover, "REDIS")
	n.restart()
	n.wantSave("with a full volume", "60 1")
	if _, err := os.Stat(leftover); err == nil {
		t.Error("an unfinished snapshot stays")
	}
	kit.Check(t, os.Remove(full))
	n.restart()
	kit.Check(t, os.Symlink("/dev/full", full))
	n.restart("REDIS_SNAPSHOTS=false")
	n.wantSave("turned off with a full volume", "")
}

func TestSnapshots_HelmWarnsOfALimitThatIsTooSmall(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"redis.resources.limits.memory=1Gi": true, "redis.resources.limits.memory=1Gi,redis.snapshots=false": false,
		"redis.snapshots=true": false, "redis.resources.limits=null": false, "redis.resources=null": false,
	} {
		_, notes, _ := strings.Cut(helm(t, "install", "ratelimit", chart, "--dry-run=client", "--set", values), "\nNOTES:")
		if strings.Contains(notes, "takes no snapshots") != want {
			t.Errorf("%s: want a warning: %t, got%s", values, want, notes)
		}
	}
}
