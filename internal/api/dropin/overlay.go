package dropin

import (
	"bytes"
	"cmp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Overlay says what happens to requests while Redis is away, which a configuration of envoyproxy/ratelimit cannot.
// The first entry that fits a rule counts. Without one the rule fails open, and each replica applies its limit in its
// own memory.
type Overlay []Outage

// Outage is an entry of an Overlay.
type Outage struct {
	// Domain and Rule tell for which rules it is. A rule is called by its keys and values, as in
	// "path_/login.method_POST".
	Domain, Rule policy.Matcher
	FailMode     limit.FailMode
	Fallback     limit.Rate // zero for none
	// File and Line are where the entry is.
	File string
	Line int
}

// find looks a rule up by its names: as it is written, and as the metrics have it. It marks the entry in used.
func (o Overlay) find(used []bool, domain string, names ...string) (limit.FailMode, limit.Rate) {
	for i, e := range o {
		if e.Domain.Accepts(domain) && slices.ContainsFunc(names, e.Rule.Accepts) {
			used[i] = true
			return e.FailMode, e.Fallback
		}
	}
	return limit.FailOpen, limit.Rate{}
}

// unused returns a warning for each entry that find has not marked.
func (o Overlay) unused(used []bool) (warnings policy.Faults) {
	for i, e := range o {
		if !used[i] {
			warnings = append(warnings, policy.Fault{File: e.File, Line: e.Line, Text: "the overlay entry has no effect: " +
				"it matches no rule, or only rules that an earlier entry matches"})
		}
	}
	return warnings
}

// ReadOverlay reads a file like this one:
//
//   - domain: shop/*
//     rule: path_/login*
//     fail_mode: fail_closed
//   - fail_mode: fail_open
//     fallback_rate_per_process: 50/s
func (o *Options) ReadOverlay(path string) error {
	if faults := o.setOverlay(policy.ReadFile(path)); faults != nil {
		return faults
	}
	return nil
}

func (o *Options) setOverlay(f policy.File) (faults policy.Faults) {
	if o.Overlay, faults = parseOverlay(f); faults != nil {
		return faults
	}
	o.OverlayWarnings = nil
	decoder := yaml.NewDecoder(bytes.NewReader(f.Content))
	var n yaml.Node
	for i := 0; decoder.Decode(&n) == nil; i++ {
		if root := n.Content[0]; i > 0 && root.ShortTag() != "!!null" {
			o.OverlayWarnings = append(o.OverlayWarnings, policy.Fault{
				File: f.Name, Line: root.Line, Text: "only the first YAML document of the overlay is read: remove the ---",
			})
		}
	}
	return nil
}

func parseOverlay(f policy.File) (overlay Overlay, faults policy.Faults) {
	if faults = append(f.Unread, policy.CheckYAML(f.Name, f.Content)...); faults != nil {
		return nil, faults
	}
	var entries []struct {
		Domain, Rule located
		FailMode     located `yaml:"fail_mode"`
		Fallback     located `yaml:"fallback_rate_per_process"`
	}
	if faults, _ = decodeStrictly(f.Name, yaml.NewDecoder(bytes.NewReader(f.Content)), &entries); faults != nil {
		return nil, faults
	}
	wrong := func(line int, text string) {
		faults = append(faults, policy.Fault{File: f.Name, Line: line, Text: text})
	}
	for _, e := range entries {
		o := Outage{FailMode: limit.FailClosed, File: f.Name, Line: cmp.Or(e.Rule.line, e.Domain.line, e.FailMode.line)}
		for _, m := range []struct {
			text    located
			matcher *policy.Matcher
		}{{e.Domain, &o.Domain}, {e.Rule, &o.Rule}} {
			var err error
			if m.text.line == 0 {
				m.text.text = "*"
			}
			if *m.matcher, err = policy.NewMatcher("", m.text.text, false); err != nil {
				wrong(m.text.line, err.Error())
			}
		}
		switch e.FailMode.text {
		case limit.FailOpen.String():
			o.FailMode = limit.FailOpen
		case limit.FailClosed.String():
			if e.Fallback.line > 0 {
				wrong(e.Fallback.line, "fallback_rate_per_process contradicts fail_closed: remove one of them")
			}
		default:
			wrong(max(e.FailMode.line, e.Domain.line, e.Rule.line), "fail_mode must be fail_open or fail_closed")
		}
		if e.Fallback.line > 0 {
			var err error
			if o.Fallback, err = policy.ParseRate(e.Fallback.text); err != nil || o.Fallback.Micro == 0 {
				wrong(e.Fallback.line, "fallback_rate_per_process must be a rate above 0, like 10/s or 3/min")
			}
		}
		overlay = append(overlay, o)
	}
	return overlay, faults
}
