package describe

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Width is the most characters in a line of check and explain.
const Width = 100

// labelWidth is the room for the label of a row.
const labelWidth = len("if Redis is down")

// Wrap breaks the lines of a text that are longer than Width, and indents their continuations.
func Wrap(text string) string {
	var wrapped []string
	for line := range strings.SplitSeq(text, "\n") {
		wrapped = append(wrapped, wrapLine("", line, "    "))
	}
	return strings.Join(wrapped, "\n")
}

// wrapLine returns the text after a prefix, continued after indent on as many lines as it needs.
func wrapLine(prefix, text, indent string) string {
	var out strings.Builder
	for rest := []rune(text); ; prefix = indent {
		room := Width - utf8.RuneCountInString(prefix)
		if len(rest) <= room {
			return out.String() + prefix + string(rest)
		}
		end, next := lineBreak(rest, room)
		out.WriteString(prefix + string(rest[:end]) + "\n")
		rest = rest[next:]
	}
}

// lineBreak returns where a line of at most room characters ends, and where the next begins. It breaks at a space.
// A word that is longer than a line, such as a list of hosts or a path, breaks after a separator if it has one.
func lineBreak(text []rune, room int) (end, next int) {
	for i := room; i > 0; i-- {
		if text[i] == ' ' {
			return i, i + 1
		}
	}
	for i := room; i > 1; i-- {
		if strings.ContainsRune(",|/", text[i-1]) {
			return i, i
		}
	}
	return room, room
}

// block is a heading and rows, each with a label.
type block struct {
	strings.Builder
	rows []summary.Row
	// hidden is taken out of each row.
	hidden secrets
}

func (b *block) heading(format string, args ...any) {
	b.WriteString(Wrap(fmt.Sprintf(format, args...)) + "\n")
}

// row writes each value on a line of its own. Without values, it writes nothing.
func (b *block) row(label string, values ...string) {
	values = slices.Clone(values)
	for i, value := range values {
		values[i] = b.hidden.hide(value)
	}
	if len(values) > 0 {
		b.rows = append(b.rows, summary.Row{Label: label, Values: values})
	}
	for _, value := range values {
		prefix := fmt.Sprintf("  %-*s  ", labelWidth, label)
		b.WriteString(wrapLine(prefix, value, strings.Repeat(" ", len(prefix)+2)) + "\n")
		label = ""
	}
}

// Block shows a policy as check does.
func Block(p *policy.Policy) string { return blockOf(p, secrets{}).String() }

func blockOf(p *policy.Policy, hidden secrets) *block {
	b := &block{hidden: hidden}
	b.heading("%s", title(p))
	if p.Spec == nil {
		b.row("descriptor", p.Pattern.String())
	}
	b.matchRows(p)
	b.limitRows(p)
	if p.Version > 1 {
		b.row("version", fmt.Sprint(p.Version))
	}
	if why := p.OwnSlot(); why != "" {
		b.row("Cluster slot", "not sharded: "+why)
	}
	return b
}

func title(p *policy.Policy) string {
	text := fmt.Sprintf("policy %s (%s:%d)", p.Endpoint.ID, p.File, p.Line)
	if p.Shadow {
		return "shadow " + text
	}
	return text
}

// matchRows writes the fields match, except, per and before_auth, if p has them.
func (b *block) matchRows(p *policy.Policy) {
	spec := p.Spec
	if spec == nil {
		return
	}
	b.row("match", alternativeTexts(spec.Alternatives)...)
	b.row("except", alternativeTexts(spec.Except)...)
	var keys []string
	for _, k := range spec.Keys {
		keys = append(keys, describeKey(k))
	}
	b.row("per", keys...)
	if spec.BeforeAuth {
		b.row("checked", "before authentication")
	}
}

func alternativeTexts(alternatives []match.Alternative) (texts []string) {
	prefix := ""
	for _, a := range alternatives {
		texts = append(texts, prefix+a.String())
		prefix = "or "
	}
	return texts
}

