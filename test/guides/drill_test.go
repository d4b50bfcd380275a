//go:build wide

package guides_test

import (
	"strings"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

// drill returns the commands of drills.md, with the reader's own settings.
func (d *deployment) drill() string {
	return strings.NewReplacer(
		"ratelimit preflight ", "ratelimit preflight"+keyPrefix+" --budget 2s ",
		"ratelimit drill ", "ratelimit drill"+keyPrefix+" --budget 2s --margin 5s ",
	).Replace(excerpt.DrillAttached.Text(d.t))
}

func (d *deployment) wantDrillToPass() {
	old := d.awaitRedis()
	out := d.operator.paste(d.drill())
	if !strings.Contains(out, "\nPASS") || strings.Contains(out, "not checked") || d.awaitRedis() == old {
		d.t.Fatalf("want a failover, and all checks:\n%s", out)
	}
	d.wantNoTimer(old)
}

func (d *deployment) wantNoTimer(machine string) {
	d.operator.pasteQuietly("ssh " + machine + " systemctl list-timers --all --no-legend")
}

// drillWithoutQuorum loses two Sentinels before preflight, and then just after it.
func (d *deployment) drillWithoutQuorum() {
	const stop = "for machine in 10.0.0.2 10.0.0.3; do ssh $machine systemctl stop redis-sentinel; done\n"
	const stopAfterPreflight = `ratelimit() { command ratelimit "$@" || return; [ $1 != preflight ] || ` + stop + "}\n"
	for _, c := range []struct{ fault, want, unwanted string }{
		{stop, "FAIL  majority", "looking at"},
		{stopAfterPreflight, "reported NOQUORUM", "\nPASS"},
	} {
		master := d.awaitRedis()
		out := d.operator.run(c.fault + d.drill() + "echo status $?; unset -f ratelimit")
		if !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) || !strings.HasSuffix(out, "status 1\n") {
			d.t.Fatalf("want a failure with %q, and no %q:\n%s", c.want, c.unwanted, out)
		}
		d.wantNoTimer(master)
		d.operator.paste("timeout 10 sh -c '" + redisCLI(master, 6379) + "PING'")
		d.operator.pasteQuietly(strings.Replace(stop, "stop", "start", 1))
	}
	d.awaitRedis()
}

// drillWithWrongMasterauth wants nothing frozen. Open connections hide that fault from preflight.
func (d *deployment) drillWithWrongMasterauth() {
	master, cli := d.awaitRedis(), redisCLI(machines[2], 6379)
	d.operator.paste("right=$(" + cli + "CONFIG GET masterauth | tail -n 1) && " + cli + "CONFIG SET masterauth wrong")
	// With an open default user, redis-cli answers PONG after a failed login.
	for _, defaultUser := range []string{
		"CONFIG SET protected-mode no\nACL SETUSER default on nopass +ping",
		"ACL SETUSER default off resetpass -@all\nCONFIG SET protected-mode yes",
	} {
		for _, machine := range machines {
			d.operator.paste(redisCLI(machine, 6379) + "<<'END'\n" + defaultUser + "\nEND")
		}
		out := d.operator.run(d.drill() + "echo status $?")
		if !strings.HasSuffix(out, "masterauth of "+machines[2]+".\nstatus 1\n") {
			d.t.Fatalf("after %q, want the commands to stop at the login:\n%s", defaultUser, out)
		}
	}
	d.wantNoTimer(master)
	d.operator.paste(cli + "CONFIG SET masterauth $right")
}

// loseConnectionInDrill kills the operator's commands while the master is frozen.
func (d *deployment) loseConnectionInDrill() {
	old := d.awaitRedis()
	d.operator.appendTo("drill.sh", d.drill())
	d.operator.paste("systemd-run --unit operator --same-dir bash drill.sh")
	d.operator.await("ssh "+old+" 'cat /proc/$(systemctl show --value -p MainPID redis-server)/stat'", `\) T `)
	d.operator.pasteQuietly("systemctl kill -s KILL operator")
	d.awaitOtherMaster(old)
	d.awaitRedis() // The old master must have become a Redis replica.
	d.wantNoTimer(old)
}
