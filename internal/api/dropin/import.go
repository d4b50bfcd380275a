package dropin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The form of a policy file, as far as an import needs it.
type (
	policyFile struct {
		Domain   string
		Policies []*yaml.Node
	}
	policyEntry struct {
		ID         string            `yaml:"endpoint_id"`
		Descriptor []descriptorEntry `yaml:",flow"`
		Always     string            `yaml:",omitempty"`
		Window     *window           `yaml:"fixed_window,omitempty,flow"`
		Limits     []namedLimit      `yaml:",omitempty,flow"`
		Charge     string            `yaml:",omitempty"`
		MinCost    *int              `yaml:"min_cost,omitempty"`
		FailMode   string            `yaml:"fail_mode,omitempty"`
		Fallback   string            `yaml:"fallback_rate_per_process,omitempty"`
		Shadow     bool              `yaml:",omitempty"`
		Quota      bool              `yaml:",omitempty"`
		QuotaBy    []string          `yaml:"quota_by,omitempty,flow"`
		Replaces   []string          `yaml:",omitempty,flow"`
		Metadata   map[string]any    `yaml:",omitempty,flow"`
	}
	descriptorEntry struct {
		Key    string
		Value  *string `yaml:",omitempty"`
		Shared bool    `yaml:",omitempty"`
	}
	window struct {
		Limit  int64
		Window string
		Starts string `yaml:",omitempty"`
	}
	namedLimit struct {
		Window window `yaml:"fixed_window"`
		Name   string
	}
)

const importHead = `# These limits are those of envoyproxy/ratelimit, and go on with its counters in this service.
# What could now be better:
#
# - fail_mode: say for each policy what happens while Redis is away. fail_closed refuses. fail_open applies the limit
#   in the memory of each replica, or a fallback_rate_per_process.
# - fixed_window admits its limit just before the end of a window, and again just after. A sliding_window with the same
#   numbers does not, and a token_bucket admits at a steady rate. A policy can have several limits.
# - charge: always also charges requests that are refused. Without it and min_cost, only those that are admitted count.

`

// Import writes domains that Files has compiled as policy files, one document for each. Comments tell where another
// policy governs a request now, because in policy files the most specific one does, wherever it stands, and
// a shadow policy switches no enforced one off.
func Import(theirs *policy.Set) (string, error) {
	b := bytes.NewBufferString(importHead)
	encoder := yaml.NewEncoder(b)
	encoder.SetIndent(2)
	empty := true
	for _, name := range theirs.Domains() {
		policies := theirs.Domain(name).Policies()
		if len(policies) == 0 {
			continue // a policy file needs some
		}
		empty = false
		slices.SortStableFunc(policies, func(a, b *policy.Policy) int {
			return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
		})
		f := policyFile{Domain: name}
		for _, p := range policies {
			n := &yaml.Node{}
			if err := n.Encode(written(p)); err != nil {
				return "", err
			}
			f.Policies = append(f.Policies, n)
		}
		content, err := yaml.Marshal(f)
		if err != nil {
			return "", err
		}
		ours, err := policy.Parse(name, content)
		if err != nil {
			return "", fmt.Errorf("the limits cannot be written as policies: %w", err)
		}
		for i, text := range differences(policies, theirs.Domain(name), ours.Domain(name)) {
			f.Policies[i].HeadComment = text
		}
		if err := encoder.Encode(f); err != nil {
			return "", err
		}
	}
	if empty {
		return "", errors.New("there are no limits to import")
	}
	return b.String(), encoder.Close()
}

// written is p as a policy file has it.
func written(p *policy.Policy) policyEntry {
	var metadata structpb.Struct
	if err := proto.Unmarshal(p.Metadata, &metadata); err != nil {
		panic(err) // policy.EncodeMetadata made it
	}
	e := policyEntry{
		ID: p.Endpoint.ID, Shadow: p.Shadow, Quota: p.Quota, QuotaBy: p.QuotaBy,
		Replaces: p.Replaces, Metadata: metadata.AsMap(),
	}
	for _, m := range p.Pattern {
		entry := descriptorEntry{Key: m.Key(), Shared: m.Shared()}
		if value := m.Value(); value != "*" {
			entry.Value = &value
		}
		e.Descriptor = append(e.Descriptor, entry)
	}
	if p.Kind() == policy.Admitting {
		e.Always = "admit"
		return e
	}
	l := p.Limits[0]
	if l == limit.None {
		e.Always = "deny"
		return e
	}
	w := window{Limit: l.Capacity, Window: l.FormatWindow()}
	if l.Calendar.Shift > 0 {
		w.Starts = l.Starts()[l.Calendar.Shift]
	}
	if name := p.Endpoint.LimitNames[0]; name != "" {
		e.Limits = []namedLimit{{Window: w, Name: name}}
	} else {
		e.Window = &w
	}
	e.Charge, e.MinCost, e.FailMode = p.Charging.String(), new(int), p.Endpoint.FailMode.String()
	if p.Endpoint.Fallback.Micro > 0 {
		e.Fallback = p.Endpoint.Fallback.String()
	}
	return e
}

