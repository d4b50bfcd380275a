//go:build wide

package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// recovery bounds each wait. It is above a split vote of the Sentinels, and below the longest wait of the pods.
const recovery = 150 * time.Second

// statefulSet plays Kubernetes for the chart's Redis pods and one pod of the service. Each pod has a network namespace,
// and a switch in another one connects them. The Redis pods have Redis 8 and BusyBox, as their image has.
type statefulSet struct {
	t       *testing.T
	hub     []string // runs a command beside the switch
	pods    []*redisPod
	service *pod
	kubectl string // the directory of a stand-in
	tenants int
}

type redisPod struct {
	*pod
	redis, sentinel *lab.Process
	isUp            bool
}

// install starts the chart with these values of "redis", and returns when pod 0 is the master of both others.
func install(t *testing.T, redisValues string) *statefulSet {
	t.Parallel()
	all := render(t, `
redis: {`+redisValues+`}
policies: |
  {domain: shop, policies: [{endpoint_id: monthly, descriptor: [{key: tenant}], sliding_window: {limit: 1, window: 30d}, fail_mode: fail_closed}]}`)
	s := &statefulSet{t: t, hub: namespaces(t, "ip link add switch up type bridge"), kubectl: t.TempDir()}
	s.service = newPod(t, all, kit.Binary(t), "ratelimit", get[*appsv1.Deployment](all, "ratelimit").Spec.Template.Spec)
	pods := []*pod{s.service}
	for i := range 3 {
		s.pods = append(s.pods, &redisPod{pod: newRedisPod(t, all, i)})
		pods = append(pods, s.pods[i].pod)
	}
	for i, p := range pods {
		s.connect(p, fmt.Sprint("10.0.0.", i+1))
	}
	publish(t, pods)
	for _, p := range s.pods {
		p.useImage()
	}
	s.writeKubectl()
	s.start(0, 1, 2)
	s.service.start("ratelimit", "--http=:8082", "--budget=2s", "--no-bucket-cache", "--drain-delay=0s")
	if master := s.awaitMaster(); master != 0 {
		t.Fatalf("the first master is pod %d", master)
	}
	s.awaitSentinels()
	return s
}

// namespaces makes a network and a mount namespace, runs a script there, and returns the command that enters them.
func namespaces(t *testing.T, script string, args ...string) []string {
	p := kit.Start(t, lab.Command{Path: "unshare", Args: append([]string{
		"--net", "--mount", "sh", "-ec", script + "; echo ready; exec sleep infinity", "sh",
	}, args...)})
	kit.AwaitReady(t, p, logHas(p, "ready"))
	return []string{"nsenter", "--net", "--mount", "--target", strconv.Itoa(p.PID())}
}

func logHas(p *lab.Process, text string) func(context.Context) error {
	return func(context.Context) error {
		if !strings.Contains(p.Log(), text) {
			return fmt.Errorf("the log of %s lacks %q", p.Name(), text)
		}
		return nil
	}
}

// in runs a script in some namespaces.
func (s *statefulSet) in(enter []string, script string) string {
	s.t.Helper()
	return kit.Output(s.t, enter[0], append(slices.Clone(enter[1:]), "sh", "-ec", script)...)
}

func (s *statefulSet) connect(p *pod, ip string) {
	p.ip = ip
	p.enter = namespaces(s.t, `mount --mkdir --bind "$1" "$2"`, kit.Root(s.t)+"/.cache/redis-8", p.root+"/opt/redis")
	s.in(s.hub, fmt.Sprintf("ip link add %s up master switch type veth peer name eth0 netns %s", ip, p.enter[len(p.enter)-1]))
	s.in(p.enter, "ip link set lo up; ip link set eth0 up; ip address add "+ip+"/24 dev eth0")
}

