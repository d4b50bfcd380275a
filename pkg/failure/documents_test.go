package failure_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

var update = flag.Bool("update", false, "write the tables into the documents")

// The page about an outage shows the table that the code follows, and no other.
func TestTable_RunbookShowsIt(t *testing.T) {
	shows(t, "../../docs/redis-down.md", "<!-- decision table: written by go test ./pkg/failure -run Table -update -->\n",
		markdownTable(), "<!-- end of decision table -->\n")
}

// The page about an outage explains every cause that the service names.
func TestCauses_RunbookShowsThem(t *testing.T) {
	var meanings []string
	causes := map[string][]string{}
	for _, c := range failure.Causes() {
		m := c.Meaning()
		if (m == "") != (c.Outcome() == failure.Success || c.Outcome() == failure.BreakerOpen || c == failure.CauseCanceled) {
			t.Errorf("the meaning of %v is %q", c, m)
		}
		if m != "" && causes[m] == nil {
			meanings = append(meanings, m)
		}
		causes[m] = append(causes[m], fmt.Sprintf("`%v`", c))
	}
	table := "| cause | means |\n|---|---|\n"
	for _, m := range meanings {
		table += fmt.Sprintf("| %s | %s |\n", strings.Join(causes[m], ", "), m)
	}
	shows(t, "../../docs/redis-down.md", "<!-- causes: written by go test ./pkg/failure -run Causes -update -->\n", table,
		"<!-- end of causes -->\n")
}

// shows tells whether a document has text between two comments, or writes it there.
func shows(t *testing.T, document, begin, text, end string) {
	t.Helper()
	raw, err := os.ReadFile(document)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(raw), begin)
	shown, after, ended := strings.Cut(rest, end)
	if !found || !ended {
		t.Fatalf("%s has no place for the table, between %q and %q", document, begin, end)
	}
	if *update {
		if err := os.WriteFile(document, []byte(before+begin+text+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(text, shown); diff != "" {
		t.Errorf("%s shows another table than the code's; -update writes it (-code +document):\n%s", document, diff)
	}
}

func markdownTable() string {
	var b strings.Builder
	b.WriteString("| store outcome | fail_open | fail_closed |\n|---|---|---|\n")
	own := fmt.Sprintf("200 `%v` or 429 `%v`", failure.Allowed, failure.RateLimited)
	fmt.Fprintf(&b, "| %v | %s | %s |\n", failure.Success, own, own)
	for _, row := range failure.Table {
		fmt.Fprintf(&b, "| %v | fallback limiter: 200 `%v` or 429 `%v` | 503 `%v` |\n",
			row.Outcome, row.FailOpen, failure.EmergencyLocalLimit, row.FailClosed)
	}
	return b.String()
}
