package policy_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const reportedCost = "cost: {response_header: x-tokens}, "

var advisedBurst = regexp.MustCompile(`(?i)write (burst: \d+)`)

// The advised burst is written in place of each @, in the order of the messages.
func TestParse_AdvisesABurstForReportedUsage(t *testing.T) {
	t.Parallel()
	const (
		minute   = "token_bucket: {rate: 10000/min@}"
		chosen   = "token_bucket: {rate: 10000/min, burst: 2000}"
		priced   = "cost: {response_header: x-tokens, estimate: 100, prices: [{when: {k: large}, estimate: 30000}]}, "
		estimate = "cost: {response_header: x-tokens, estimate: 2000}, "
	)
	override := func(fields string) string { return "{policy: a, when: {k: x}, limits: {a: " + fields + "}}" }
	for _, c := range []struct{ fields, overrides, want string }{
		{reportedCost + minute, "", "p.yaml:3:114: a: without burst, 10000/min has a burst of 167, so usage beyond a debt of 1670 is forgiven.* burst: 10000,"},
		{"cost: {response_metadata: 'llm:tokens'}, token_bucket: {rate: 100/s@}", "", "burst: 6000,"},
		{reportedCost + "token_bucket: {refill_rate_micro_per_sec: 1000000@}", "", "this rate .* burst: 60,"},
		{reportedCost + "max_cost: 500000, " + minute, "", "burst: 50000,"},
		{reportedCost + "limits: [{token_bucket: {rate: 5/s}, counts: requests}, {" + minute + "}, {token_bucket: {rate: 90000/h@}}]", "", "burst: 10000,.*\n.*burst: 90000,"},
		{"cost: {response_header: x-tokens, estimate: 20000}, " + minute, "", "would cost 20000.* write burst: 20000"},
		{priced + minute, "", "entry 1 of prices.* write burst: 30000"},
		{priced + "token_bucket: {rate: 90000/min, burst: 90000}", override("{rate: 20000/min@}"), "estimate of 30000 .* write burst: 30000 "},
		{reportedCost + chosen, "", ""},
		{reportedCost + "sliding_window: {limit: 10000, window: 1min}", "", ""},
		{"cost: {response_status: [401]}, token_bucket: {rate: 5/min}", "", ""},
		{"cost: {header: x-pages}, token_bucket: {rate: 10000/min}", "", ""},
		{reportedCost + chosen, override("{rate: 1000/min@}"), "override of a has a burst of 200,.* burst: 1000 "},
		{reportedCost + "token_bucket: {rate: 10/s, burst: 10}", override("{rate: 60000/min@}"), "has a burst of 1000,.* burst: 60000 "},
		{estimate + chosen, override("{rate: 100/min@}"), "always denied: write burst: 2000 "},
		{reportedCost + chosen, override("50000/min"), ""},
		{reportedCost + chosen, override("{rate: 1000/min, burst: 200}"), ""},
		{reportedCost + chosen, override("0/s"), ""},
	} {
		said := func(fields string) string {
			fields, overrides, _ := strings.Cut(strings.ReplaceAll(fields, "@", ""), "|")
			set, err := parseOne(fields, overrides)
			if err != nil {
				return err.Error()
			}
			advice := slices.Concat(set.Warnings(), set.NotesOnUsage())
			for _, f := range set.Mistakes() {
				if f.Text, _, _ = strings.Cut(f.Text, "To confirm"); strings.Contains(f.Text, "forgiven") {
					advice = append(advice, f)
				} else if strings.Contains(fields, reportedCost) {
					t.Errorf("%s: the mistake contradicts the advice: %v", fields, f)
				}
			}
			notes := set.Domain("d").Notes().Error()
			others, isNoted := strings.CutSuffix(notes, set.NotesOnUsage().Error())
			if !isNoted || advice != nil && strings.Contains(others, "burst") {
				t.Errorf("%s: the notes lack or contradict the advice: %v", fields, notes)
			}
			if set.Warnings() != nil && !strings.Contains(set.Warnings().Error(), "always denied") {
				t.Errorf("%s: want only a note, got the warning %v", fields, set.Warnings())
			}
			return advice.Error()
		}
		text := c.fields + "|" + c.overrides
		got := said(text)
		if (got == "") != (c.want == "") || !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s: got %q, want %q", text, got, c.want)
		}
		for _, advice := range advisedBurst.FindAllStringSubmatch(got, -1) {
			text = strings.Replace(text, "@", ", "+advice[1], 1)
		}
		if got := said(text); got != "" || strings.Contains(text, "@") {
			t.Errorf("%s: with the advised burst, got %q", text, got)
		}
	}
}

func TestMistakes_TheAdvisedBurstForgivesNoUsage(t *testing.T) {
	t.Parallel()
	const text = "{domain: d, policies: [{endpoint_id: a, descriptor: [{key: k}], charge: after_response, " +
		"fail_mode: fail_closed, token_bucket: {rate: 10000/min@}}]}"
	// inAMinute returns what a client uses whose responses have 10,000 tokens.
	inAMinute := func(burst string) (used int64, notes policy.Faults) {
		set, err := policy.Parse("p.yaml", []byte(strings.Replace(text, "@", burst, 1)))
		must(t, err)
		l := set.Domain("d").Policy("a").Limits[0]
		state := limit.State{}
		for now := int64(1); now <= 59; now++ {
			if state = l.Advance(state, now*limit.Micro); l.Wait(state, now*limit.Micro, 1) == 0 {
				state, used = l.Charge(state, now*limit.Micro, 10000), used+10000
			}
		}
		return used, set.Mistakes()
	}
	used, notes := inAMinute("")
	advice := advisedBurst.FindStringSubmatch(notes.Error())
	if used != 60000 || advice == nil {
		t.Fatalf("the default burst allows %d, with the notes %v", used, notes)
	}
	if used, notes = inAMinute(", " + advice[1]); used != 20000 || notes != nil {
		t.Errorf("%s allows %d, want the burst and one more response. The notes are %v", advice[1], used, notes)
	}
}
