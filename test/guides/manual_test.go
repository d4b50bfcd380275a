//go:build wide

package guides_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// The reader's own settings. The timeouts are long, so that a busy machine changes no answer.
const (
	keyPrefix   = " --redis-key-prefix prod:"
	environment = "RATELIMIT_REDIS_KEY_PREFIX=prod:\nRATELIMIT_BUDGET=2s\n"
	envoyFlags  = " --domain shop --timeout 10s"
)

// Each of these sends four requests, and prints their statuses.
const (
	fromAttacker = "curl -so /dev/null -w '%{http_code} ' 'localhost:10000/[1-4]' -H 'x-forwarded-for: 203.0.113.9'"
	fromCustomer = `curl -so /dev/null -w '%{http_code} ' 'localhost:10000/api/[1-4]' --oauth2-bearer $(curl -s localhost:7001/jwt -d '{"org":"acme"}')`
)

// An operator follows the manual on three machines with systemd. The shells continue after an error, as a reader's do.
func TestManual_WorksAsPasted(t *testing.T) {
	d := newDeployment(t, map[string]string{
		"limits.yaml": kit.Read(t, root+"docs/runbooks/policies/limits.yaml"),
		"drill.yaml":  excerpt.DrillPolicy.Text(t),
		"mesh.yaml":   `{domain: mesh, policies: [{endpoint_id: other, descriptor: [{key: other}], always: admit}]}`,
		"ocr.yaml": `{domain: shop, policies: [{endpoint_id: ocr, match: {path: /ocr}, per: {customer: {header: x-customer}},
			sliding_window: {limit: 4, window: 30d}, fail_mode: fail_closed}]}`,
		"old.yaml": `{domain: shop, policies: [{endpoint_id: old, match: {path: /old}, per: {team: {header: x-team}},
			sliding_window: {limit: 1, window: 30d}, fail_mode: fail_closed}]}`,
	})
	d.installRedis()
	d.installService()
	d.wantLimits("the installation")
	d.preflight()
	d.wantLimits("preflight")
	d.wantDrillToPass()
	d.wantLimits("the drill")
	d.drillWithWrongMasterauth()
	d.drillWithoutQuorum()
	d.wantLimits("drills without a quorum")
	d.loseConnectionInDrill()
	d.wantLimits("a drill that was cut off")
	d.restartRedis()
	d.fillDisk()
	d.endStuckFailover()
	d.followRunbook("under-attack.md", fromAttacker, "429", "200")
	d.operator.paste("ratelimit bucket --policies policies --domain shop endpoint_id=api tenant=acme --reset")
	d.followRunbook("wrong-429.md", fromCustomer, "200", "429")
	d.haveTwoIncidents("under-attack.md", fromAttacker, "429", strings.NewReplacer("203.0.113.", "198.51.100."))
	d.haveTwoIncidents("wrong-429.md", fromCustomer, "200", strings.NewReplacer("acme", "globex"))
	d.removePolicy()
	d.rotateWithASentinelDown()
	d.wantLimits("a rotation with a Sentinel down")
	d.rotate()
	d.wantLimits("the rotation")
	d.preflight()
	d.wantDrillToPass()
	d.wantLimits("a failover with the new passwords")
	for _, restartsItsSentinel := range []bool{false, true} {
		d.promoteTheSurvivor(restartsItsSentinel)
	}
	d.loseQuotaWithoutThatStep()
	d.moveMaster()
	d.wantLimits("a change of the master's address")
	d.enableMTLS()
}

// with returns the commands of an excerpt, with more flags for the last one.
func (d *deployment) with(e excerpt.Excerpt, flags string) string {
	return strings.TrimSpace(e.Text(d.t)) + flags
}

func (d *deployment) installRedis() {
	variables := regexp.MustCompile(`\.\.\.`).ReplaceAllStringFunc(excerpt.SentinelVariables.Text(d.t), func(string) string { return rand.Text() })
	for i, s := range d.shells {
		s.pasteQuietly(variables + excerpt.SentinelFiles.Text(d.t))
		if i > 0 {
			s.pasteQuietly(excerpt.SentinelReplica.Text(d.t))
		}
		s.paste(excerpt.SentinelStart.Text(d.t))
		s.pasteQuietly(excerpt.SentinelPasswords.Text(d.t))
		s.await("systemctl show -p RestartUSec redis-server", "=10s")
	}
	d.awaitRedis()
}

