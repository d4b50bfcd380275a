package console

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/lookup"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/summary"
	"github.com/honestlimit/ratelimit/internal/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Names knows the clients of a file by the hashes of their buckets, so that no replica learns a name. It reads the file
// again when that changes. It is safe for concurrent use, and a nil Names is empty.
type Names struct {
	path string

	mu       sync.Mutex
	modified time.Time
	clients  []Client
	set      *policy.Set
	hashes   map[summary.Query]map[string]Client // of set, for the policies that were asked for
}

// Client is a line of the file.
type Client struct {
	// Name is the label if there is one, and otherwise the line.
	Name string
	// HasLabel is true if the keys must not be shown.
	HasLabel bool
	// Descriptor has the keys in one policy, as in "tenant=acme". Only Find sets it.
	Descriptor string

	keys keys
}

// keys are what a person gives for a client. The first has no key: it is the whole text, which may be one value.
type keys []policy.Entry

func parseKeys(text string) keys {
	pairs, err := describe.ParseDescriptor(strings.Fields(text))
	if err != nil { // It is one value.
		pairs = nil
	}
	return append(keys{{Value: text}}, pairs...)
}

// OpenNames reads a file with one client in each line, and after a tab its label.
func OpenNames(path string) (*Names, error) {
	n := &Names{path: path}
	return n, n.load()
}

func (n *Names) load() error {
	info, err := os.Stat(n.path)
	if err != nil || info.ModTime().Equal(n.modified) || n.clients != nil && !info.Mode().IsRegular() {
		return err
	}
	text, err := os.ReadFile(n.path)
	if err != nil {
		return err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return fmt.Errorf("%s seems to be UTF-16: save it as UTF-8", n.path)
	}
	n.modified, n.clients, n.hashes = info.ModTime(), nil, nil
	for line := range strings.Lines(strings.ReplaceAll(strings.TrimPrefix(string(text), "\ufeff"), "\r", "\n")) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		given, label, _ := strings.Cut(line, "\t")
		if strings.Contains(given, "=") && len(parseKeys(line)) > 1 { // Tabs separate its pairs.
			given, label = line, ""
		}
		given, label = strings.TrimSpace(given), strings.TrimSpace(label)
		n.clients = append(n.clients, Client{Name: cmp.Or(label, given), HasLabel: label != "", keys: parseKeys(given)})
	}
	return nil
}

// Find returns the client that has a bucket of a policy. The set can be nil.
func (n *Names) Find(set *policy.Set, q summary.Query, hash string) (Client, bool) {
	if n == nil || set == nil || set.Domain(q.Domain) == nil {
		return Client{}, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	_ = n.load() // While the file is being replaced, its last version holds.
	if n.set != set || n.hashes == nil {
		n.set, n.hashes = set, map[summary.Query]map[string]Client{}
	}
	if n.hashes[q] == nil {
		for _, p := range set.Domain(q.Domain).Policies() {
			if p.Endpoint.ID == q.Policy {
				n.hashes[q] = bucketsOf(set.Domain(q.Domain), p, n.clients)
			}
		}
	}
	c, ok := n.hashes[q][hash]
	return c, ok
}

// labelled returns the client with this label.
func (n *Names) labelled(label string) (Client, bool) {
	if n == nil {
		return Client{}, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	_ = n.load() // as in Find
	for _, c := range n.clients {
		if c.HasLabel && strings.EqualFold(c.Name, label) {
			return c, true
		}
	}
	return Client{}, false
}

// isMixed reports whether text mixes key=value pairs with a bare value, a comma or a label.
// Such a text would not match the buckets of any client.
func (n *Names) isMixed(text string) bool {
	words, given := strings.Fields(text), parseKeys(text)
	if len(given) == 1 {
		return len(words) > 1 && strings.Contains(text, "=")
	}
	for i, pair := range given[1:] {
		c, isLabel := n.labelled(pair.Value)
		isOwnKey := isLabel && slices.ContainsFunc(c.keys, func(e policy.Entry) bool { return e.Value == pair.Value })
		if isLabel && !isOwnKey || i < len(words)-1 && strings.HasSuffix(pair.Value, ",") {
			return true
		}
	}
	return false
}

// entriesOf returns a descriptor that p matches, and the entries in it whose values are the client's to choose.
func entriesOf(p *policy.Policy) (entries []policy.Entry, open []int) {
	unescape, dropEscaped := strings.NewReplacer(`\\`, `\`, `\*`, `*`), strings.NewReplacer(`\\`, "", `\*`, "")
	for i, m := range p.Pattern {
		entries = append(entries, policy.Entry{Key: m.Key(), Value: unescape.Replace(m.Value())})
		if !m.Shared() && strings.Contains(dropEscaped.Replace(m.Value()), "*") {
			open = append(open, i)
		}
	}
	return entries, open
}

// bucketsOf returns the clients by the hashes of their buckets in a policy.
func bucketsOf(domain *policy.Domain, p *policy.Policy, clients []Client) map[string]Client {
	entries, open := entriesOf(p)
	if len(open) == 0 {
		return map[string]Client{top.Hash(p.BucketKey(entries)): {Name: "All clients", Descriptor: p.Pattern.String()}}
	}
	byHash := map[string]Client{}
	for _, c := range clients {
		var pairs []string
		for _, i := range open {
			e := &entries[i]
			e.Value = cmp.Or(policy.ValueOf(c.keys, e.Key), c.keys[0].Value)
			pairs = append(pairs, e.Key+"="+e.Value)
		}
		if c.Descriptor = strings.Join(pairs, " "); c.HasLabel {
			c.Descriptor = c.Name
		}
		rules := evaluator.Lookup(domain, entries)
		if ofClient := lookup.WithAddresses(p, entries); ofClient != nil {
			rules = append(rules, evaluator.Lookup(domain, ofClient)...)
		}
		for _, m := range rules {
			if m.Policy == p {
				byHash[top.Hash(cmp.Or(m.Tokens.Key, m.Slots.Key))] = c
			}
		}
	}
	return byHash
}
