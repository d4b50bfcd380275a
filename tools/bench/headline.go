package main

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/tools/pages"
)

// The first table of the page repeats cells of the others. It reads them from the page, so that it is also right after
// a run that has measured only some sections.

// highlight is a row of that table.
type highlight struct {
	title, better   string
	section, column string
	row             string
	tables          []int // of the section
}

var highlights = []highlight{
	{
		"CPU of Envoy, service and Redis for a request [through Envoy](#beside-the-peer)", "lower",
		"peer", totalCPU, onePolicyToPeer,
		[]int{1},
	},
	{"latency through Envoy, one request at a time", "lower", "peer", mean, onePolicyToPeer, []int{0}},
	{"throughput through one Envoy worker", "higher", "peer", perSecond, onePolicyToPeer, []int{1}},
	{"CPU of Envoy alone", "lower", "peer", envoyCPU, onePolicyToPeer, []int{1}},
	{"CPU of service and Redis [at 1,000 calls/s](#latency)", "lower", "latency", bothCPU, toPeer.title, []int{0, 2}},
	{"the same at 5,000 calls/s", "lower", "latency", bothCPU, toPeer.title, []int{1, 3}},
	{"the same [at saturation](#throughput)", "lower", "throughput", bothCPU, toPeer.title, []int{0, 1}},
	{"CPU of Redis alone at 5,000 calls/s", "lower", "latency", redisCPU, toPeer.title, []int{1, 3}},
	{"median latency at 5,000 calls/s", "lower", "latency", p50, toPeer.title, []int{1, 3}},
	{"throughput of gRPC calls", "higher", "throughput", perSecond, toPeer.title, []int{0, 1}},
}

// headline returns the first table for the text of the page. It leaves out what was measured without the peer.
func headline(page string) string {
	t := pages.NewTable("", "ratio to the peer", "better is")
	for _, h := range highlights {
		_, section, _ := strings.Cut(page, "<!-- "+h.section+" -->")
		section, _, _ = strings.Cut(section, "<!-- end of")
		all := cellsOf(section, h.row, h.column)
		if len(all) <= slices.Max(h.tables) {
			continue
		}
		var chosen []string
		for _, i := range h.tables {
			chosen = append(chosen, all[i])
		}
		t.Row(h.title, strings.Join(chosen, "; "), h.better)
	}
	return t.String()
}

// cellsOf returns one cell of each table in a text that has the row and the column.
func cellsOf(text, row, column string) (found []string) {
	at := -1
	for line := range strings.Lines(text) {
		cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(line, "| "), " |\n"), " | ")
		if isHeading := cells[0] == ""; isHeading {
			at = slices.Index(cells, column)
		} else if cells[0] == row && at >= 0 {
			found = append(found, cells[at])
		}
	}
	return found
}
