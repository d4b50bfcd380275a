package dropin

import (
	"bytes"
	"os"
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
}

// find looks a rule up by its names: as it is written, and as the metrics have it.
func (o Overlay) find(domain string, names ...string) (limit.FailMode, limit.Rate) {
	for _, e := range o {
		if e.Domain.Accepts(domain) && slices.ContainsFunc(names, e.Rule.Accepts) {
			return e.FailMode, e.Fallback
		}
	}
	return limit.FailOpen, limit.Rate{}
}

// ReadOverlay reads a file like this one:
//
//   - domain: shop/*
//     rule: path_/login*
//     fail_mode: fail_closed
//   - fail_mode: fail_open
//     fallback_rate_per_process: 50/s
func ReadOverlay(path string) (Overlay, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	overlay, faults := parseOverlay(policy.File{Name: path, Content: content})
	if faults != nil {
		return nil, faults
	}
	return overlay, nil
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
		o := Outage{FailMode: limit.FailClosed}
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