func (p *redisPod) useImage() {
	busybox, err := exec.LookPath("busybox")
	kit.Check(p.t, err)
	kit.Check(p.t, os.Remove(p.root+"/standins/redis-cli"))
	for _, name := range []string{"redis-cli", "redis-server", "redis-check-rdb"} {
		kit.Check(p.t, os.Symlink("/opt/redis/bin/"+name, p.root+"/standins/"+name))
	}
	for name := range strings.FieldsSeq("sh awk grep sed sort tail tr date sleep sha256sum") {
		kit.Check(p.t, os.Symlink(busybox, p.root+"/standins/"+name))
	}
}

// writeKubectl lets the commands of the manual enter the pods. Of a deletion, it only prints the arguments.
func (s *statefulSet) writeKubectl() {
	script := `#!/bin/sh
[ "$1" = exec ] || exec echo "$@"
until [ "$1" = -- ]; do case $1 in ratelimit-redis-?) pod=$1 ;; esac; shift; done
shift
`
	for _, p := range s.pods {
		c := p.command(p.environment("redis"))
		script += fmt.Sprintf("[ $pod != %s ] || exec %s '%s' \"$@\"\n", p.name, c.Path, strings.Join(c.Args, "' '"))
	}
	kit.Check(s.t, os.WriteFile(s.kubectl+"/kubectl", []byte(script), 0o755))
}

// paste runs commands of the manual, and returns what they print.
func (s *statefulSet) paste(commands string) string {
	cmd := exec.CommandContext(s.t.Context(), "sh", "-c", `PATH=$PWD:$PATH; `+commands)
	cmd.Dir = s.kubectl
	out, _ := cmd.CombinedOutput()
	return strings.TrimSpace(string(out))
}

// send uses the manual's function, which finds a waiting Redis too.
func (s *statefulSet) send(pod int, command string) string {
	function, _, _ := strings.Cut(excerpt.RedisFunction.Text(s.t), "\n}\n")
	return s.paste(fmt.Sprintf("%s\n}\nredis %d %s", function, pod, command))
}

func (s *statefulSet) await(pod int, command, want string) {
	s.t.Helper()
	s.poll(fmt.Sprintf("%q from pod %d", want, pod), func() error {
		if got := s.send(pod, command); !strings.Contains(got, want) {
			return fmt.Errorf("%s: %s", command, got)
		}
		return nil
	})
}

// poll pauses between attempts, each of which starts a dozen processes.
func (s *statefulSet) poll(what string, check func() error) {
	s.t.Helper()
	kit.Await(s.t, recovery, what, func(context.Context) error {
		err := check()
		if err != nil {
			time.Sleep(500 * time.Millisecond)
		}
		return err
	})
}

func (s *statefulSet) awaitLog(pod int, text string) {
	s.t.Helper()
	kit.Await(s.t, recovery, "a line of the log", logHas(s.pods[pod].redis, text))
}

func (s *statefulSet) cut(pod int)  { s.in(s.hub, "ip link set "+s.pods[pod].ip+" nomaster") }
func (s *statefulSet) mend(pod int) { s.in(s.hub, "ip link set "+s.pods[pod].ip+" master switch") }

// start makes new pods on the old volumes.
func (s *statefulSet) start(pods ...int) {
	for _, i := range pods {
		p := s.pods[i]
		kit.Check(s.t, os.RemoveAll(p.root+"/pod"))
		p.write("/pod", nil)
		p.write("/etc", map[string]string{"hosts": p.hostsLine()})
		p.exec("copy-files", p.container("copy-files").Command...)
		s.mend(i)
		p.sentinel, p.redis, p.isUp = p.startContainer("sentinel"), p.startContainer("redis"), true
	}
}

// startContainer gives the server a process namespace, so that its helpers end with it.
func (p *redisPod) startContainer(name string) *lab.Process {
	process := p.run(slices.Concat(p.environment(name), []string{"unshare", "--pid", "--kill-child"}, p.container(name).Command)...)
	p.t.Cleanup(func() { kit.Check(p.t, process.Kill()) })
	return process
}

