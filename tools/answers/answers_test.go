package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// intended are requests that this service answers differently on purpose. same has the differences that are found all
// over.
var intended = map[string]struct{ answer, reason string }{
	"d37 | ab=x ab=y | a=y": {
		"OK | OK 4294967295 | OK 4294967295 # d37 <nil> [map[entries:[ab=x ab=y]] map[entries:[a=y]]] map[deep:map[three:8] two:8]", lostMetadata,
	},
	" | ten=x": {"OVER_LIMIT", "most Envoys let a request pass if the answer is an error"},
	"edge":     {"OVER_LIMIT", "most Envoys let a request pass if the answer is an error"},
	"unknown | ten=x limit=0/YEAR": {
		"OVER_LIMIT blocked | OVER_LIMIT", "a limit that Envoy sends holds whether or not the domain is configured",
	},
	"edge | ten=x | ten=x | ten=x": {
		"OK | OK 7 of 10/YEAR | OK 7 of 10/YEAR | OK 7 of 10/YEAR", "descriptors with one counter are charged together",
	},
	"edge | ten=wrapped hits=18446744073709551614": {
		"OVER_LIMIT cost_above_max | OVER_LIMIT", "a huge number of hits does not lower the counter",
	},
	"edge | ten=wrapped hits=0": {"OVER_LIMIT | OVER_LIMIT 0 of 10/YEAR", "a huge number of hits was charged"},
	"edge | ten=beside": {
		"OK | OK 9 of 10/YEAR", "a request that a limit of 0 refused was charged to no other limit",
	},
	"edge | a=x_b_y": {"OK | OK 9 of 10/YEAR", "what a client sends cannot use up the counter of somebody else"},
	"d35 hits=3 | ab=xyz a=xy hits=3 | ab=": {
		"OK | OK 4 of 7/DAY two | OK 0 of 4/DAY shadow", "a request that passes is charged, also beside a limit in shadow mode",
	},
	"d37 | ab=xy ab=x hits=3": {
		"OK | OK 4 of 7/MONTH # d37 <nil> [map[entries:[ab=xy ab=x] hitsAddend:3]] map[deep:map[one:6] three:6]", lostMetadata,
	},
	"d37 hits=1 | a=xy a=xy | ab=x ab=y": {
		"OK | OK | OK 4294967295 # d37 1 [map[entries:[a=xy a=xy]] map[entries:[ab=x ab=y]]] map[deep:map[three:8] two:8]", lostMetadata,
	},
	"d37 | ab=y ab=x | ab=y | a=y a=x": {
		"OK | OK 6 of 7/MONTH | OK 0 of 7/MONTH one | OK # d37 <nil> [map[entries:[ab=y ab=x]] map[entries:[ab=y]] map[entries:[a=y a=x]]] map[deep:map[one:6] three:6]", lostMetadata,
	},
}

const lostMetadata = "a rule below a star keeps its metadata"

// same compares an answer of envoyproxy/ratelimit with one of this service, apart from what is intended to differ
// everywhere.
func same(mode, theirs, ours string) bool {
	theirs, theirMetadata, _ := strings.Cut(theirs, " # ")
	ours, ourMetadata, _ := strings.Cut(ours, " # ")
	t, o := strings.Split(theirs, " | "), strings.Split(ours, " | ")
	code, cause, _ := strings.Cut(o[0], " ")
	if mode == "quotas" && slices.Contains(t[1:], "OK") && !slices.ContainsFunc(t, isWithinLimit) && strings.Contains(theirs, "OVER_LIMIT") {
		t[0] = "OVER_LIMIT" // A descriptor without a limit is no quota with room.
	}
	if t[0] != code || len(t) != len(o) {
		return false
	}
	if cause != "" { // A request that can never be admitted is refused without numbers.
		return true
	}
	for i := range t[1:] {
		theirs, ours := t[i+1], o[i+1]
		if theirs == "OK" && ours == "OK 4294967295" { // A rule without a limit is unlimited here.
			continue
		}
		if mode == "shadow" { // As with shadow_mode in a rule, no status says what would be refused.
			theirs = strings.Replace(theirs, "OVER_LIMIT", "OK", 1)
		}
		ours, reset, _ := strings.Cut(ours, " resets in ")
		switch {
		case reset == "":
		case reset == "0s": // Nothing of the limit is used.
		case code == "OVER_LIMIT" && len(t) > 2: // All limits tell when to try again, like the header retry-after.
		default:
			return false
		}
		if theirs != ours {
			return false
		}
	}
	return theirMetadata == ourMetadata
}

func isWithinLimit(status string) bool {
	return strings.HasPrefix(status, "OK ") && strings.Contains(status, " of ")
}

func TestDropIn_AnswersAsRecorded(t *testing.T) {
	differ := map[string]bool{}
	for mode := range modes {
		t.Run(mode, func(t *testing.T) { compare(t, mode, differ) })
	}
	for question, i := range intended {
		if !differ[question] {
			t.Errorf("%q is answered as recorded: remove the difference that is intended because %s", question, i.reason)
		}
	}
}

// compare adds the questions that are answered differently to differ.
func compare(t *testing.T, mode string, differ map[string]bool) {
	recorded, err := os.ReadFile(mode + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	config := t.TempDir()
	if err := writeConfig(config); err != nil {
		t.Fatal(err)
	}
	got, err := record(t.Context(), startDropIn(t, config, mode), mode)
	if err != nil {
		t.Fatal(err)
	}
	theirs, ours := strings.Split(string(recorded), "\n"), strings.Split(got, "\n")
	if len(theirs) != len(ours) {
		t.Fatalf("%d requests are recorded, %d were generated: record them again, as main.go says", len(theirs), len(ours))
	}
	for i := range theirs {
		question, answer, _ := strings.Cut(ours[i], " => ")
		recordedQuestion, recordedAnswer, _ := strings.Cut(theirs[i], " => ")
		if question != recordedQuestion {
			t.Fatalf("line %d has the request %q, and %q was generated: record it again, as main.go says",
				i+1, recordedQuestion, question)
		}
		if same(mode, recordedAnswer, answer) {
			continue
		}
		differ[question] = true
		if intended[question].answer != answer {
			t.Errorf("line %d: %s\nthis service answers %s\nrecorded is          %s", i+1, question, answer, recordedAnswer)
		}
	}
}

// startDropIn runs the service as its own image would be run in place of envoyproxy/ratelimit.
func startDropIn(t *testing.T, config, mode string) (addr string) {
	t.Helper()
	program := kit.Binary(t)
	addrs := kit.Addresses(t, 3)
	p := kit.Start(t, lab.Command{Path: program, Drop: "RATELIMIT_", Env: []string{
		"RUNTIME_ROOT=" + config, "RUNTIME_SUBDIRECTORY=.", "RUNTIME_APPDIRECTORY=.", "RUNTIME_WATCH_ROOT=false",
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=" + kit.Redis(t).Addr(), "USE_STATSD=false",
		"GRPC_PORT=" + kit.Port(addrs[0]), "PORT=" + kit.Port(addrs[1]), "DEBUG_PORT=" + kit.Port(addrs[2]),
		modes[mode] + "=true", "RATELIMIT_DRAIN_DELAY=0s",
		"RATELIMIT_BUCKET_CACHE=false", // With it, what is refused from memory is not counted.
		"RATELIMIT_BUDGET=5s",          // A busy machine must not change an answer.
	}})
	kit.AwaitReady(t, p, lab.HTTPOK("http://"+addrs[1]+"/healthcheck"))
	return addrs[0]
}