func (d *deployment) installService() {
	t := d.t
	for i, s := range d.shells[:2] {
		s.appendTo("environment", strings.ReplaceAll(excerpt.VMEnvironment.Text(t), machines[0], machines[i])+environment)
		s.pasteQuietly(excerpt.VMInstall.Text(t))
		s.appendTo("/etc/ratelimit/environment", excerpt.VMLogin.Text(t))
		s.paste(excerpt.VMStart.Text(t))
		s.await("stat -c %U /proc/$(systemctl show --value -p MainPID ratelimit)", "^ratelimit\n")
	}
	d.operator.appendTo("/etc/hosts", "10.0.0.1 first\n10.0.0.2 second\n"+excerpt.VMHosts.Text(t))
	d.operator.appendTo("envoy.yaml", excerpt.VMResolver.Text(t))
	generate, envoy, _ := strings.Cut(excerpt.EnvoyInstall.Text(t), "\n")
	d.operator.paste(generate + envoyFlags)
	d.operator.paste("systemd-run --unit envoy --same-dir ./" + strings.TrimSpace(envoy) +
		" --concurrency 1 --disable-hot-restart --file-flush-interval-msec 10")
	for _, machine := range machines[:2] {
		d.operator.await("curl -s localhost:9901/clusters", machine+":8081::health_flags")
	}
	d.operator.paste(excerpt.VMConsole.Text(t))
}

func (d *deployment) preflight() {
	for _, e := range []excerpt.Excerpt{excerpt.SentinelPreflight, excerpt.Preflight} {
		command := strings.Replace(d.with(e, keyPrefix+" --budget 2s"), "s1,s2,s3", strings.Join(machines, ","), 1)
		if out := d.operator.paste(command); !strings.Contains(out, " 0 fail, 0 skip") {
			d.t.Fatalf("want all checks:\n%s", out)
		}
	}
}

var incidentFile = regexp.MustCompile(`\$policies/(\$\w+)\.yaml`)

func (d *deployment) wantStatus(probe, status string) func() {
	return func() {
		if got := d.operator.paste(probe); got != strings.Repeat(status+" ", 4) {
			d.t.Errorf("%s gets %s, want %s", probe, got, status)
		}
	}
}

// haveTwoIncidents deploys the first file of a runbook, and then one for another client. Each comes from a checkout
// that lacks the other, as that of a colleague does. Both probes must then get the status.
func (d *deployment) haveTwoIncidents(name, probe, status string, second *strings.Replacer) {
	steps := runbookSteps(d.t, name)
	first := slices.IndexFunc(steps, func(step string) bool { return strings.Contains(step, ":-zz-") })
	last := slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, "mv ") })
	var files []string
	for _, client := range []*strings.Replacer{strings.NewReplacer(), second} {
		began := time.Now().Unix()
		labtest.Eventually(d.t, "another second for the file's name", func() bool { return time.Now().Unix() > began })
		d.operator.pasteQuietly(steps[0] + "\n" + steps[1] + "\npolicies=policies")
		for _, step := range steps[first : last+1] {
			command, _, _ := strings.Cut(step, "\n")
			d.operator.paste(client.Replace(command))
		}
		d.reload(excerpt.VMDeploy.Text(d.t))
		files = append(files, strings.TrimSpace(d.operator.paste("basename policies/zz-* .yaml && rm policies/zz-*")))
	}
	d.wantLimits("two incidents of "+name, d.wantStatus(probe, status), d.wantStatus(second.Replace(probe), status))
	for _, file := range files {
		d.removeFile(file)
	}
}

