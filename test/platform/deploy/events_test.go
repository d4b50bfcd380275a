//go:build wide

package deploy_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// stopInTurn leaves pod 2 without the charge of the tenant.
func (s *statefulSet) stopInTurn() (tenant string) {
	s.stop(2)
	tenant = s.useUpAQuota(0)
	s.stop(1)
	s.stop(0)
	return tenant
}

// restartRedis kills the pod's Redis, and starts its container again.
func (p *redisPod) restartRedis() {
	kit.Check(p.t, p.redis.Kill())
	p.redis = p.startContainer("redis")
}

// wantFirstMaster checks whom a pod follows when it returns to port 6379.
func (s *statefulSet) wantFirstMaster(pod, master int) {
	s.t.Helper()
	s.await(pod, "-p 6379 ping", "PONG")
	info := s.send(pod, "info replication")
	if !strings.Contains(info, "master_host:"+s.pods[master].name) || !strings.Contains(info, "master_link_status:up") {
		s.t.Errorf("pod %d is on port 6379, and has not copied pod %d:\n%s", pod, master, info)
	}
}

func (s *statefulSet) closePort6380() {
	for _, p := range s.pods {
		s.in(p.enter, "ip rule add ipproto tcp dport 6380 blackhole") // The rule for its own address comes first.
	}
}

func (s *statefulSet) loseDNS(pod int) {
	kit.Write(s.t, s.pods[pod].root+"/dns", "")
}

// outdateAddresses lets a pod learn addresses of the others at which nobody answers.
func (s *statefulSet) outdateAddresses(pod int) {
	const current, outdated = "10.0.0.", "10.0.9."
	root := s.pods[pod].root
	kit.Write(s.t, root+"/dns", strings.ReplaceAll(kit.Read(s.t, root+"/dns"), current, outdated))
	s.poll("the outdated addresses", func() error {
		if hosts := kit.Read(s.t, root+"/etc/hosts"); strings.Count(hosts, outdated) != 2 {
			return errors.New(hosts)
		}
		return nil
	})
}

func TestPods_KeepCountsIfTheFirstToStopReturnsFirst(t *testing.T) {
	s := install(t, "")
	tenant := s.stopInTurn()
	s.start(2)
	s.awaitLog(2, "waits for a second pod")
	s.start(1)
	s.wantKept(tenant)
}

// Only the message of join.sh tells the Sentinels of this master, because they can promote no waiting Redis.
func TestPods_KeepCountsWithoutTheMastersVolumeAndTellTheSentinels(t *testing.T) {
	s := install(t, "")
	tenant := s.useUpAQuota(0)
	s.stop(1, 2)
	s.stop(0)
	s.loseVolume(0)
	s.start(0, 1, 2)
	leader := regexp.MustCompile(`(\S+) has the newest data, and becomes the master`)
	var name string
	s.poll("an election", func() error {
		m := leader.FindStringSubmatch(s.pods[1].redis.Log() + s.pods[2].redis.Log())
		if m == nil {
			return errors.New("no pod leads")
		}
		name = m[1]
		return nil
	})
	for i, p := range s.pods {
		s.await(i, "-p 26379 sentinel get-master-addr-by-name mymaster", name)
		if log := p.sentinel.Log(); strings.Contains(log, "+promoted-slave") || !strings.Contains(log, "+config-update-from") {
			t.Errorf("Sentinel %d has not taken the master from a hello message:\n%s", i, log)
		}
	}
	s.wantKept(tenant)
}

func TestPods_KeepCountsIfTwoNodesFailAndTheOldMasterReturns(t *testing.T) {
	s := install(t, "")
	s.cut(0)
	s.pods[0].isUp = false
	successor := s.awaitMaster()
	s.awaitLog(successor, "Redis is the master on port 6379") // Only now does its progress exceed the old master's.
	tenant := s.useUpAQuota(successor)
	s.crash(successor)
	s.awaitLog(3-successor, "has lost its master")
	s.mend(0)
	s.pods[0].isUp = true
	s.wantKept(tenant)
}

func TestPods_ThatStartWhileTheMastersNodeFailsFollowItsSuccessor(t *testing.T) {
	s := install(t, "")
	s.stop(2)
	tenant := s.useUpAQuota(0)
	s.crash(0)
	s.start(2)
	s.wantFirstMaster(2, 1)
	s.wantKept(tenant)
}

func TestPods_ThatMissedAFailoverFormNoChain(t *testing.T) {
	s := install(t, "")
	s.stop(2)
	tenant := s.useUpAQuota(0)
	s.pods[0].restartRedis()
	s.wantFirstMaster(0, 1)
	s.start(2)
	s.wantFirstMaster(2, 1)
	s.crash(0)
	s.wantKept(tenant)
}

