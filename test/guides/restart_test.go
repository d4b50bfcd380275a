//go:build wide

package guides_test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

// keepingQuota checks that a quota which was used up just before an event stays so.
func (d *deployment) keepingQuota(name string, event func()) {
	d.customers++
	customer := fmt.Sprint("x-customer: ", d.customers)
	edge.Want(d.t, "200 3, 200 2, 200 1, 200 0", "/ocr", customer)
	event()
	d.awaitRedis()
	d.wantLimits(name, func() { edge.Want(d.t, "429, 429", "/ocr", customer) })
}

func (d *deployment) shellOf(machine string) *shell { return d.shells[slices.Index(machines, machine)] }

func (d *deployment) onAll(command string) {
	for _, s := range d.shells {
		s.pasteQuietly(command)
	}
}

// restartRedis fails over as advised. Then it restarts without that, as an update of a library and a reboot do.
func (d *deployment) restartRedis() {
	d.keepingQuota("a planned failover", func() {
		master := d.awaitRedis()
		d.shellOf(master).paste("(" + excerpt.PlannedFailover.Text(d.t) + ")")
		d.awaitOtherMaster(master)
	})
	d.keepingQuota("a restart of the master", func() {
		d.shellOf(d.awaitRedis()).pasteQuietly("systemctl restart redis-server")
	})
	d.keepingQuota("a restart of all servers", func() {
		d.onAll("systemctl stop redis-sentinel")
		d.onAll("systemctl stop redis-server")
		d.onAll("systemctl start redis-server redis-sentinel")
	})
}

// fillDisk leaves the master no room for a snapshot. The root directory of a machine is a tmpfs of its own.
func (d *deployment) fillDisk() {
	master := d.awaitRedis()
	s := d.shellOf(master)
	s.paste("mount -o remount,size=$(($(df --output=used / | tail -n 1) + 1024))k / && ! cat /dev/zero >/filler")
	d.operator.await(redisCLI(master, 6379)+"BGSAVE; "+redisCLI(master, 6379)+"INFO persistence", "rdb_last_bgsave_status:err")
	d.keepingQuota("a full disk", func() {
		s.pasteQuietly("systemctl stop --no-block redis-server")
		s.await("systemctl show -p MainPID redis-server", "=0\n")
		d.awaitOtherMaster(master)
		s.pasteQuietly("rm /filler && mount -o remount,size=50% / && systemctl start redis-server")
	})
}

func (d *deployment) awaitOtherMaster(old string) {
	d.operator.await(redisCLI(machines[0], 26379)+"SENTINEL GET-MASTER-ADDR-BY-NAME mymaster | grep -cxF "+old, "^0\n")
}

// endStuckFailover stalls the Sentinels while the master dies, as lost DNS answers do, and then follows the runbook.
func (d *deployment) endStuckFailover() {
	master := d.awaitRedis()
	replica := machines[(slices.Index(machines, master)+1)%len(machines)]
	s, sentinel := d.operator, redisCLI(replica, 26379)
	send := func(e excerpt.Excerpt) {
		if out := s.paste(sentinel + "<<'END'\n" + e.Text(d.t) + "END"); strings.ReplaceAll(out, "OK\n", "") != "" {
			d.t.Fatalf("%s%s", e.Text(d.t), out)
		}
	}
	d.keepingQuota("a stuck failover", func() {
		d.onAll("systemctl kill -s STOP redis-sentinel")
		d.shellOf(master).pasteQuietly("systemctl stop redis-server")
		s.await(redisCLI(replica, 6379)+"INFO replication", `master_link_down_since_seconds:\d\d`)
		d.onAll("systemctl kill -s CONT redis-sentinel")
		s.await("for n in 1 2 3; do ssh -n 10.0.0.$n journalctl -n 30 -u redis-sentinel; done", "-failover-abort-no-good-slave")
		s.await(sentinel+"SENTINEL FAILOVER mymaster", "NOGOODSLAVE")
		s.await("curl -s "+admins[0], "If this lasts")

		send(excerpt.StuckFailoverBegin)
		d.awaitOtherMaster(master)
		s.await("curl -so /dev/null -w '%{http_code}' localhost:10000/ocr -H x-customer:$RANDOM$RANDOM", "200")
		send(excerpt.StuckFailoverEnd)
		d.shellOf(master).pasteQuietly("systemctl start redis-server")
	})
}

