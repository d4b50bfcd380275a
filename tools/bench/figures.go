package main

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/tools/pages"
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
	names       []string
	by          map[string]figures
	comparisons []comparison
}

// comparison is a row of ratios. Each divides one row by that of the others which is the best in the column.
type comparison struct {
	title  string
	mine   kind
	others []kind
}

var toPeer = comparison{"ratio to the better peer setting", ours, []kind{plainPeer, tunedPeer}}

func newTables(n int, comparisons ...comparison) []rows {
	return slices.Repeat([]rows{{comparisons: comparisons}}, n)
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

// table shows medians, and the comparisons whose rows were measured. A column that a row lacks is a dash.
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
	for _, c := range r.comparisons {
		if r.by[c.others[0].name] != nil {
			t.Row(r.ratios(c, columns)...)
		}
	}
	return t.String()
}

// ratios returns the cells of a comparison, and marks where we lose.
func (r *rows) ratios(of comparison, columns []string) []string {
	cells := []string{of.title}
	for _, c := range columns {
		mine, best := r.by[of.mine.name], r.by[of.others[0].name]
		for _, k := range of.others[1:] {
			if other := r.by[k.name]; other.beats(best, c) {
				best = other
			}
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
