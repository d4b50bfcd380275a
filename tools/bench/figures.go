package main

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/tools/pages"
)

// Columns that several tables have. CPU times are for one request.
const (
	perSecond  = "requests/s"
	envoyCPU   = "Envoy, µs"
	serviceCPU = "service, µs"
	redisCPU   = "Redis, µs"
	totalCPU   = "total, µs"
	p50        = "p50, ms"
	p99        = "p99, ms"
	// decided is 100 unless the machine was so busy that the service had to answer without Redis.
	decided = "decided, %"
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

// cell returns the median of a column, or a dash if that was not measured.
func (f figures) cell(column string) string {
	if len(f[column]) == 0 {
		return "-"
	}
	return digits(median(f[column]))
}

// beside returns a cell with that of the peer in parentheses.
func (f figures) beside(peer figures, column string) string {
	return fmt.Sprintf("%s (%s)", f.cell(column), peer.cell(column))
}

// ratio divides by the peer's value of the same round, and returns the median and the quartiles of the results.
func (f figures) ratio(peer figures, column string) string {
	if len(peer[column]) == 0 {
		return "-"
	}
	var ratios []float64
	for i, v := range peer[column] {
		ratios = append(ratios, f[column][i]/v)
	}
	slices.Sort(ratios)
	quarter := len(ratios) / 4
	return fmt.Sprintf("%.2f (%.2f–%.2f)", median(ratios), ratios[quarter], ratios[len(ratios)-1-quarter])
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

// addMeans adds one round with the means of its turns. Medians would leave out rare work, such as garbage collection.
func (r *rows) addMeans(turns *rows) {
	for _, name := range turns.names {
		for column, values := range turns.by[name] {
			sum := 0.0
			for _, v := range values {
				sum += v
			}
			r.row(name).add(column, sum/float64(len(values)))
		}
	}
}

// table shows medians.
func (r *rows) table(columns ...string) string {
	t := pages.NewTable(append([]string{""}, columns...)...)
	for _, name := range r.names {
		cells := []string{name}
		for _, c := range columns {
			cells = append(cells, r.by[name].cell(c))
		}
		t.Row(cells...)
	}
	return t.String()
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
