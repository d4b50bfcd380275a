package chart_test

import (
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/chart"
)

func TestDecisions_ShowDatesOverSeveralDays(t *testing.T) {
	page, err := chart.Parse(`{{template "decisions" .}}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	for hours, want := range map[time.Duration]string{5: ">04:20<", 24: ">May 5<", 30 * 24: ">May 2", 900 * 24: ">2027-"} {
		var out strings.Builder
		start := time.Date(2026, 5, 4, 3, 2, 0, 0, time.UTC)
		if err := page.Execute(&out, chart.Decisions{Start: start, Length: hours * time.Hour, Step: time.Hour}); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(out.String(), want) {
			t.Errorf("the axis of %d hours lacks %s", hours, want)
		}
	}
}

func TestDecisions_AreStackedAndListedInTheOrderOfTheTable(t *testing.T) {
	page, err := chart.Parse(`{{template "decisions" .}}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := page.Execute(&out, chart.Decisions{
		Start: time.Date(2026, 5, 4, 3, 2, 0, 0, time.UTC), Length: time.Minute, Step: 5 * time.Second,
		Bars: []chart.Bar{{
			At:      55 * time.Second,
			Reasons: map[string]int{"<new>": 50, "FAIL_CLOSED|CIRCUIT_OPEN": 50, "RATE_LIMITED": 150, "ALLOWED": 250},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	// The bar has 100 decisions per second in 200 pixels, and is the last of 12 in 996 pixels.
	for _, want := range []string{
		`<path class="r0 bars" stroke-width="83.30" d="M1022.5 264.0V164.0"/>`,
		`<path class="r1 bars" stroke-width="83.30" d="M1022.5 164.0V104.0"/>`,
		">100</text>", ">03:02:15</text>",
		`<span><i class="r0"></i>ALLOWED</span><span><i class="r1"></i>RATE_LIMITED</span>` +
			`<span><i class="outside"></i>&lt;new&gt;</span><span><i class="r2"></i>FAIL_CLOSED|CIRCUIT_OPEN</span>`,
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the chart lacks %s", want)
		}
	}
}