// leaveOneReplica stops a Redis replica's machine, uses up a quota, and then stops the master's. It returns when the
// Sentinels of the others would take the data of the survivor for too old.
func (d *deployment) leaveOneReplica() (first, master, survivor, customer string) {
	const both = " redis-sentinel redis-server"
	master = d.awaitRedis()
	at := slices.Index(machines, master)
	first, survivor = machines[(at+1)%len(machines)], machines[(at+2)%len(machines)]
	d.shellOf(first).pasteQuietly("systemctl stop" + both)
	d.customers++
	customer = fmt.Sprint("x-customer: ", d.customers)
	edge.Want(d.t, "200 3, 200 2, 200 1, 200 0", "/ocr", customer)
	// The service notices a loss by a mark that Redis has held for 10 s, and it writes one every 10 s.
	marks := redisCLI(master, 6379) + "--scan --pattern '*rl:store-id:*' | sort | tail -n 1 | sed 's/.*://'"
	d.operator.paste("mark=$(" + marks + ")")
	d.operator.await("echo $(($("+marks+") - mark))", `^[3-9]\n`)
	d.shellOf(master).pasteQuietly("systemctl stop" + both)
	d.operator.await(redisCLI(survivor, 6379)+"INFO replication", `master_link_down_since_seconds:[4-9]\d`)
	return first, master, survivor, customer
}

// promoteTheSurvivor follows the runbook, to which the status page and preflight must point.
func (d *deployment) promoteTheSurvivor(restartsItsSentinel bool) {
	first, master, survivor, customer := d.leaveOneReplica()
	s := d.operator
	s.await("curl -s "+admins[0], "If only a Redis replica is left")
	preflight := strings.Join(strings.Fields(s.run(d.with(excerpt.SentinelPreflight, keyPrefix+" --budget 2s"))), " ")
	if step := strings.Index(preflight, "#if-only-a-redis-replica-is-left"); step < 0 || step > strings.Index(preflight, "start it") {
		d.t.Errorf("preflight does not name the step before it advises a start: %s", preflight)
	}
	ask := redisCLI(survivor, 6379) + "<<'END'\n" + excerpt.AskSurvivor.Text(d.t) + "END"
	s.await(ask, `master_link_down_since_seconds:\d`)
	toSentinel := func(e excerpt.Excerpt) string { return redisCLI(survivor, 26379) + "<<'END'\n" + e.Text(d.t) + "END" }
	if restartsItsSentinel {
		d.shellOf(survivor).pasteQuietly("systemctl restart redis-sentinel")
		s.await(redisCLI(survivor, 26379)+"SENTINEL REPLICAS mymaster", `master-link-down-time\n[1-9]`)
		s.await(toSentinel(excerpt.PromoteSurvivor), "NOGOODSLAVE")
		s.await(toSentinel(excerpt.StuckFailoverBegin), "^OK\nOK\n")
		s.await(ask, "role:master")
		s.await(toSentinel(excerpt.StuckFailoverEnd), "^OK\n")
	} else {
		s.await(toSentinel(excerpt.PromoteSurvivor), "^OK\n")
		s.await(ask, "role:master")
	}
	d.shellOf(first).pasteQuietly("systemctl start redis-sentinel redis-server")
	s.await("curl -so /dev/null -w '%{http_code}' localhost:10000/ocr -H x-customer:$RANDOM$RANDOM", "200")
	d.shellOf(master).pasteQuietly("systemctl start redis-sentinel redis-server")
	d.awaitRedis()
	d.wantLimits("a promotion by hand", func() { edge.Want(d.t, "429, 429", "/ocr", customer) })
}

// loseQuotaWithoutThatStep shows the loss that sentinel.md states. If the survivor's Sentinel happens to lead the
// failover, nothing is lost, and the scene is repeated.
func (d *deployment) loseQuotaWithoutThatStep() {
	isReported := "curl -s " + admins[0] + " | grep -c 'Redis has lost its data'"
	d.operator.await(isReported, "^0\n")
	for range 3 {
		first, master, _, customer := d.leaveOneReplica()
		d.shellOf(first).pasteQuietly("systemctl start redis-server redis-sentinel")
		named := redisCLI(first, 26379) + "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster | head -n 1"
		d.operator.await(named+" | grep -cxF "+master, "^0\n")
		d.shellOf(master).pasteQuietly("systemctl start redis-server redis-sentinel")
		if d.awaitRedis() == first {
			d.operator.await(isReported, `^[1-9]`)
			d.wantLimits("the return of old data")
			edge.Want(d.t, "200 3", "/ocr", customer)
			return
		}
	}
	d.t.Error("the server with old data never becomes the master: correct sentinel.md and the runbook")
}
