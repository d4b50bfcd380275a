//go:build slow

package deploy_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const serviceRules = "../../../deploy/prometheus/ratelimit.rules.yaml"

// spread says whether the first of two replicas gets requests, and whether the second has its problem too.
type spread struct {
	name              string
	isCalled, isOnAll bool
}

// alert returns the severity of the alert that the table wants, or "", and its delay.
func (s spread) alert(k problems.Kind, severity summary.Severity) (string, time.Duration) {
	meets := func(r problems.Rule) bool {
		return r.Needs == problems.AnyReplica || s.isOnAll || r.Needs == problems.AllOrCalled && s.isCalled
	}
	switch {
	case severity == summary.Failure && meets(k.Page):
		return "page", k.Page.For
	case meets(k.Ticket):
		return "ticket", k.Ticket.For
	}
	return "", 0
}

// Each spread and severity is an installation, in which all kinds of problems begin at once.
func TestProblemAlert_FollowsTheTableOfKinds(t *testing.T) {
	t.Parallel()
	const step, begin = 10 * time.Second, 30 * time.Second
	values := map[bool]string{false: "0x70", true: "0x2 1x67"}
	input, due := map[string]string{}, map[string]time.Duration{}
	for _, s := range []spread{{"idle", false, false}, {"called", true, false}, {"all", false, true}} {
		for _, p := range slices.Concat(problems.ReplicaSeries(), problems.ConsoleSeries()) {
			job := fmt.Sprintf(`job="%s %s"`, s.name, p.Severity)
			for instance, has := range map[string]bool{"a": true, "b": s.isOnAll} {
				at := fmt.Sprintf("%s,instance=%q", job, instance)
				input[fmt.Sprintf("ratelimit_problems{%s,kind=%q,severity=%q}", at, p.Kind, p.Severity)] = values[has]
				input["ratelimit_checks_total{"+at+"}"] = "0x70"
				if s.isCalled || !has {
					input["ratelimit_checks_total{"+at+"}"] = "0+10x70"
				}
			}
			k := problems.Kinds[slices.IndexFunc(problems.Kinds, func(k problems.Kind) bool { return k.Name == p.Kind })]
			if alert, delay := s.alert(k, p.Severity); alert != "" {
				due[fmt.Sprintf("{%s,kind=%q,severity=%q}", job, p.Kind, alert)] = begin + delay
			}
		}
	}
	want := map[string][]string{}
	for _, edge := range slices.Compact(slices.Sorted(maps.Values(due))) {
		for _, at := range []time.Duration{edge - step, edge} {
			var firing []string
			for alert, from := range due {
				if from <= at {
					firing = append(firing, alert)
				}
			}
			want[at.String()] = firing
		}
	}
	testRules(t, serviceRules, step, ruleCase{
		interval: step, input: input, want: want,
		query: `count by (job, kind, severity) (ALERTS{alertname="RatelimitProblem", alertstate="firing"})`,
	})
}

func TestProblemAlert_ForLostProxiesOutlastsTheRestartOfAReplica(t *testing.T) {
	t.Parallel()
	input := map[string]string{}
	// The second replica restarts after 200 s. A minute later, it reports the domain as unused, unless the proxies are back.
	for job, unused := range map[string]string{"lost": "0x25 1x40", "back": "0x66"} {
		for series, values := range map[string]string{
			`ratelimit_problems{kind="proxies_gone",severity="warning",instance="a"`:   "1x66",
			`ratelimit_problems{kind="proxies_gone",severity="warning",instance="b"`:   "1x19 0x46",
			`ratelimit_problems{kind="unused_domains",severity="warning",instance="a"`: "0x66",
			`ratelimit_problems{kind="unused_domains",severity="warning",instance="b"`: unused,
			`process_start_time_seconds{instance="b"`:                                  "0x19 200x46",
		} {
			input[fmt.Sprintf("%s,job=%q}", series, job)] = values
		}
	}
	const lost, back = `{job="lost",kind="proxies_gone"}`, `{job="back",kind="proxies_gone"}`
	testRules(t, serviceRules, 10*time.Second, ruleCase{
		interval: 10 * time.Second, input: input,
		query: `count by (job, kind) (ALERTS{alertname="RatelimitProblem", alertstate="firing"})`,
		want:  map[string][]string{"3m": {lost, back}, "4m": {lost, back}, "5m": {lost, back}, "6m": {lost}, "10m": {lost}},
	})
}

func TestDegradedAlert_NeedsFiveRequests(t *testing.T) {
	t.Parallel()
	wantFromRules(t, serviceRules, map[string]string{
		`ratelimit_policy_applied_total{job="four"}`: "0+5x40", `ratelimit_policy_degraded_total{job="four"}`: "0x15 4x25",
		`ratelimit_policy_applied_total{job="five"}`: "0+5x40", `ratelimit_policy_degraded_total{job="five"}`: "0x15 5x25",
		`ratelimit_policy_applied_total{job="trickle"}`: "0+5x40", `ratelimit_policy_degraded_total{job="trickle"}`: "0+0.35x40",
	}, `count by (job) (ALERTS{alertname="RatelimitDegraded", alertstate="firing"})`, "4m", `{job="five"}`, `{job="trickle"}`)
}

func TestUnmatchedAlert_InDropInModeIsOnlyForAnUnknownDomain(t *testing.T) {
	t.Parallel()
	wantFromRules(t, serviceRules, map[string]string{
		`ratelimit_unmatched_total{job="native",domain="shop"}`:   "0+5x40",
		`ratelimit_unmatched_total{job="drop-in",domain="shop"}`:  "0+5x40",
		`ratelimit_unmatched_total{job="drop-in",domain="other"}`: "0+5x40",
		`ratelimit_service_rate_limit_total_hits{job="drop-in"}`:  "0x40",
	}, `count by (job, domain) (ALERTS{alertname="RatelimitUnmatched", alertstate="firing"})`, "6m",
		`{job="native",domain="shop"}`, `{job="drop-in",domain="other"}`)
}

