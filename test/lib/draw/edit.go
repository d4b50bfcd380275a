package draw

import (
	"math/rand/v2"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
)

// editedFields are those of a policy that an edit removes, or takes from another policy.
var editedFields = []string{
	"match", "match", "per", "per", "except", "cost", "before_auth", "shadow", "replaces", "max_delay", "running",
	"fail_mode", "response", "block_for", "token_bucket", "sliding_window",
}

// soleReaders are policies that read what no drawn one does, so that they need other filters. The drawn policies share
// most of their headers.
var soleReaders = []string{
	"{endpoint_id: site, per: {site: {header: x-site}}, sliding_window: {limit: 9, window: 1d}, fail_mode: fail_closed}",
	"{endpoint_id: site, per: {site: {header: x-zone}}, sliding_window: {limit: 4, window: 1d}, fail_mode: fail_open}",
	"{endpoint_id: zone, match: {headers: {x-zone: a}}, sliding_window: {limit: 9, window: 1d}, fail_mode: fail_closed}",
}

// Pair returns two valid versions of the case of a seed that differ. They have the same proxy and requests.
func Pair(t testing.TB, seed uint64) (a, b *Case) {
	t.Helper()
	d, dir := &drawer{Rand: rand.New(rand.NewPCG(seed, 1))}, t.TempDir()
	edited := func(c *Case, edits int) *Case {
		for attempt := 0; edits > 0 && attempt < 100; attempt++ {
			next := d.edit(*c)
			if _, err := next.Load(dir, "shop"); err == nil && len(next.Policies) > 0 && next.String() != c.String() {
				c, edits = next, edits-1
			}
		}
		return c
	}
	for base := New(t, seed); ; base = New(t, d.Uint64()) {
		for i := range base.Requests {
			r := &base.Requests[i]
			r.Headers = append(slices.Clip(r.Headers), "x-site: "+pick(d, "a", "b"), "x-zone: "+pick(d, "a", "b"))
		}
		if a, b = edited(base, pick(d, 0, 0, 1)), edited(base, pick(d, 1, 1, 2)); a.String() != b.String() {
			return a, b
		}
	}
}

// edit returns a changed copy of a case, which may be invalid.
func (d *drawer) edit(c Case) *Case {
	c.Policies = slices.Clone(c.Policies)
	i := d.IntN(len(c.Policies))
	var reader yaml.Node
	_ = yaml.Unmarshal([]byte(pick(d, soleReaders...)), &reader) // They are valid.
	switch d.IntN(10) {
	case 0:
		c.Policies = slices.Delete(c.Policies, i, i+1)
	case 1:
		c.Policies = append(c.Policies, *reader.Content[0])
	case 2, 3: // An override may name the policy, and a denylist would hide what the edit does.
		c.Policies, c.Overrides = slices.Delete(c.Policies, i, i+1), nil
	case 4:
		c.Overrides = c.Overrides[:d.IntN(len(c.Overrides)+1)]
	default:
		name, source := pick(d, editedFields...), pick(d, append([]yaml.Node{{}, *reader.Content[0]}, c.Policies...)...)
		var fields []*yaml.Node
		for field := range slices.Chunk(c.Policies[i].Content, 2) {
			if field[0].Value != name {
				fields = append(fields, field...)
			}
		}
		for field := range slices.Chunk(source.Content, 2) {
			if field[0].Value == name {
				fields = append(fields, field...)
			}
		}
		c.Policies[i].Content = fields
	}
	return &c
}
