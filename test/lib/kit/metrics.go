package kit

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Samples are values by series, written as the service exports them: name{label="value",...}, with the labels in the
// order of their names.
type Samples map[string]float64

// Metrics returns what the service exports now on its admin port at host:port. No label may have a space in its value.
func Metrics(t testing.TB, admin string) Samples {
	t.Helper()
	samples := Samples{}
	for line := range strings.Lines(Page(t, admin, "/metrics")) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			t.Fatalf("not a sample: %q", line)
		}
		samples[series] = value
	}
	return samples
}

// Since returns what the counters with these names have gained. Series that have gained nothing are left out.
func (s Samples) Since(before Samples, names ...string) Samples {
	gained := Samples{}
	for series, value := range s {
		if name, _, _ := strings.Cut(series, "{"); slices.Contains(names, name) && value != before[series] {
			gained[series] = value - before[series]
		}
	}
	return gained
}

// Sum adds up the samples of a metric that have all of the labels, each written label="value".
func (s Samples) Sum(name string, labels ...string) (sum float64) {
	for series, value := range s {
		metric, _, _ := strings.Cut(series, "{")
		isMissing := func(label string) bool { return !strings.Contains(series, label) }
		if metric == name && !slices.ContainsFunc(labels, isMissing) {
			sum += value
		}
	}
	return sum
}
