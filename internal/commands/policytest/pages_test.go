package policytest_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

var (
	yamlBlock = regexp.MustCompile("(?s)```yaml\n(.*?)```")
	caseTable = regexp.MustCompile(`(?mi)^\| *request *\| *result *\| *why *\|.*\n.*\n((?:.+\n?)*)`)
	caseRow   = regexp.MustCompile("^\\| `([^`]+)`([^|]*) \\| (\\d{3}(?:, \\d{3})*) \\|")
)

// Each table of cases becomes a test file for the policy file above it. Its steps have the line numbers of the rows.
// testdata/sentences.md has the cases for which the manual has a sentence, but no table.
func TestPages_CaseTablesHold(t *testing.T) {
	for _, path := range slices.Concat(glob(t, docs+"*.md"), glob(t, docs+"*/*.md"), glob(t, "testdata/sentences.md")) {
		page := read(t, path)
		tables := caseTable.FindAllStringSubmatchIndex(page, -1)
		if len(tables) == 0 && (filepath.Base(path) == "policy.md" || filepath.Base(path) == "cost.md") {
			t.Errorf("found no table of cases in %s", path)
		}
		for _, table := range tables {
			above, rows := page[:table[2]], page[table[2]:table[3]]
			lines := strings.Count(above, "\n")
			t.Run(fmt.Sprintf("%s:%d", filepath.Base(path), lines+1), func(t *testing.T) {
				examples := yamlBlock.FindAllStringSubmatch(above, -1)
				if examples == nil {
					t.Fatal("there is no policy file above the table")
				}
				file := "{tests: [{name: the table, steps: [" + strings.Repeat("\n", lines)
				for text := range strings.Lines(rows) {
					steps, err := stepsOf(text)
					must(t, err)
					file += steps + "\n"
				}
				wantPass(t, policies(t, examples[len(examples)-1][1]), path, file+"]}]}")
			})
		}
	}
}

// row is the first cell of a case, with the field names of a step.
type row struct {
	Request  string            `json:"request"`
	Headers  http.Header       `json:"headers,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`
	Claims   json.RawMessage   `json:"claims,omitempty"`
	Identity string            `json:"mtls_identity,omitempty"`
	Address  string            `json:"client_address,omitempty"`
	Response map[string]any    `json:"response,omitempty"`
	Duration string            `json:"duration,omitempty"`
	Expect   json.Number       `json:"expect"`
	wait     string
}

// phrases are what can follow the method and the URL, joined by commas, "with" or "and".
var phrases = map[string]func(r *row, m []string){
	"from `([^`]+)`":                            func(r *row, m []string) { r.Address = m[1] },
	"`([\\w-]+): ([^`]*)`":                      func(r *row, m []string) { r.Headers.Add(m[1], m[2]) },
	"(?:metadata )?`([^`= ]+:[^`= ]+)=([^`]*)`": func(r *row, m []string) { r.Metadata[m[1]] = m[2] },
	"which uses `(\\d+)`":                       func(r *row, m []string) { r.Response["headers"] = map[string]string{"x-tokens": m[1]} },
	"which the backend answers with `?(\\d+)`?": func(r *row, m []string) { r.Response["status"] = m[1] },
	"claims `([^`]+)`":                          func(r *row, m []string) { r.Claims = json.RawMessage(m[1]) },
	"identity `([^`]+)`":                        func(r *row, m []string) { r.Identity = m[1] },
	"which ends":                                func(*row, []string) {},
	"which keeps running":                       func(r *row, _ []string) { r.Duration = "10y" },
	`(\d+) (ms|s|min|h|d) later`:                func(r *row, m []string) { r.wait = m[1] + m[2] },
}

// readPhrase returns the text after its first phrase.
func (r *row) readPhrase(text string) (rest string, ok bool) {
	for pattern, apply := range phrases {
		if m := regexp.MustCompile("^,? (?:and )?(?:with )?" + pattern).FindStringSubmatch(text); m != nil {
			apply(r, m)
			return text[len(m[0]):], true
		}
	}
	return text, false
}

// stepsOf returns the steps of a row on one line.
func stepsOf(text string) (steps string, err error) {
	cells := caseRow.FindStringSubmatch(text)
	if cells == nil {
		return "", fmt.Errorf("want a row like | `GET /` | 200, 429 | why |, got %s", text)
	}
	r := row{Request: cells[1], Headers: http.Header{}, Metadata: map[string]string{}, Response: map[string]any{}}
	for rest := cells[2]; rest != ""; {
		var ok bool
		if rest, ok = r.readPhrase(rest); !ok {
			return "", fmt.Errorf("%q is none of the phrases in pages_test.go, in %s", rest, text)
		}
	}
	if r.wait != "" {
		steps = "{wait: " + r.wait + "}, "
	}
	for status := range strings.SplitSeq(cells[3], ", ") {
		r.Expect = json.Number(status)
		step, err := json.Marshal(r)
		if err != nil {
			return "", err
		}
		steps += string(step) + ", "
	}
	return steps, nil
}

func TestPages_ARowIsReadCompletelyOrRejected(t *testing.T) {
	for text, want := range map[string]string{
		"| `GET /` with metadata `a.b:c=d/e` from `::1` | 200 | |": `{"request":"GET /","metadata":{"a.b:c":"d/e"},"client_address":"::1","expect":200}, `,
		"| `GET /` on a Sunday | 200 | |":                          "",
		"| `GET /` | 200 or 429 | |":                               "",
		"| any request | 200 | |":                                  "",
	} {
		if got, err := stepsOf(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
}

// testdata/guides repeats the cases that the guides show with curl, and that test/guides sends through a real Envoy.
func TestPages_CasesOfTheGuidesHold(t *testing.T) {
	for _, path := range glob(t, "testdata/guides/*.yaml") {
		t.Run(filepath.Base(path), func(t *testing.T) {
			guide := read(t, docs+"guides/"+strings.TrimSuffix(filepath.Base(path), ".yaml")+".md")
			try := regexp.MustCompile("make try POLICIES=docs/([^` ]+)").FindStringSubmatch(guide)
			if try == nil {
				t.Fatal("the guide names no policies")
			}
			set, err := policy.Load(policy.Own, docs+try[1])
			must(t, err)
			if report := wantPass(t, set, path, read(t, path)); len(report.Unreached) > 0 {
				t.Error(report)
			}
		})
	}
}

func TestPages_TheExampleOfATestFilePasses(t *testing.T) {
	examples := yamlBlock.FindAllStringSubmatch(read(t, docs+"reference/tests.md"), -1)
	wantPass(t, policies(t, examples[0][1]), "tests.md", examples[1][1])
}
