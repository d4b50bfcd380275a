package preflight

import (
	"encoding/json"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

// MarshalJSON adds the field "nodes" to every result: the name of "where" in commit 9bc9875 (1 December 2026). It can
// go when the schema changes.
func (r Report) MarshalJSON() ([]byte, error) {
	type today Report
	type result struct {
		report.Result
		Nodes []string `json:"nodes,omitempty"`
	}
	page := struct {
		today
		Results []result `json:"results"`
	}{today: today(r)}
	for _, found := range r.Results {
		page.Results = append(page.Results, result{found, found.Where})
	}
	return json.Marshal(page)
}
