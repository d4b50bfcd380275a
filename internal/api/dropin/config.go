// Package dropin lets this service run in place of envoyproxy/ratelimit. It translates at the edge, and nothing
// behind it knows of that service: its configuration becomes policies, its environment flags.
//
//	config.go   a configuration, and how it is read from YAML
//	rules.go    its rules as policies, and which of them governs a descriptor
//	files.go    the files of a configuration
//	overlay.go  what a configuration cannot say: what happens while Redis is away
//	xds.go      a configuration that comes from a control plane
//	env.go      the environment, as flags of this service
//	names.go    which variables, metrics and pages are the same here, and what takes the place of the others
//	http.go     the pages
//	metrics.go  the metrics, as Prometheus reads them
//	statsd.go   the same, sent to statsd
//
// docs/envoyproxy-ratelimit.md tells users what works and what differs.
package dropin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Domain is the configuration of a domain, or a part of it, as envoyproxy/ratelimit reads it from a file or by xDS.
type Domain struct {
	Name string
	// File is where the configuration comes from, for messages.
	File        string
	Descriptors []Descriptor
	// Faults are mistakes that were found while it was read. Compile refuses the domain then.
	Faults policy.Faults
}

// Descriptor is a rule for one entry of a request's descriptor.
type Descriptor struct {
	Key string `yaml:"-"`
	// Value can have stars for any text. Without a value, each has a counter of its own.
	Value string
	// Line is where the rule is in File, 0 if that has no lines.
	Line int `yaml:"-"`
	// Limit is nil if requests whose last entry this is have no limit.
	Limit *RateLimit `yaml:"-"`
	// Descriptors are rules for the next entry.
	Descriptors []Descriptor `yaml:"-"`

	ShadowMode     bool `yaml:"shadow_mode"`
	QuotaMode      bool `yaml:"quota_mode"`
	DetailedMetric bool `yaml:"detailed_metric"`
	ValueToMetric  bool `yaml:"value_to_metric"`
	ShareThreshold bool `yaml:"share_threshold"`
	// Metadata is what Envoy is told of a request that the rule admits.
	Metadata map[string]any
}

// RateLimit is the limit of a rule.
type RateLimit struct {
	RequestsPerUnit uint32 `yaml:"-"`
	// Unit is second, minute, hour, day, week, month or year, in any case.
	Unit      string
	Unlimited bool
	Name      string
	// Replaces has the names of other limits that do not count for a request which this one governs as well.
	Replaces []string `yaml:"-"`
}

// yamlDomain is how a file writes a Domain.
type yamlDomain struct {
	Domain      string
	Descriptors []yamlDescriptor
}

type yamlDescriptor struct {
	Descriptor  `yaml:",inline"`
	Key         located
	Limit       *yamlRateLimit `yaml:"rate_limit"`
	Descriptors []yamlDescriptor
}

type yamlRateLimit struct {
	RateLimit       `yaml:",inline"`
	RequestsPerUnit wholeNumber `yaml:"requests_per_unit"`
	Replaces        []struct{ Name string }
}

