//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// withoutPTTL is a release whose ACL users lack PTTL, and the commands for Sentinels of Valkey 9.
const withoutPTTL = "3f47e423584fee34ff33b8f22079de168a720f8b"

// releasedDeploy returns a copy of deploy/ as a release has it.
func releasedDeploy(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	kit.Output(t, "sh", "-c", `git -C ../../.. archive "$1" deploy | tar -x -C "$2"`, "sh", commit, dir)
	return filepath.Join(dir, "deploy")
}

// useOldScripts gives the pod the ConfigMap of chart 0.11.0, whose volumes have no snapshots and fewer ACL rules.
func (p *pod) useOldScripts() {
	kit.Check(p.t, os.RemoveAll(p.root+"/deploy/redis"))
	kit.Output(p.t, "cp", "-r", releasedDeploy(p.t, "d496d259")+"/redis", p.root+"/deploy")
}

func (p *pod) upgradeScripts() {
	kit.Output(p.t, "cp", "-r", "../../../deploy/redis", p.root+"/deploy")
}

func TestUpgrade_GrantsNewCommandsAndKeepsTheState(t *testing.T) {
	program, released, all := kit.Binary(t), releasedDeploy(t, withoutPTTL), render(t, "")
	spec := get[*appsv1.StatefulSet](all, "ratelimit-redis").Spec.Template.Spec
	password := redisconn.Secret(string(get[*corev1.Secret](all, "ratelimit-redis").Data["OPERATOR_PASSWORD"]))
	rotate := []string{"acl setuser ratelimit resetpass >rotated ~mine:*", "acl setuser exporter on >mine +info", "acl save"}
	rotated := []string{"auth ratelimit rotated", "auth exporter mine"}
	const pttl = "acl dryrun ratelimit pttl rl:a"
	for _, c := range []struct {
		kind, port string
		edits      []string
		kept       []string // commands whose replies must not change
		granted    []string // commands that must reply OK only after the upgrade
	}{
		{
			kind: "redis", port: "6379",
			edits:   append([]string{"config set masterauth rotated", "config rewrite"}, rotate...),
			kept:    append([]string{"config get masterauth", "acl dryrun ratelimit get mine:a", "acl dryrun ratelimit flushall"}, rotated...),
			granted: []string{pttl, "acl dryrun sentinel client pause 1"},
		},
		{
			kind: "sentinel", port: "26379",
			edits: append([]string{"sentinel config set sentinel-pass rotated"}, rotate...),
			kept:  append([]string{"sentinel myid", "sentinel config get sentinel-pass"}, rotated...),
		},
		// Only the compose stack has these two kinds. Redis has never rewritten the ACL file of the first.
		{kind: "master", port: "6379", granted: []string{pttl}},
		{kind: "cluster", port: "6379", edits: rotate, kept: append([]string{"cluster myid"}, rotated...), granted: []string{pttl}},
	} {
		t.Run(c.kind, func(t *testing.T) {
			t.Parallel()
			p := newPod(t, all, program, c.kind, spec)
			// Each command has its own connection, because AUTH changes the user.
			send := func(command string) (any, error) {
				client := redisconn.NewClient(redisconn.Target{Address: p.ip + ":" + c.port, Username: "operator", Password: password}, wait)
				defer func() { _ = client.Close() }()
				var words []any
				for word := range strings.FieldsSeq(command) {
					words = append(words, word)
				}
				return client.Do(t.Context(), words...).Result()
			}
			replies := func(commands []string) (texts []string) {
				for _, command := range commands {
					reply, err := send(command)
					if err != nil {
						t.Fatalf("%s: %v", command, err)
					}
					texts = append(texts, fmt.Sprint(reply))
				}
				return texts
			}
			start := func(deploy string) {
				kit.Output(t, "cp", "-r", deploy+"/redis", p.root+"/deploy")
				p.run("REDIS_MASTER_HOST="+p.ip, "ANNOUNCE_HOST="+p.ip, "sh", "/deploy/redis/node.sh", c.kind, "--bind", p.ip)
				kit.Await(t, wait, "the server", func(context.Context) error {
					_, err := send("ping")
					return err
				})
			}

			start(released)
			replies(c.edits)
			before := replies(c.kept)
			if got := replies(c.granted); slices.Contains(got, "OK") {
				t.Fatalf("before the upgrade, the replies to %q are %q", c.granted, got)
			}
			kit.Check(t, p.processes[0].Kill())

			start("../../../deploy")
			if diff := cmp.Diff(before, replies(c.kept)); diff != "" {
				t.Errorf("the replies to %q (-before +after):\n%s", c.kept, diff)
			}
			for i, reply := range replies(c.granted) {
				if reply != "OK" {
					t.Errorf("%s: %s", c.granted[i], reply)
				}
			}
			first := kit.Read(t, p.root+"/passwords/all/RATELIMIT_REDIS_PASSWORD")
			if c.kind == "sentinel" {
				first = kit.Read(t, p.root+"/passwords/all/RATELIMIT_SENTINEL_PASSWORD")
			}
			isRevoked := c.edits != nil
			if _, err := send("auth ratelimit " + first); (err != nil) != isRevoked {
				t.Errorf("the first password is revoked: %t, but AUTH returns %v", isRevoked, err)
			}
		})
	}
}

func TestUpgrade_ReplacesRedisPodsOnlyForNewACLRules(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ratelimit")
	kit.Output(t, "cp", "-rL", chart, dir)
	podAfter := func(line string) corev1.PodTemplateSpec {
		file := dir + "/files/redis/users.acl"
		kit.Write(t, file, kit.Read(t, file)+line)
		return get[*appsv1.StatefulSet](decode(t, helm(t, "template", "ratelimit", dir)), "ratelimit-redis").Spec.Template
	}
	installed := podAfter("")
	if !cmp.Equal(installed, podAfter("\t# A comment.\n")) {
		t.Error("a comment replaces the pods")
	}
	if cmp.Equal(installed, podAfter("\t+echo\n")) {
		t.Error("a new command does not replace the pods")
	}
}

func TestUpgrade_StartsAlthoughTheVolumeHasNoRoomForNewCommands(t *testing.T) {
	t.Parallel()
	n := newDataNode(newRedisPod(t, render(t, ""), 0), "redis")
	n.useOldScripts()
	n.restart()
	before, full := kit.Read(t, n.root+"/state/users.acl"), n.root+"/state/users.acl.new"
	kit.Check(t, os.Symlink("/dev/full", full))
	n.upgradeScripts()
	n.restart()
	if log := n.server.Log(); !strings.Contains(log, "lack the commands of this release") || kit.Read(t, n.root+"/state/users.acl") != before {
		t.Errorf("want a warning, and the same users:\n%s", log)
	}
	kit.Check(t, os.Remove(full))
	n.restart()
	n.await("acl dryrun ratelimit select 1", "OK")
}