// stop deletes pods at the same time, with their hook.
func (s *statefulSet) stop(pods ...int) {
	var stopping sync.WaitGroup
	for _, i := range pods {
		p := s.pods[i]
		server, err := strconv.Atoi(strings.TrimSpace(kit.Read(s.t, fmt.Sprintf("/proc/%d/task/%[1]d/children", p.redis.PID()))))
		kit.Check(s.t, err)
		hook := p.run(append(p.environment("redis"), p.container("redis").Lifecycle.PreStop.Exec.Command...)...)
		stopping.Go(func() {
			<-hook.Done()
			err := syscall.Kill(server, syscall.SIGTERM)
			<-p.redis.Done()
			if err = errors.Join(err, p.sentinel.Kill()); err != nil {
				s.t.Error(err)
			}
		})
	}
	stopping.Wait()
	s.crash(pods...)
}

// crash takes the power from the pods' nodes.
func (s *statefulSet) crash(pods ...int) {
	for _, i := range pods {
		p := s.pods[i]
		s.cut(i)
		kit.Check(s.t, errors.Join(p.redis.Kill(), p.sentinel.Kill()))
		p.isUp = false
	}
}

func (s *statefulSet) loseVolume(pod int) {
	kit.Check(s.t, os.RemoveAll(s.pods[pod].root+"/state"))
	s.pods[pod].write("/state", nil)
}

// awaitMaster waits until all running pods are on port 6379, and one is the master of the others.
func (s *statefulSet) awaitMaster() (master int) {
	s.t.Helper()
	s.poll("one master", func() error {
		running, infos := 0, map[int]string{}
		for i, p := range s.pods {
			if p.isUp {
				running++
				if infos[i] = s.send(i, "-p 6379 info replication"); !strings.Contains(infos[i], "role:") {
					return fmt.Errorf("pod %d: %s", i, infos[i])
				}
			}
		}
		for i, info := range infos {
			if strings.Contains(info, "role:master") && strings.Count(info, "state=online") >= running-1 {
				master = i
				return nil
			}
		}
		return fmt.Errorf("the pods say %v", infos)
	})
	return master
}

// awaitSentinels waits until each knows the other two, and both replicas.
func (s *statefulSet) awaitSentinels() {
	s.t.Helper()
	for i := range s.pods {
		s.await(i, "-p 26379 info sentinel", "slaves=2,sentinels=3")
	}
}

// check returns the first status that Redis decides.
func (s *statefulSet) check(tenant string) (status string) {
	s.t.Helper()
	body := fmt.Sprintf(`{"domain": "shop", "descriptors": [{"entries": [{"key": "tenant", "value": %q}]}]}`, tenant)
	s.poll("a decision", func() error {
		status = strings.TrimSpace(s.in(s.service.enter,
			`curl -s --noproxy '*' -o /dev/null -w '%{http_code}' --json '`+body+`' http://127.0.0.1:8082/v1/check || true`))
		if status != "200" && status != "429" {
			return errors.New("status " + status)
		}
		return nil
	})
	return status
}

// useUpAQuota returns a tenant whose charge one replica of that master has.
func (s *statefulSet) useUpAQuota(master int) (tenant string) {
	s.t.Helper()
	s.tenants++
	tenant = fmt.Sprint("tenant-", s.tenants)
	if first, second := s.check(tenant), s.check(tenant); second != "429" {
		s.t.Fatalf("the statuses are %s and %s", first, second)
	}
	s.poll("a replica", func() error {
		if got := s.send(master, "<<END\nset copied yes\nwait 1 5000\nEND"); got != "OK\n1" && got != "OK\n2" {
			return errors.New(got)
		}
		return nil
	})
	return tenant
}

// wantKept waits until the running pods have one master.
func (s *statefulSet) wantKept(tenant string) {
	s.t.Helper()
	s.awaitMaster()
	if s.check(tenant) != "429" {
		s.t.Error("the quota is lost")
	}
}