// followRunbook wants the output that the page shows. The four requests of the probe get the status during while the
// incident files are deployed, and after without them.
func (d *deployment) followRunbook(name, probe, during, after string) {
	t, s := d.t, d.operator
	s.pasteQuietly(excerpt.VMVariables.Text(t) + ": >access.log")
	steps := runbookSteps(d.t, name)
	s.pasteQuietly(steps[0] + "\npolicies=policies redis=$RATELIMIT_REDIS log=access.log")
	for _, step := range steps[1:] {
		command, want, _ := strings.Cut(step, "\n")
		if strings.HasPrefix(command, "rm ") {
			d.wantLimits("the remedy of "+name, d.wantStatus(probe, during))
		}
		d.followStep(command, want)
		switch {
		case strings.HasPrefix(command, "mv "):
			s.pasteQuietly(excerpt.VMDeploy.Text(t))
		case strings.HasPrefix(command, "rm "):
			for _, file := range incidentFile.FindAllStringSubmatch(command, -1) {
				d.removeFile(file[1])
			}
		}
	}
	d.wantLimits(name, d.wantStatus(probe, after))
}

// followStep runs a command of a runbook. One that asks a replica runs for both.
func (d *deployment) followStep(command, want string) {
	if strings.Contains(command, "$admin") {
		command = fmt.Sprintf("for admin in %s; do %s; done", strings.Join(admins, " "), command)
	}
	d.operator.await("curl -s localhost:9901/stats", `(?s)filesystem.write_total_buffered: 0\n.*http.edge.downstream_rq_active: 0\n`)
	normal := func(text string) string {
		return strings.TrimSpace(strings.ReplaceAll(clock.ReplaceAllString(text, "TIME"), "prod:", ""))
	}
	got, want := normal(d.operator.run(command)), normal(want)
	hasEarlierDenials := strings.Contains(command, "/metrics")
	if got != want && (!hasEarlierDenials || !strings.Contains(got, want)) {
		d.t.Fatalf("%s\nprints:\n%s\nbut the page shows:\n%s", command, got, want)
	}
}

// reload makes an edit, and repeats the confirmation of the manual until both replicas have loaded it.
func (d *deployment) reload(edit string) {
	began := time.Now()
	d.operator.pasteQuietly(edit)
	kit.Await(d.t, labtest.Timeout, "the reload", func(context.Context) error {
		out := d.operator.run(excerpt.ConfirmReload.Text(d.t))
		loaded := 0
		for _, m := range regexp.MustCompile(`"changed_at": "(.*)"`).FindAllStringSubmatch(out, -1) {
			if at, err := time.Parse(time.RFC3339, m[1]); err == nil && at.After(began) {
				loaded++
			}
		}
		if loaded != len(admins) || strings.Contains(out, "last_error") {
			return errors.New(out)
		}
		return nil
	})
}

// removeFile takes a name without its extension.
func (d *deployment) removeFile(name string) {
	d.reload("name=" + name + "\n" + excerpt.VMRemove.Text(d.t))
}

// removePolicy meets an incident file that is only on the machines, and names that policy.
func (d *deployment) removePolicy() {
	t, s := d.t, d.operator
	s.appendTo("policies/zz-incident.yaml", "{domain: shop, overrides: [{policy: old, when: {team: b}, always: admit}]}\n")
	d.reload(excerpt.VMDeploy.Text(t) + "rm policies/zz-incident.yaml")
	edge.Want(t, "200 0, 429", "/old", "x-team: a")

	s.pasteQuietly(excerpt.EditCopy.Text(t) + "rm edited/old.yaml")
	if out := s.paste(excerpt.EditPreview.Text(t)); !strings.Contains(out, "shop: the service first") {
		t.Fatalf("the preview is:\n%s", out)
	}
	s.pasteQuietly(excerpt.EditDeploy.Text(t) + "rm policies/old.yaml\n" + excerpt.VMDeploy.Text(t) +
		"name=old\n" + excerpt.VMRemove.Text(t))
	s.await(excerpt.ConfirmReload.Text(t), `(?s)(last_error[^\n]*zz-incident.yaml.*){2}`)
	d.wantLimits("a rejected removal", func() { edge.Want(t, "429, 429", "/old", "x-team: a") })

	d.removeFile("zz-incident")
	edge.Want(t, "200, 200", "/old", "x-team: a")
	s.paste(d.with(excerpt.EditGenerate, envoyFlags) + " && systemctl restart envoy")
	d.wantLimits("the removal", func() { edge.Want(t, "200, 200", "/old", "x-team: a") })
}