func TestProblemAlert_IsDescribedAsInTheTableOfKinds(t *testing.T) {
	manual := kit.Read(t, "../../../docs/alerts.md")
	usual := regexp.MustCompile(`when (any replica) has had (?:a red problem|an amber one) for (\d+ \w+)`).
		FindAllStringSubmatch(manual, -1)
	if len(usual) != 2 {
		t.Fatalf("the manual has %d usual rules, want one for red and one for amber", len(usual))
	}
	got, want := map[string]string{}, map[string]string{}
	rows := regexp.MustCompile(`(?m)^\| ([^|]+) \| (red|amber) \| ([^|]+) \| ([^|]+) \|$`)
	for _, row := range rows.FindAllStringSubmatch(manual, -1) {
		for name := range strings.SplitSeq(row[1], ", ") {
			got[row[2]+" "+strings.Trim(name, "`")] += row[3] + " for " + row[4]
		}
	}
	for _, k := range problems.Kinds {
		var colours string
		if row := regexp.MustCompile("(?m)^\\| `" + k.Name + "` \\| ([^|]+) \\|").FindStringSubmatch(manual); row != nil {
			colours = row[1]
		}
		for i, r := range []problems.Rule{k.Page, k.Ticket} {
			colour, exists := []string{"red", "amber"}[i], r != problems.Rule{}
			if regexp.MustCompile(`\b`+colour+`\b`).MatchString(colours) != exists {
				t.Errorf("%s can be %s: %t, but its row says %q", k.Name, colour, exists, colours)
			}
			if text := quorumWords[r.Needs] + " for " + inWords(r.For); exists && text != usual[i][1]+" for "+usual[i][2] {
				want[colour+" "+k.Name] = text
			}
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the other rules in docs/alerts.md (-kinds.go +manual):\n%s", diff)
	}
}

func inWords(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprint(d.Seconds(), " s")
	case d == time.Minute:
		return "1 minute"
	}
	return fmt.Sprint(d.Minutes(), " minutes")
}

// redisLoss is an installation whose first replicas lose Redis, and get requests for some more seconds.
type redisLoss struct {
	name                      string
	replicas, sick, calledFor int
	// begin is the second of the loss.
	begin int
}

// add adds the series that scrapes of the given interval find within lossLasts. All requests go to the first replica.
func (l redisLoss) add(input map[string]string, interval int) {
	for i := range l.replicas {
		for now := 0; now <= lossLasts; now += interval {
			var lost, calls, failed int
			if i < l.sick && now >= l.begin {
				lost = 1
			}
			if i == 0 && l.calledFor > 0 {
				calls = min(now, l.begin+l.calledFor)
				failed = max(calls-l.begin, 0)
			}
			for series, value := range map[string]int{
				`build_info{`: 1,
				`problems{kind="without_redis",severity="failure",`: lost,
				`breaker_state{state="open",`:                       lost,
				`breaker_state{state="closed",`:                     1 - lost,
				`cluster_shards{state="open",`:                      lost,
				`cluster_slots{`:                                    16384 * (1 - lost),
				`checks_total{`:                                     calls,
				`checks_without_redis_total{why="redis",`:           failed,
				`policy_applied_total{`:                             calls,
				`policy_degraded_total{`:                            failed,
			} {
				input[fmt.Sprintf(`ratelimit_%sjob=%q,instance="%d"}`, series, l.name, i)] += fmt.Sprint(value, " ")
			}
		}
	}
}

// lossLasts is the number of seconds in which a loss of Redis must have paged, also with a scrape every minute.
const lossLasts = 320

func TestRedisAlerts_PageUnlessEnvoyAvoidsTheSickReplica(t *testing.T) {
	t.Parallel()
	var want []string
	for _, alert := range []string{"Problem", "BreakerOpen", "ShardDown", "SlotsUnserved"} {
		for _, job := range []string{"called", "all", "single"} {
			want = append(want, fmt.Sprintf(`{alertname="Ratelimit%s",job=%q,severity="page"}`, alert, job))
		}
		want = append(want, fmt.Sprintf(`{alertname="Ratelimit%s",job="avoided",instance="0",severity="ticket"}`, alert))
	}
	want = append(want, `{alertname="RatelimitDegraded",job="called",severity="page"}`)
	var cases []ruleCase
	for _, interval := range []int{5, 15, 30, 60} {
		input := map[string]string{}
		// A scrape falls into the seconds before Envoy avoids the replica, which makes them seem longest.
		for _, l := range []redisLoss{
			{"avoided", 3, 1, 10, 59}, {"called", 3, 1, lossLasts, 59}, {"all", 3, 3, 0, 59}, {"single", 1, 1, 0, 59},
		} {
			l.add(input, interval)
		}
		cases = append(cases, ruleCase{
			name: fmt.Sprintf("a scrape every %d s", interval), interval: time.Duration(interval) * time.Second, input: input,
			query: `group by (alertname, job, severity) (last_over_time(ALERTS{alertstate="firing", severity="page"}[1h]))
				or group by (alertname, job, instance, severity) (ALERTS{alertstate="firing", job="avoided"})`,
			want: map[string][]string{fmt.Sprint(lossLasts, "s"): want},
		})
	}
	testRules(t, serviceRules, 5*time.Second, cases...)
}

// quorumWords are those of the manual.
var quorumWords = map[problems.Quorum]string{
	problems.AnyReplica: "any replica", problems.AllReplicas: "all replicas",
	problems.AllOrCalled: "all replicas, or one that gets requests",
}