func describeKey(k match.Key) string {
	text := fmt.Sprintf("%s: %v", k.Name, k)
	if k.IgnoreCase {
		text += ", ignoring case"
	}
	if k.Shared {
		text += ", only for overrides"
	}
	switch k.IfMissing {
	case match.MissingSkip:
		text += " (if missing, the policy is skipped)"
	case match.MissingShare:
		if !k.Shared {
			text += " (if missing, requests share a bucket)"
		}
	case match.MissingDeny:
	}
	return text
}

// limitRows writes what p does with the requests that it matches.
func (b *block) limitRows(p *policy.Policy) {
	b.row("limit", limitTexts(p)...)
	if hasCost(p) {
		b.row("cost in tokens", describeCost(p))
	}
	b.costSourceRows(p.Spec)
	b.priceRows(p.Spec)
	if delay := p.MaxDelay(); delay > 0 {
		b.row("wait", describeWait(p.Limits[0], delay))
	}
	if p.Block.Limits != nil {
		b.row("block", "for "+duration(p.Block.Limits[0].Period)+" after a denial")
	}
	if len(p.Replaces) > 0 {
		b.row("replaces", strings.Join(p.Replaces, ", "))
	}
	if p.Quota {
		b.row("quota mode", "denies a request only if its other quotas are exhausted too")
	}
	if p.Shadow {
		b.row("shadow mode", "counts requests, but does not deny them")
	}
	b.responseRows(p)
	if p.Denial.HidesNumbers {
		b.row("headers", "no x-ratelimit-* headers")
	}
	if !p.Shadow && fixedAnswer(p) == "" {
		b.row("if Redis is down", describeFailMode(p))
	}
}

// responseRows writes what a client gets that p denies, where that differs from the default.
func (b *block) responseRows(p *policy.Policy) {
	status := cmp.Or(p.Denial.Status, http.StatusTooManyRequests)
	if p.Denial.HasOwnStatus() {
		b.row("status", fmt.Sprint(status, " ", http.StatusText(status)))
	}
	if p.Denial.Body != "" {
		b.row(fmt.Sprint(status, " body"), fmt.Sprintf("%q (%s)", p.Denial.Body, p.Denial.ContentType))
	}
	b.row(fmt.Sprint(status, " headers"), headerTexts(p)...)
	b.row("jitter", jitterTexts(p)...)
}

func jitterTexts(p *policy.Policy) (texts []string) {
	jitter := p.Denial.Jitter.Microseconds()
	if jitter > 0 && !p.IsRunning() {
		texts = append(texts, "retry-after is up to "+duration(jitter)+" longer")
	}
	if jitter > 0 && (p.IsRunning() || p.Running != nil) {
		texts = append(texts, "the concurrency limit sends a retry-after of up to "+duration(max(jitter, limit.Micro)))
	}
	return texts
}

func headerTexts(p *policy.Policy) (texts []string) {
	for _, h := range p.Denial.Headers {
		texts = append(texts, h.Name+": "+h.Value)
	}
	return texts
}

// costSourceRows writes where the cost and the refund come from, unless describeCost names that.
func (b *block) costSourceRows(spec *match.Spec) {
	if spec == nil {
		return
	}
	source := cmp.Or(spec.Cost.Header, spec.Cost.Usage.Attribute)
	if source.IsSet() && describeStatedCost(spec) == "" {
		b.row("cost from", source.String())
	}
	if spec.Cost.Refund.IsSet() {
		b.row("refund from", spec.Cost.Refund.String())
	}
}

// hasCost tells whether a request can cost anything but 1.
func hasCost(p *policy.Policy) bool {
	if fixedAnswer(p) != "" || p.IsRunning() {
		return false
	}
	spec := p.Spec
	if spec == nil { // Envoy can send any cost with a descriptor.
		return true
	}
	return p.MinCost > 1 || p.Charging != limit.IfAdmitted || spec.Cost.Header.IsSet() || describeStatedCost(spec) != ""
}
