package output

import (
	"io"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/commands/replay"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestResult_NamesTheAssumedUnitWithoutADoubt(t *testing.T) {
	set, err := policy.Load(policy.Own, "../../../../docs/runbooks/policies")
	if err != nil {
		t.Fatal(err)
	}
	r := Result{Report: &replay.Report{}, Config: replay.Config{Set: set, Domain: "shop"}}
	r.Logs.Inputs = []accesslog.InputSummary{{HasMilliseconds: true}}
	notes := strings.Join(r.Notes(), "\n")
	if !strings.Contains(notes, "taken for milliseconds") || strings.Contains(notes, "taken for seconds") {
		t.Errorf("the notes are\n%s", notes)
	}
	if doubts := r.Doubts(); len(doubts) > 0 {
		t.Errorf("--strict fails for %q", doubts)
	}
	var out strings.Builder
	err = r.WriteJSON(&out)
	if err != nil || !strings.Contains(strings.Join(strings.Fields(out.String()), ""), `"request_time_units":["ms"]`) {
		t.Errorf("got %v and\n%s", err, &out)
	}
}

func TestResult_WarnsOfLateLinesInEveryForm(t *testing.T) {
	set, err := policy.Load(policy.Own, "../../../../docs/runbooks/policies")
	if err != nil {
		t.Fatal(err)
	}
	r := Result{Report: &replay.Report{}, Config: replay.Config{Set: set, Domain: "shop"}}
	r.Logs.TooLate = 7
	const warning = "7 lines came too late"
	for want, write := range map[string]func(io.Writer) error{
		"Warning: " + warning: r.WriteText, "<b>Warning:</b> " + warning: r.WriteHTML, `"warnings": [ "` + warning: r.WriteJSON,
	} {
		var out strings.Builder
		if err := write(&out); err != nil || !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("got %v and no %q in\n%s", err, want, &out)
		}
	}
}
