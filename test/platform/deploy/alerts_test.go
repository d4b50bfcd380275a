//go:build slow

package deploy_test

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// exporter is built into .cache/bin on first use, which takes a minute.
const exporter = "github.com/oliver006/redis_exporter@v1.97.0"

type rule struct {
	Alert       string            `yaml:"alert"`
	Record      string            `yaml:"record"`
	Expr        string            `yaml:"expr"`
	Annotations map[string]string `yaml:"annotations"`
}

var ruleFiles = []string{"ratelimit.rules.yaml", "envoy.rules.yaml", "redis.rules.yaml"}

func readRules(t *testing.T, files ...string) []rule {
	t.Helper()
	var rules []rule
	for _, name := range files {
		var file struct {
			Groups []struct {
				Rules []rule `yaml:"rules"`
			} `yaml:"groups"`
		}
		if err := yaml.Unmarshal([]byte(kit.Read(t, "../../../deploy/prometheus/"+name)), &file); err != nil {
			t.Fatal(err)
		}
		for _, g := range file.Groups {
			rules = append(rules, g.Rules...)
		}
	}
	if len(rules) < 10 {
		t.Fatalf("found only %d rules", len(rules))
	}
	return rules
}

// run runs a command in a directory of the repository and fails the test if the command fails.
func run(t *testing.T, dir string, env []string, command ...string) {
	t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = filepath.Join(kit.Root(t), dir)
	cmd.Env = append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", command, err, out)
	}
}

func TestAlerts_PassPromtool(t *testing.T) {
	t.Parallel()
	run(t, ".", nil, "scripts/needs.sh", "promtool")
	run(t, "deploy/prometheus", nil, append([]string{"promtool", "check", "rules", "--lint-fatal"}, ruleFiles...)...)
	run(t, "deploy/prometheus", nil, "promtool", "test", "rules", "ratelimit.test.yaml")
}

var (
	metricName = regexp.MustCompile(`\b((ratelimit|redis)[_:][a-z0-9_:]+|ALERTS)`)
	labelValue = regexp.MustCompile(`"[^"]*"`)
	// grouping finds the labels of by (a, b), and labelUse those of {a="b"} and of {{ $labels.a }}.
	grouping = regexp.MustCompile(`\bby \(([a-z_, ]+)\)`)
	labelUse = regexp.MustCompile(`[{,]\s*([a-z_]+)\s*[=!]|\$labels\.([a-z_]+)`)
)

// The names of Envoy's statistics are checked in envoy_test.go.
func TestAlerts_UseMetricsAndLabelsThatExist(t *testing.T) {
	labels := serviceMetrics()
	maps.Copy(labels, exporterMetrics(t))
	labels["ALERTS"] = []string{"alertname", "alertstate"}
	labels["ratelimit_service_rate_limit_total_hits"] = nil // Only drop-in mode has it.
	for _, r := range readRules(t, "ratelimit.rules.yaml", "redis.rules.yaml") {
		known := []string{"namespace", "job", "instance"} // Prometheus adds them to every metric.
		names := metricName.FindAllString(labelValue.ReplaceAllString(r.Expr, ""), -1)
		if len(names) == 0 {
			t.Errorf("%s%s uses no metric of the service or of redis_exporter", r.Alert, r.Record)
		}
		for _, name := range names {
			of, ok := labels[name]
			if !ok {
				t.Errorf("%s%s uses %s, which nothing exports", r.Alert, r.Record, name)
			}
			known = append(known, of...)
		}
		var used []string
		for _, group := range grouping.FindAllStringSubmatch(r.Expr, -1) {
			used = append(used, strings.Split(group[1], ", ")...)
		}
		if r.Record != "" {
			labels[r.Record] = used
		}
		for _, label := range labelUse.FindAllStringSubmatch(r.Expr+r.Annotations["summary"], -1) {
			used = append(used, label[1]+label[2])
		}
		for _, label := range used {
			if !slices.Contains(known, label) {
				t.Errorf("%s%s uses the label %s, which none of %v has", r.Alert, r.Record, label, names)
			}
		}
	}
	for _, name := range regexp.MustCompile("`(redis_[a-z0-9_]+)`").FindAllStringSubmatch(kit.Read(t, "../../../docs/alerts.md"), -1) {
		isKind := slices.ContainsFunc(problems.Kinds, func(k problems.Kind) bool { return k.Name == name[1] })
		if _, ok := labels[name[1]]; !ok && !isKind {
			t.Errorf("docs/alerts.md names %s, which redis_exporter does not export", name[1])
		}
	}
}

// ruleCase has series with a value at each interval. At each time of want, the query must return exactly those series,
// each with the value 1.
type ruleCase struct {
	name     string
	interval time.Duration
	input    map[string]string
	query    string
	want     map[string][]string
}

// wantFromRules checks one case, whose series have a value every 10 s.
func wantFromRules(t *testing.T, file string, input map[string]string, query, at string, want ...string) {
	t.Helper()
	testRules(t, file, 10*time.Second, ruleCase{"", 10 * time.Second, input, query, map[string][]string{at: want}})
}