func TestPods_WaitForeverForTheNewestIfTheChartSaysSo(t *testing.T) {
	s := install(t, "waitForVolume: forever")
	tenant := s.stopInTurn()
	s.loseVolume(0)
	s.start(0, 2)
	s.awaitLog(2, "without a limit")
	s.start(1)
	s.wantKept(tenant)
}

func TestPods_FollowARunningMasterThatHasNoDNS(t *testing.T) {
	s := install(t, "")
	tenant := s.useUpAQuota(0)
	s.outdateAddresses(0)
	s.loseDNS(0)
	s.stop(1, 2)
	s.awaitLog(0, "cannot write until")
	s.start(1, 2)
	s.wantKept(tenant)
}

func TestPods_PromoteTheNewestIfItHasNoDNS(t *testing.T) {
	for name, newest := range map[string]int{"the master": 0, "a replica": 1} {
		t.Run(name, func(t *testing.T) {
			s := install(t, "")
			s.stop(2)
			s.send(1-newest, "save")
			tenant := s.useUpAQuota(0)
			s.crash(1 - newest)
			s.stop(newest)
			s.loseDNS(newest)
			s.start(0, 1, 2)
			s.wantKept(tenant)
		})
	}
}

func TestPods_RecoverFromANetworkOutageIfPort6380IsClosed(t *testing.T) {
	s := install(t, "")
	tenant := s.useUpAQuota(0)
	s.closePort6380()
	for i := range s.pods {
		s.cut(i)
	}
	s.awaitLog(1, "has lost its master")
	s.awaitLog(2, "has lost its master")
	for i := range s.pods {
		s.mend(i)
	}
	s.wantKept(tenant)
}

func TestPods_RestartIfPort6380IsClosed(t *testing.T) {
	s := install(t, "")
	s.closePort6380()
	tenant := s.stopInTurn()
	s.start(0, 1, 2)
	s.awaitLog(0, "open port 6380")
	s.wantKept(tenant)
}

func TestPods_SaveWhenTheyStopWithoutTheOthers(t *testing.T) {
	for name, c := range map[string]struct {
		last int
		log  string
	}{"the master": {0, "cannot write until"}, "a waiting replica": {1, "has lost its master"}} {
		t.Run(name, func(t *testing.T) {
			s := install(t, "snapshots: false")
			s.crash(2)
			tenant := s.useUpAQuota(0)
			s.crash(1 - c.last)
			s.awaitLog(c.last, c.log)
			s.stop(c.last)
			s.start(0, 1, 2)
			s.wantKept(tenant)
		})
	}
}

func TestPods_ThatMissedAFlushallAreNotTheNewest(t *testing.T) {
	s := install(t, "")
	s.await(2, "exists redis-pods:progress", "1")
	s.stop(2)
	s.send(0, "flushall")
	s.await(1, `eval "return (redis.call('get', KEYS[1]) or 0) + 0 > 1000 and 'counts on'" 1 redis-pods:progress`, "counts on")
	tenant := s.useUpAQuota(0)
	s.stop(1)
	s.stop(0)
	s.start(0, 1, 2)
	s.wantKept(tenant)
}

func TestPods_FindTheMasterWithoutSentinels(t *testing.T) {
	s := install(t, "")
	s.stop(0)
	s.start(0)
	master := s.awaitMaster()
	for _, p := range s.pods {
		kit.Check(t, p.sentinel.Kill())
	}
	s.pods[0].restartRedis()
	s.wantFirstMaster(0, master)
}

func TestPods_GoBackAfterAConfigRewriteWhileTheyWaited(t *testing.T) {
	s := install(t, "")
	tenant := s.useUpAQuota(0)
	s.stop(1, 2)
	s.stop(0)
	s.start(0)
	s.await(0, "config rewrite", "OK")
	s.stop(0)
	released := releasedDeploy(t, "6917d7e8") + "/redis" // 0.17.0
	for _, p := range s.pods {
		kit.Check(t, os.RemoveAll(p.root+"/deploy/redis"))
		kit.Output(t, "cp", "-r", released, p.root+"/deploy")
	}
	s.start(0, 1, 2)
	s.wantKept(tenant)
}

