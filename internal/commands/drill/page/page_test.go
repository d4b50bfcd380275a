package page_test

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"flag"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/drill/page"
)

var update = flag.Bool("update", false, "write the golden files anew")

// sample is the failover that internal/commands/drill tests its analysis with. One check failed, and texts need escapes.
func sample(t *testing.T) *drill.Report {
	t.Helper()
	text, err := os.ReadFile("../testdata/report.json")
	if err != nil {
		t.Fatal(err)
	}
	r := new(drill.Report)
	if err := json.Unmarshal(text, r); err != nil {
		t.Fatal(err)
	}
	return r
}

// golden compares with a file of testdata.
func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := "testdata/" + name
	if *update {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("%s (-want +have); go test -update writes it anew:\n%s", path, diff)
	}
}

func TestText_IsAsTheGoldenFileSays(t *testing.T) {
	r := sample(t)
	r.Evidence = "drill-1"
	var out bytes.Buffer
	if err := page.Text(&out, r); err != nil {
		t.Fatal(err)
	}
	golden(t, "report.txt", out.Bytes())
}

func TestSummary_IsAsTheGoldenFileSays(t *testing.T) {
	calm := sample(t)
	calm.Category, calm.Variant, calm.Admissions = "attached", "", nil
	calm.Marks.Promoted, calm.Recovery, calm.AfterSwitch, calm.Stabilization = drill.Never, drill.Never, drill.Never, drill.Never
	var out bytes.Buffer
	if err := page.Summary(&out, []*drill.Report{sample(t), calm}); err != nil {
		t.Fatal(err)
	}
	golden(t, "summary.txt", out.Bytes())
}

func html(t *testing.T, reports ...*drill.Report) string {
	t.Helper()
	var out bytes.Buffer
	if err := page.HTML(&out, reports); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestHTML_NeedsNothingFromElsewhere(t *testing.T) {
	text := html(t, sample(t))
	for _, forbidden := range []string{"http:", "https:", "<script", "<link", "<img", "@import", "url("} {
		if strings.Contains(text, forbidden) {
			t.Errorf("the page holds %q", forbidden)
		}
	}
	if !strings.Contains(text, "prefers-color-scheme:dark") {
		t.Error("the page has no dark form")
	}
}

func TestHTML_ShowsWhatMatters(t *testing.T) {
	text := html(t, sample(t))
	for _, want := range []string{
		"master-exit / stop", `class="pill fail"`, "The master is &lt;told&gt; to stop.", "&lt;new&gt;", "the moon is full",
		"1 master &amp; 2 replicas", ">T5<", "+1.251 s", "CIRCUIT_OPEN", "NOQUORUM 1 usable Sentinels", "2026-05-04 03:02:01",
		"+elected-leader", "127.0.0.1:2 from", "closed from", "lost from", "51 ms", "budget 20 ms",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the page does not hold %q", want)
		}
	}
}

func TestHTML_ListsSeveralReports(t *testing.T) {
	passed := sample(t)
	passed.Variant, passed.Passed = "again", true
	text := html(t, sample(t), passed)
	for _, want := range []string{`href="#master-exit-stop"`, `id="master-exit-again"`, `class="pill pass"`} {
		if !strings.Contains(text, want) {
			t.Errorf("the page does not hold %q", want)
		}
	}
}

func TestHTML_DrawsWithNumbers(t *testing.T) {
	for name, text := range map[string]string{"sample": html(t, sample(t)), "empty": html(t, &drill.Report{})} {
		drawings := regexp.MustCompile(`(?s)<svg.*?</svg>`).FindAllString(text, -1)
		if len(drawings) == 0 {
			t.Fatalf("%s: no drawing", name)
		}
		for _, drawing := range drawings {
			wellFormed(t, drawing)
			for _, bad := range []string{"NaN", "Inf"} {
				if strings.Contains(drawing, bad) {
					t.Errorf("%s: a coordinate is %s", name, bad)
				}
			}
		}
	}
}

func wellFormed(t *testing.T, text string) {
	t.Helper()
	for d := xml.NewDecoder(strings.NewReader(text)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the drawing is not XML: %v", err)
		}
	}
}

// Marks that are close together keep labels that can be read, also on a phone: none lies on another.
func TestHTML_KeepsLabelsApart(t *testing.T) {
	drawings := regexp.MustCompile(`(?s)<svg viewBox="0 0 ([0-9]+) .*?</svg>`).FindAllStringSubmatch(html(t, sample(t)), 2)
	for _, d := range drawings {
		flags := regexp.MustCompile(`class="flag" x="([0-9.]+)"`).FindAllStringSubmatch(d[0], -1)
		if len(flags) != 9 {
			t.Fatalf("%d labels, want 9", len(flags))
		}
		width, last := number(t, d[1]), -100.0
		for _, f := range flags {
			x := number(t, f[1])
			if x-last < 28 || x < 0 || x > width-28 {
				t.Errorf("in a width of %v a label is at %v, the one before at %v", width, x, last)
			}
			last = x
		}
	}
}

func number(t *testing.T, text string) float64 {
	t.Helper()
	v, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Fatal(err)
	}
	return v
}