// differences finds requests that ours governs by another policy than theirs. It returns a comment for each policy
// that is concerned, by its index.
func differences(policies []*policy.Policy, theirs, ours *policy.Domain) map[int]string {
	found := map[int]string{}
	for i, p := range policies {
		for _, e := range p.Pattern {
			if strings.Contains(e.Key(), "*") {
				found[i] = fmt.Sprintf("The * in the key %s is no wildcard here: write a policy for each key.", e.Key())
			}
		}
		for _, descriptor := range samples(p, policies) {
			before, now := idOf(theirs.Match(descriptor)), idOf(ours.Match(descriptor))
			if found[i] != "" || now != p.Endpoint.ID || before == now {
				continue
			}
			governed := "had no limit"
			if before != "" {
				governed = "matched " + before
			}
			found[i] = fmt.Sprintf("Requests like %s %s. Now they match this policy.", show(descriptor), governed)
		}
		if p.Shadow {
			found[i] = strings.TrimSpace(found[i] + shadowDifferences(p, policies, theirs, ours))
		}
	}
	return found
}

// shadowDifferences names the enforced policies that the shadow_mode rule p switched off, which a shadow policy does
// not. Each sentence begins with a newline.
func shadowDifferences(p *policy.Policy, policies []*policy.Policy, theirs, ours *policy.Domain) (text string) {
	for _, descriptor := range samples(p, policies) {
		active, _ := ours.Select(descriptor)
		if active != nil && idOf(theirs.Match(descriptor)) == p.Endpoint.ID {
			text = fmt.Sprintf("\nRequests like %s matched only this shadow_mode rule. Now %s is enforced for them.",
				show(descriptor), active.Endpoint.ID)
			break
		}
	}
	for _, other := range policies {
		if !other.Shadow && other.Kind() != policy.Admitting && slices.Contains(p.Replaces, other.Endpoint.ID) {
			text += fmt.Sprintf("\nThis shadow_mode rule replaced %s. Now that is enforced: a shadow policy replaces only "+
				"shadow policies.", other.Endpoint.ID)
		}
	}
	return text
}

func show(descriptor []policy.Entry) string {
	text := make([]string, len(descriptor))
	for i, e := range descriptor {
		text[i] = e.Key + "=" + e.Value
	}
	return strings.Join(text, ", ")
}

func idOf(p *policy.Policy) string {
	if p == nil {
		return ""
	}
	return p.Endpoint.ID
}

// samples are descriptors that p may govern: one, and for each of its entries those in which the entry also fits
// another policy that could be chosen on the way.
func samples(p *policy.Policy, policies []*policy.Policy) (all [][]policy.Entry) {
	first := make([]policy.Entry, len(p.Pattern))
	for i, m := range p.Pattern {
		first[i] = sample(m)
	}
	all = append(all, first)
	for _, other := range policies {
		for i := range min(len(p.Pattern), len(other.Pattern)) {
			own, m := p.Pattern[i], other.Pattern[i]
			wins := i == len(other.Pattern)-1 && !strings.Contains(m.Value(), "*") // in both, so nothing differs
			if !wins && m.Key() == own.Key() && m.Value() != own.Value() && own.Accepts(sample(m).Value) {
				next := slices.Clone(first)
				next[i] = sample(m)
				all = append(all, next)
			}
		}
	}
	return all
}

// sample is an entry that m accepts.
func sample(m policy.Matcher) policy.Entry {
	return policy.Entry{Key: m.Key(), Value: strings.NewReplacer(`\\`, `\`, `\*`, `*`, `*`, "x").Replace(m.Value())}
}