func TestPods_RestoreABackupAsDocumented(t *testing.T) {
	s := install(t, "")
	before := s.useUpAQuota(0)
	s.send(0, "save")
	s.paste(excerpt.RedisBackup.Text(t))
	// The second restore also has to outdo the progress that the first has given.
	for range 2 {
		after := s.useUpAQuota(s.awaitMaster())
		if got := s.paste(excerpt.RedisRestore.Text(t)); got != "delete --namespace ratelimit pod/ratelimit-redis-0" {
			t.Fatal(got)
		}
		s.stop(0)
		s.start(0)
		s.awaitLog(0, "Redis is the master on port 6379")
		s.awaitMaster()
		s.stop(0) // The others have the backup too, and this pod does not load it again.
		s.start(0)
		s.wantKept(before)
		if s.check(after) != "200" || strings.Contains(s.pods[0].redis.Log(), "loaded a backup") {
			t.Fatal("the restore was undone, or repeated")
		}
		s.awaitSentinels()
	}
}

func TestPods_RestoreABackupAgainIfASentinelUndoesIt(t *testing.T) {
	s := install(t, "")
	before := s.useUpAQuota(0)
	s.send(0, "save")
	backup := kit.Read(t, s.pods[0].root+"/state/dump.rdb")
	after := s.useUpAQuota(0)
	s.stop(2)
	s.pods[2].write("/state", map[string]string{"restore.rdb": backup})
	s.start(2)
	s.awaitLog(2, "Redis has loaded a backup")
	// A Sentinel that has missed the announcement leaves the new master like this.
	s.send(2, "<<END\nmulti\nconfig set port 6379\nreplicaof "+s.pods[0].name+podDomain+" 6379\nexec\nEND")
	s.awaitLog(2, "It restarts to try again")
	s.poll("the end of the container", func() error {
		if s.pods[2].redis.Exited() == nil {
			return errors.New("it runs")
		}
		return nil
	})
	s.pods[2].restartRedis()
	s.awaitLog(2, "Redis is the master on port 6379")
	s.wantKept(before)
	if s.check(after) != "200" {
		t.Error("the restore was undone")
	}
}

func TestPods_KeepTheirDataIfABackupIsDamaged(t *testing.T) {
	s := install(t, "")
	tenant := s.useUpAQuota(0)
	s.stop(1)
	snapshot := kit.Read(t, s.pods[1].root+"/state/dump.rdb")
	for pod, backup := range map[int]string{1: "", 2: snapshot[:len(snapshot)/2]} {
		s.pods[pod].write("/state", map[string]string{"restore.rdb": backup})
	}
	s.stop(2)
	s.start(1, 2)
	s.awaitLog(1, "It is empty, damaged")
	s.awaitLog(2, "It is empty, damaged")
	s.wantKept(tenant)
}

func TestPods_SayThatTheSecretIsStaleAndJoinAnyway(t *testing.T) {
	s := install(t, "")
	const file = "/passwords/all/OPERATOR_PASSWORD"
	password := kit.Read(t, s.pods[0].root+file)
	s.stop(1, 2)
	s.loseVolume(2)
	for _, p := range s.pods[1:] {
		kit.Write(t, p.root+file, "stale")
	}
	s.start(1, 2)
	s.awaitLog(1, "Redis rejects OPERATOR_PASSWORD")
	s.awaitLog(2, "rejects OPERATOR_PASSWORD, so the data cannot be compared")
	s.wantFirstMaster(2, 0)
	s.await(0, "info replication", "connected_slaves:2")
	kit.Write(t, s.pods[1].root+file, password)
	s.awaitLog(1, "Redis is a replica on port 6379")
}

func TestPods_ThatWaitAreFoundByPreflightAndTheRotation(t *testing.T) {
	s := install(t, "")
	s.send(2, "config set masterauth wrong")
	s.send(2, "client kill type master")
	s.await(2, "config get port", "6380")

	password := kit.Read(t, s.pods[0].root+"/passwords/all/OPERATOR_PASSWORD")
	preflight := s.service.run(s.service.preflight("RATELIMIT_ADMIN_PASSWORD=" + password)...)
	<-preflight.Done()
	for _, want := range []string{"waits on port 6380", "kubectl logs --namespace ratelimit ratelimit-redis-2 -c redis"} {
		if !strings.Contains(preflight.Log(), want) {
			t.Errorf("want %q in:\n%s", want, preflight.Log())
		}
	}

	steps := readPage(t)
	for _, section := range steps.sections {
		if strings.HasSuffix(section.title, "Replicas on their master") {
			machines := fmt.Sprintf("NODES='%s:6379 %s:6379 %s:6379' WAITING_PORT=6380; export REDISCLI_AUTH=%s\n",
				s.pods[0].ip, s.pods[1].ip, s.pods[2].ip, password)
			s.in(s.service.enter, machines+steps.helpers+section.commands)
		}
	}
	s.wantFirstMaster(2, 0)
}