// testRules has one run of promtool evaluate a rule file at each step, for all cases.
func testRules(t *testing.T, file string, step time.Duration, cases ...ruleCase) {
	t.Helper()
	type object = map[string]any
	var tests []object
	for _, c := range cases {
		var series, checks []object
		for name, values := range c.input {
			series = append(series, object{"series": name, "values": values})
		}
		for at, want := range c.want {
			var samples []object
			for _, labels := range want {
				samples = append(samples, object{"labels": labels, "value": 1})
			}
			// promtool shows the query of a case that fails, but not its name.
			checks = append(checks, object{"expr": c.query + " # " + c.name, "eval_time": at, "exp_samples": samples})
		}
		tests = append(tests, object{"interval": c.interval.String(), "input_series": series, "promql_expr_test": checks})
	}
	path, err := filepath.Abs(file)
	kit.Check(t, err)
	text, err := yaml.Marshal(object{"rule_files": []string{path}, "evaluation_interval": step.String(), "tests": tests})
	kit.Check(t, err)
	run(t, ".", nil, "scripts/needs.sh", "promtool")
	run(t, ".", nil, "promtool", "test", "rules", kit.TempFile(t, "test.yaml", string(text)))
}

// serviceMetrics returns the labels of every series that the service exports.
func serviceMetrics() map[string][]string {
	labels := map[string][]string{}
	for _, m := range telemetry.Catalogue() {
		if m.Kind != telemetry.Histogram {
			labels[m.Name] = m.Labels
			continue
		}
		labels[m.Name+"_bucket"] = append([]string{"le"}, m.Labels...)
		labels[m.Name+"_sum"], labels[m.Name+"_count"] = m.Labels, m.Labels
	}
	return labels
}

// exporterMetrics returns the labels of every series that a real redis_exporter exports for a master with a replica. The
// exporter logs in as the account that docs/alerts.md recommends.
func exporterMetrics(t *testing.T) map[string][]string {
	t.Helper()
	bin := filepath.Join(kit.Root(t), ".cache", "bin")
	run(t, ".", nil, "scripts/needs.sh", "redis-server")
	run(t, ".", []string{"GOBIN=" + bin}, "go", "install", exporter)

	master := kit.Redis(t)
	host, port, _ := strings.Cut(master.Addr(), ":")
	labtest.NewServer(t, lab.Config{RedisLines: []string{"replicaof " + host + " " + port}})
	account := regexp.MustCompile(`ACL SETUSER exporter on '>PASSWORD' (.+)`).FindStringSubmatch(kit.Read(t, "../../../docs/alerts.md"))
	if account == nil {
		t.Fatal("docs/alerts.md does not say which account redis_exporter needs")
	}
	master.SetUser("exporter", "secret", strings.Fields(account[1])...)

	addr := kit.Address(t)
	p := kit.Start(t, lab.Command{
		Path: filepath.Join(bin, "redis_exporter"),
		Args: []string{"--redis.addr", master.URL(), "--redis.user", "exporter", "--web.listen-address", addr},
		Env:  []string{"REDIS_PASSWORD=secret"},
	})
	var page string
	labtest.Eventually(t, "redis_exporter shows the replica", func() bool {
		if err := p.Exited(); err != nil {
			t.Fatal(err)
		}
		reply, _ := kit.Client{URL: "http://" + addr}.Try(t.Context(), "/metrics") // It may not listen yet.
		page = reply.Body
		return strings.Contains(page, "\nredis_connected_slave_lag_seconds{")
	})

	labels := map[string][]string{}
	label := regexp.MustCompile(`([a-z_]+)="`)
	for _, series := range regexp.MustCompile(`(?m)^(redis_[a-z0-9_]+)(?:\{(.*)\})? `).FindAllStringSubmatch(page, -1) {
		labels[series[1]] = nil
		for _, l := range label.FindAllStringSubmatch(series[2], -1) {
			labels[series[1]] = append(labels[series[1]], l[1])
		}
	}
	return labels
}

func TestAlerts_AreTestedAndExplained(t *testing.T) {
	tests, page := kit.Read(t, "../../../deploy/prometheus/ratelimit.test.yaml"), kit.Read(t, "../../../docs/alerts.md")
	var names []string
	for _, r := range readRules(t, ruleFiles...) {
		if r.Alert == "" {
			continue
		}
		names = append(names, r.Alert)
		if !strings.Contains(tests, "alertname: "+r.Alert+"\n        exp_alerts:\n") {
			t.Errorf("%s never fires in ratelimit.test.yaml", r.Alert)
		}
		leadsSomewhere(t, r.Annotations["runbook_url"])
		if !strings.Contains(page, "| `"+r.Alert+"` |") {
			t.Errorf("docs/alerts.md does not say what to do about %s", r.Alert)
		}
	}
	leadsSomewhere(t, telemetry.Runbook)
	for _, row := range regexp.MustCompile("(?m)^\\| `(Ratelimit[A-Za-z]+)` \\|").FindAllStringSubmatch(page, -1) {
		if !slices.Contains(names, row[1]) {
			t.Errorf("docs/alerts.md explains %s, which is not an alert", row[1])
		}
	}
}

// leadsSomewhere checks that a link leads to a document of this repository, and to a heading if it names one.
func leadsSomewhere(t *testing.T, link string) {
	t.Helper()
	path, ok := strings.CutPrefix(link, "https://github.com/honestlimit/ratelimit/blob/main/")
	if !ok {
		t.Errorf("the link %q does not lead to a document", link)
		return
	}
	file, anchor, _ := strings.Cut(path, "#")
	heading := "\n## " + strings.ReplaceAll(anchor, "-", " ") + "\n"
	text := strings.ToLower(kit.Read(t, "../../../"+file))
	if anchor != "" && !strings.Contains(text, heading) && !strings.Contains(text, `<a id="`+anchor+`">`) {
		t.Errorf("%s has no heading for %s", file, link)
	}
}
