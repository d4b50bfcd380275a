package console

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// nameList holds the clients of a file in little more memory than their text. A Client is made only when needed.
type nameList struct {
	// records has each client's label, text and cells, with a NUL between them, which no file has.
	records []byte
	// ends has the offset behind each record. The size limit of a file keeps it within 32 bits.
	ends []uint32
	// headings are those of the cells.
	headings []string
}

func (l *nameList) add(text, label string, cells ...string) {
	l.records = append(append(append(l.records, label...), 0), text...)
	for _, cell := range cells {
		l.records = append(append(l.records, 0), cell...)
	}
	l.ends = append(l.ends, uint32(len(l.records))) //nolint:gosec // See ends.
}

func (l *nameList) record(i int) []byte {
	if i == 0 {
		return l.records[:l.ends[0]]
	}
	return l.records[l.ends[i-1]:l.ends[i]]
}

func (l *nameList) at(i int) Client {
	fields := strings.Split(string(l.record(i)), "\x00")
	label, text := fields[0], fields[1]
	c := Client{Name: cmp.Or(label, text), HasLabel: label != "", text: text, keys: parseKeys(text)}
	for i, cell := range fields[2:] {
		c.columns = append(c.columns, policy.Entry{Key: l.headings[i], Value: cell})
	}
	return c
}

// labelled returns the first client with a label, in any case.
func (l *nameList) labelled(label string) (Client, bool) {
	wanted := []byte(label)
	for i := range l.ends {
		if own, _, _ := bytes.Cut(l.record(i), []byte{0}); len(own) > 0 && bytes.EqualFold(own, wanted) {
			return l.at(i), true
		}
	}
	return Client{}, false
}

// bucketIndex finds the clients of a list by the hashes of their buckets in one policy.
type bucketIndex struct {
	domain *policy.Domain
	policy *policy.Policy
	// entries and open are the result of entriesOf.
	entries []policy.Entry
	open    []int
	// sorted has 32 bits of each bucket's hash, and below them the position of its client.
	sorted []uint64
}

var indexSeed = maphash.MakeSeed()

func shortHash(hash string) uint64 { return maphash.String(indexSeed, hash) &^ math.MaxUint32 }

func newBucketIndex(domain *policy.Domain, p *policy.Policy, clients *nameList) *bucketIndex {
	x := &bucketIndex{domain: domain, policy: p}
	if x.entries, x.open = entriesOf(p); len(x.open) == 0 {
		return x
	}
	x.sorted = make([]uint64, 0, len(clients.ends))
	for i := range clients.ends {
		for _, hash := range x.hashesOf(clients.at(i)) {
			x.sorted = append(x.sorted, shortHash(hash)|uint64(i)) //nolint:gosec // It is a position.
		}
	}
	slices.Sort(x.sorted)
	return x
}

// hashesOf also leaves the client's values in x.entries.
func (x *bucketIndex) hashesOf(c Client) (hashes []string) {
	for _, i := range x.open {
		e := &x.entries[i]
		e.Value = cmp.Or(policy.ValueOf(c.keys.pairs, e.Key), c.column(e.Key), c.text)
	}
	rules := evaluator.Lookup(x.domain, x.entries)
	if ofClient := lookup.WithAddresses(x.policy, x.entries); ofClient != nil {
		rules = append(rules, evaluator.Lookup(x.domain, ofClient)...)
	}
	for _, m := range rules {
		if m.Policy == x.policy {
			hashes = append(hashes, top.Hash(cmp.Or(m.Tokens.Key, m.Slots.Key)))
		}
	}
	return hashes
}

// find returns the last client that has a bucket.
func (x *bucketIndex) find(clients *nameList, hash string) (Client, bool) {
	if len(x.open) == 0 && hash == top.Hash(x.policy.BucketKey(x.entries)) {
		return Client{Name: "All clients", Descriptor: x.policy.Pattern.String()}, true
	}
	first, _ := slices.BinarySearch(x.sorted, shortHash(hash))
	end, _ := slices.BinarySearch(x.sorted, shortHash(hash)|math.MaxUint32)
	for _, candidate := range slices.Backward(x.sorted[first:end]) {
		c := clients.at(int(candidate & math.MaxUint32))
		if !slices.Contains(x.hashesOf(c), hash) {
			continue
		}
		var pairs []string
		for _, i := range x.open {
			pairs = append(pairs, x.entries[i].Key+"="+x.entries[i].Value)
		}
		if c.Descriptor = strings.Join(pairs, " "); c.HasLabel {
			c.Descriptor = c.Name
		}
		return c, true
	}
	return Client{}, false
}
