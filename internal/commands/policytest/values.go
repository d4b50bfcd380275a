package policytest

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

func (r *reader) status(n *yaml.Node, name string) int { return int(r.IntegerOf(n, name, 100, 599)) }

// fields reads a mapping whose keys the user chooses. The node can be nil.
func (r *reader) fields(n *yaml.Node, name, example string) map[string]yamlfile.Field {
	if n == nil {
		return nil
	}
	if m, ok := yamlfile.NewMapping(&r.Reader, n, name, example); ok {
		return m.Fields
	}
	return nil
}

var headerName = regexp.MustCompile("^([A-Za-z0-9!#$%&'*+.^_`|~-]+|:authority)$")

func (r *reader) headerFields(m *yamlfile.Mapping) map[string]yamlfile.Field {
	fields := r.fields(m.Get("headers"), "headers", "{x-tenant: acme}")
	for name, f := range fields {
		if !headerName.MatchString(name) {
			r.Fault(f.Key, "%s is no name of a header: write headers like {x-tenant: acme}", yamlfile.Quote(name))
		}
	}
	return fields
}

// headers reads that field, in which a list stands for a repeated header.
func (r *reader) headers(m *yamlfile.Mapping) http.Header {
	header, fields := http.Header{}, r.headerFields(m)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		values := []*yaml.Node{fields[name].Value}
		if values[0].Kind == yaml.SequenceNode {
			values = values[0].Content
		}
		for _, n := range values {
			text, _ := r.TextOf(n, name)
			header.Add(name, text)
		}
	}
	return header
}

func (r *reader) metadata(m *yamlfile.Mapping) map[string]any {
	const example = `{"namespace:key": value}`
	metadata := map[string]any{}
	for name, f := range r.fields(m.Get("metadata"), "metadata", example) {
		if !strings.Contains(name, ":") || !yamlfile.IsText(f.Value) && f.Value.Kind != yaml.SequenceNode {
			r.Fault(f.Key, "metadata %s must have a namespace, a key and a value, like %s", yamlfile.Quote(name), example)
		}
		metadata[name] = r.value(f.Value, name)
	}
	return metadata
}

func (r *reader) object(n *yaml.Node, name string) map[string]any {
	object := map[string]any{}
	for key, f := range r.fields(n, name, "{sub: alice}") {
		object[key] = r.value(f.Value, key)
	}
	return object
}

// jsonNumber does not match 007 or 0x1f, which stay text as they do in policy files.
var jsonNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)

// value returns a node as package json would decode it.
func (r *reader) value(n *yaml.Node, name string) any {
	switch {
	case n.Kind == yaml.MappingNode:
		return r.object(n, name)
	case n.Kind == yaml.SequenceNode:
		list := make([]any, len(n.Content))
		for i, item := range n.Content {
			list[i] = r.value(item, name)
		}
		return list
	case yamlfile.IsNull(n):
		return nil
	case n.ShortTag() == "!!bool":
		return strings.EqualFold(n.Value, "true")
	case n.ShortTag() != "!!str" && jsonNumber.MatchString(n.Value):
		number, _ := strconv.ParseFloat(n.Value, 64) // A number that is too large becomes infinite.
		return number
	default:
		return n.Value
	}
}

const (
	day = 24 * time.Hour
	// maxDuration and the range of years keep the clock within what the buckets can store.
	maxDuration         = 10 * 365 * day
	firstYear, lastYear = 2000, 2100
)

var (
	durationTerm = regexp.MustCompile(`(\d+(?:\.\d+)?)(us|ms|s|min|m|h|d|w|y)`)
	units        = map[string]time.Duration{
		"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "m": time.Minute, "min": time.Minute,
		"h": time.Hour, "d": day, "w": 7 * day, "y": 365 * day,
	}
)

// parseDuration reads the units of policy files. Unlike a window, the duration can be 0s, or several years.
func parseDuration(text string) (time.Duration, error) {
	if text == "" || durationTerm.ReplaceAllString(text, "") != "" {
		return 0, errors.New("want a duration like 250ms, 10s, 15min, 1h30m or 31d")
	}
	var micros float64
	for _, term := range durationTerm.FindAllStringSubmatch(text, -1) {
		number, _ := strconv.ParseFloat(term[1], 64) // A number that is too large becomes infinite.
		micros += number * float64(units[term[2]].Microseconds())
	}
	if micros > float64(maxDuration.Microseconds()) {
		return 0, errors.New("want at most 10y")
	}
	return time.Duration(math.Round(micros)) * time.Microsecond, nil
}

func parseDate(text string) (time.Time, error) {
	t, err := yamlfile.ParseTime(text)
	switch {
	case errors.Is(err, yamlfile.ErrNoZone):
		return time.Time{}, fmt.Errorf("it %w", err)
	case err != nil || t.Year() < firstYear || t.Year() > lastYear:
		return time.Time{}, errors.New("want a date from 2000 to 2100, like 2027-01-31 or 2027-01-31T23:59:00+01:00")
	}
	return t, nil
}