// rotateWithASentinelDown pastes the whole page, whatever it prints. The first Sentinel gets each new password, and
// the third does not.
func (d *deployment) rotateWithASentinelDown() {
	d.shells[1].pasteQuietly("systemctl stop redis-sentinel")
	before := d.operator.paste("cat /etc/ratelimit/passwords/sentinel operator.pw")
	if out := d.operator.run(d.rotation()); !strings.Contains(out, "Stopped.") {
		d.t.Fatalf("the rotation has not stopped:\n%s", out)
	}
	d.shells[1].pasteQuietly("systemctl start redis-sentinel")
	if d.operator.paste("cat /etc/ratelimit/passwords/sentinel operator.pw") != before {
		d.t.Fatal("a file has a password that some Sentinels lack")
	}
	d.wantLogins()
}

func (d *deployment) rotate() {
	d.operator.pasteQuietly(d.rotation())
	d.operator.pasteQuietly(`for name in redis sentinel; do
		cmp -s $name.pw $PASSWORDS/$name && echo "$name has its old password"; cat $PASSWORDS/$name >$name.pw
	done`)
	d.wantLogins()
}

func (d *deployment) rotation() string {
	return strings.Join(blocks(kit.Read(d.t, root+"docs/operate/rotation.md"), "sh"), "")
}

// wantLogins waits until all servers have found each other, and the replicas have logged in to all Sentinels.
func (d *deployment) wantLogins() {
	d.awaitRedis()
	for _, admin := range admins {
		d.operator.await("curl -s "+admin+"/state", `"reachable": 3`)
	}
}

// moveMaster first has all servers look for the master at an address that no machine has.
func (d *deployment) moveMaster() {
	t, s, master := d.t, d.operator, d.awaitRedis()
	password := strings.TrimSpace(s.paste(`awk '$2 == "auth-pass" {print $4}' /etc/redis/sentinel.conf`))
	send := func(machine string, port int, e excerpt.Excerpt, address string) {
		commands := strings.NewReplacer("PASSWORD", password, "10.0.0.7", address).Replace(e.Text(t))
		if out := s.paste(redisCLI(machine, port) + "<<'END'\n" + commands + "END"); strings.Contains(out, "ERR") {
			t.Fatalf("%s: %s", machine, out)
		}
	}
	pointAt := func(address string) {
		for _, machine := range machines {
			send(machine, 26379, excerpt.NewAddressSentinels, address)
		}
		for _, machine := range machines {
			if machine != master {
				send(machine, 6379, excerpt.NewAddressReplicas, address)
			}
		}
	}
	pointAt("10.0.0.99")
	s.await("curl -so /dev/null -w '%{http_code}' localhost:10000/ocr -H x-customer:$RANDOM$RANDOM", "503")
	pointAt(master)
	d.awaitRedis()
}

// enableMTLS is for the second replica, which must be able to read its key.
func (d *deployment) enableMTLS() {
	s := d.shells[1]
	s.paste("mkdir ca && cd ca\n" + excerpt.Certificates.Text(d.t))
	s.pasteQuietly("cd ratelimit && " + excerpt.VMCertificates.Text(d.t) + "cd ../envoy")
	s.appendTo("/etc/ratelimit/environment", excerpt.VMMTLS.Text(d.t))
	s.appendTo("/etc/hosts", "10.0.0.2 ratelimit.internal\n")
	s.pasteQuietly("systemctl restart ratelimit")
	s.await("ratelimit load --target ratelimit.internal:8081 --tls-ca ca.crt --tls-cert tls.crt --tls-key tls.key "+
		"--requests 1 --domain shop endpoint_id=drill tenant=drill", "ALLOWED")
}
