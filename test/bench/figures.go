package main

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/test/pages"
)

// figures has the values of one row of a table: by column, one value for each round.
type figures map[string][]float64

func (f figures) add(column string, value float64) { f[column] = append(f[column], value) }

// median of an even number of values is the mean of the two in the middle.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// shown is the median of a column, rounded as in the table.
func (f figures) shown(column string) float64 {
	v, _ := strconv.ParseFloat(digits(median(f[column])), 64)
	return v
}

// beats reports whether the table shows a better value for f than for other.
func (f figures) beats(other figures, column string) bool {
	if column == perSecond || column == decided {
		return f.shown(column) > other.shown(column)
	}
	return f.shown(column) < other.shown(column)
}

// ratio divides two cells of the table, and adds the lowest and highest ratio within a round.
func (f figures) ratio(other figures, column string) string {
	if slices.Contains(other[column], 0) { // A short round can use less than one clock tick of CPU.
		return "-"
	}
	var rounds []float64
	for i, v := range other[column] {
		rounds = append(rounds, f[column][i]/v)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", f.shown(column)/other.shown(column), slices.Min(rounds), slices.Max(rounds))
}

// rows are the figures of everything that is compared, in the order of the table.
type rows struct {
	names []string
	by    map[string]figures
}

func (r *rows) row(name string) figures {
	if r.by == nil {
		r.by = map[string]figures{}
	}
	if r.by[name] == nil {
		r.names, r.by[name] = append(r.names, name), figures{}
	}
	return r.by[name]
}

// table shows medians, and ratios if the peer has rows. A column that a row lacks is a dash.
func (r *rows) table(columns ...string) string {
	t := pages.NewTable(append([]string{""}, columns...)...)
	for _, name := range r.names {
		cells := []string{name}
		for _, c := range columns {
			if len(r.by[name][c]) == 0 {
				cells = append(cells, "-")
				continue
			}
			cells = append(cells, digits(median(r.by[name][c])))
		}
		t.Row(cells...)
	}
	if r.by[tunedPeer.name] != nil {
		t.Row(r.ratios(columns)...)
	}
	return t.String()
}

// ratios compares our service with the setting of the peer that is better in each column, and marks where we lose.
func (r *rows) ratios(columns []string) []string {
	cells := []string{"ratio to the better peer setting"}
	for _, c := range columns {
		mine, best := r.by[ours.name], r.by[plainPeer.name]
		if tuned := r.by[tunedPeer.name]; tuned.beats(best, c) {
			best = tuned
		}
		cell := mine.ratio(best, c)
		if best.beats(mine, c) {
			cell = "**" + cell + ", worse**"
		}
		cells = append(cells, cell)
	}
	return cells
}

// digits writes three significant digits, and whole numbers from 100 on.
func digits(v float64) string {
	if v >= 100 {
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64)
}

// machine says where figures are from.
func machine() string {
	return fmt.Sprintf("%d cores of %s, %s, Redis %s", runtime.NumCPU(), pages.CPU(), runtime.Version(),
		pages.Redis("redis-server"))
}