// located is a text that knows its line.
type located struct {
	text string
	line int
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (l *located) UnmarshalYAML(n *yaml.Node) error {
	l.line = n.Line
	return n.Decode(&l.text)
}

// wholeNumber refuses fractions, of which the library drops what is behind the point: 0.5 would deny everything.
type wholeNumber uint32

// UnmarshalYAML implements yaml.Unmarshaler.
func (w *wholeNumber) UnmarshalYAML(n *yaml.Node) error {
	if err := n.Decode((*uint32)(w)); err != nil || n.ShortTag() != "!!int" {
		text := fmt.Sprintf("line %d: cannot unmarshal %s `%s` into uint32", n.Line, n.ShortTag(), n.Value)
		if _, err := strconv.ParseUint(n.Value, 10, 32); err == nil && n.ShortTag() == "!!str" {
			text = fmt.Sprintf("line %d: %q is a string: write the number without quotes", n.Line, n.Value)
		}
		return &yaml.TypeError{Errors: []string{text}}
	}
	return nil
}

// ParseFile reads a file of envoyproxy/ratelimit. Each YAML document is a Domain. There, only the first one counts.
func ParseFile(f policy.File) (parts []Domain) {
	if faults := append(f.Unread, policy.CheckYAML(f.Name, f.Content)...); faults != nil {
		return []Domain{{File: f.Name, Faults: faults}}
	}
	needsDomain := policy.Faults{{File: f.Name, Text: "the file needs a domain, the name that Envoy's filter sends"}}
	decoder := yaml.NewDecoder(bytes.NewReader(f.Content))
	for more := true; more; {
		var y yamlDomain
		d := Domain{File: f.Name}
		d.Faults, more = decodeStrictly(f.Name, decoder, &y)
		if d.Faults == nil && y.Domain == "" {
			if y.Descriptors == nil { // an empty document, or none
				continue
			}
			d.Faults = needsDomain
		}
		d.Name = y.Domain
		for _, c := range y.Descriptors {
			d.Descriptors = append(d.Descriptors, c.descriptor(1))
		}
		parts = append(parts, d)
	}
	if parts == nil {
		return []Domain{{File: f.Name, Faults: needsDomain}}
	}
	return parts
}

// descriptor translates y. A rule without a key is reported where the rule above it is.
func (y yamlDescriptor) descriptor(above int) Descriptor {
	d := y.Descriptor
	d.Key, d.Line = y.Key.text, cmp.Or(y.Key.line, above)
	if y.Limit != nil {
		l := y.Limit.RateLimit
		l.RequestsPerUnit = uint32(y.Limit.RequestsPerUnit)
		for _, r := range y.Limit.Replaces {
			l.Replaces = append(l.Replaces, r.Name)
		}
		d.Limit = &l
	}
	for _, c := range y.Descriptors {
		d.Descriptors = append(d.Descriptors, c.descriptor(d.Line))
	}
	return d
}

// decodeStrictly reads the next document of a file into v, and reports each key that v does not have and each value
// of another type. More is false if there is no next document.
func decodeStrictly(file string, decoder *yaml.Decoder, v any) (faults policy.Faults, more bool) {
	decoder.KnownFields(true)
	err := decoder.Decode(v)
	var mistakes *yaml.TypeError
	switch {
	case err == nil:
		return nil, true
	case errors.Is(err, io.EOF):
		return nil, false
	case !errors.As(err, &mistakes):
		return policy.Faults{{File: file, Text: err.Error()}}, false
	}
	for _, text := range mistakes.Errors {
		fault := policy.Fault{File: file, Text: text}
		if parts := mistakeForm.FindStringSubmatch(text); parts != nil {
			fault.Line, _ = strconv.Atoi(parts[1])
			fault.Text = parts[2]
		}
		for _, w := range wordings {
			fault.Text = w.form.ReplaceAllString(fault.Text, w.text)
		}
		faults = append(faults, fault)
	}
	return faults, true
}

var mistakeForm = regexp.MustCompile(`(?s)^line (\d+): (.*)$`)

// wordings are the messages of the YAML library in words for those who write the files.
var wordings = []struct {
	form *regexp.Regexp
	text string
}{
	{regexp.MustCompile(`^field (.*) not found in type .*`), "unknown key $1: misspelt, or not indented as it should be"},
	{regexp.MustCompile("(?s)^cannot unmarshal \\S+( `.*`)? into uint32$"), "want a number from 0 to 4294967295, not$1"},
	{regexp.MustCompile("(?s)^cannot unmarshal \\S+( `.*`)? into bool$"), "want true or false, not$1"},
	{regexp.MustCompile("(?s)^cannot unmarshal \\S+( `.*`)? into string$"), "want text"},
	{regexp.MustCompile("(?s)^cannot unmarshal \\S+( `.*`)? into \\[\\].*$"), "want a list"},
	{regexp.MustCompile("(?s)^cannot unmarshal \\S+( `.*`)? into .*$"), "want a mapping of keys to values"},
}
