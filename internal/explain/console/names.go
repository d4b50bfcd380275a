package console

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/honestlimit/ratelimit/internal/base/filestat"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Names knows the clients of a file by the hashes of their buckets, so that no replica learns a name. It reads the file
// again when that changes. It is safe for concurrent use, and a nil Names is empty.
type Names struct {
	path string

	mu       sync.Mutex
	file     os.FileInfo // when it was last read
	rejected error       // why that version cannot be used
	text     string      // of the last valid version
	clients  *nameList
	set      *policy.Set
	indexes  map[summary.Query]*bucketIndex // of set, for the policies that were asked for
}

// maxNamesBytes is the size limit of the file.
const maxNamesBytes = 256 << 20

var errTooLarge = fmt.Errorf("the file is larger than %d MiB: keep only the clients and the columns that you need",
	maxNamesBytes>>20)

// Client is a line of the file.
type Client struct {
	// Name is the label if there is one, and otherwise the line.
	Name string
	// HasLabel is true if the keys must not be shown.
	HasLabel bool
	// Descriptor has the keys in one policy, as in "tenant=acme". Only Find sets it.
	Descriptor string

	keys keys
	// text is the line without its label. It can be one value even if it looks like pairs, as CN=acme does.
	text string
	// columns are the cells beside the label by their headings, if a CSV file has a header.
	columns []policy.Entry
}

// keysIn returns the keys of c. Columns that the header of a CSV file names after a key of the policies are pairs. The
// first column is otherwise a value without a key.
func (c Client) keysIn(domain *policy.Domain) keys {
	k := c.keys
	for i, column := range c.columns {
		for _, p := range domain.Policies() {
			at := slices.IndexFunc(p.Pattern, func(m policy.Matcher) bool { return strings.EqualFold(m.Key(), column.Key) })
			if at < 0 {
				continue
			}
			k.pairs = append(slices.Clip(k.pairs), policy.Entry{Key: p.Pattern[at].Key(), Value: column.Value})
			if i == 0 {
				k.value = ""
			}
			break
		}
	}
	return k
}

// column returns the cell under a heading, and "" if there is none.
func (c Client) column(heading string) string {
	for _, cell := range c.columns {
		if strings.EqualFold(cell.Key, heading) {
			return cell.Value
		}
	}
	return ""
}

// OpenNames reads a file of clients: see namesfile.go.
func OpenNames(path string) (*Names, error) {
	n := &Names{path: path, clients: &nameList{}}
	return n, n.load()
}

// load reads the file if it has changed. After an error, the last valid version holds.
func (n *Names) load() error {
	info, err := os.Stat(n.path)
	if err != nil {
		return err
	}
	if filestat.Unchanged(info, n.file) || n.file != nil && !info.Mode().IsRegular() {
		return n.rejected
	}
	content, err := readNames(n.path, info.Size())
	if err != nil && !errors.Is(err, errTooLarge) {
		return err
	}
	var text string
	if err == nil {
		text, err = decodeNames(content)
	}
	if err == nil {
		err = n.parse(text)
	}
	if n.file, n.rejected = info, nil; err != nil {
		n.rejected = fmt.Errorf("%s: %w", n.path, err)
	}
	return n.rejected
}

// readNames also bounds a pipe, whose size is not known.
func readNames(path string, size int64) ([]byte, error) {
	if size > maxNamesBytes {
		return nil, errTooLarge
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err = content.ReadFrom(io.LimitReader(f, maxNamesBytes+1)); content.Len() > maxNamesBytes {
		return nil, errTooLarge
	}
	return content.Bytes(), err
}

func (n *Names) parse(text string) error {
	clients, err := parseNames(text, strings.EqualFold(filepath.Ext(n.path), ".csv"), keyNames(n.set))
	if err != nil {
		return err
	}
	n.text, n.clients, n.indexes = text, clients, nil
	return nil
}

// follow parses the file again if the policies have other keys, because a header can name them. The set can be nil.
func (n *Names) follow(set *policy.Set) {
	if n == nil || set == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.followLocked(set)
}

func (n *Names) followLocked(set *policy.Set) {
	if n.set == set {
		return
	}
	hasOtherKeys := !maps.Equal(keyNames(n.set), keyNames(set))
	if n.set, n.indexes = set, nil; hasOtherKeys {
		_ = n.parse(n.text) // After an error, the clients stay as they were.
	}
}

// keyNames returns the keys of all policies, in lower case. The set can be nil.
func keyNames(set *policy.Set) map[string]bool {
	if set == nil {
		return nil
	}
	names := map[string]bool{}
	for _, domain := range set.Domains() {
		for _, p := range set.Domain(domain).Policies() {
			for _, m := range p.Pattern {
				names[strings.ToLower(m.Key())] = true
			}
		}
	}
	return names
}

// Warning returns a sentence if the file cannot be read, has no client, or none of those that the report lists.
// Otherwise it returns "". The set and the report can be nil.
func (n *Names) Warning(set *policy.Set, r *top.Report) string {
	const format = "A line is a value, or a value and its label with a tab, a comma or a semicolon between them."
	n.mu.Lock()
	err := n.load()
	isEmpty := len(n.clients.ends) == 0
	n.mu.Unlock()
	if err != nil {
		return fmt.Sprintf("The file of --names cannot be used, so its last valid version holds: %v.", err)
	}
	if isEmpty {
		return "The file of --names has no client. " + format
	}
	hasUnnamed := false
	for _, l := range cmp.Or(r, &top.Report{}).Lists {
		for _, b := range l.Buckets {
			c, isKnown := n.Find(set, summary.Query{Domain: l.Domain, Policy: l.EndpointID}, b.Hash)
			if isKnown && c.text != "" {
				return ""
			}
			hasUnnamed = hasUnnamed || !isKnown && b.Hash != top.Hash("")
		}
	}
	if !hasUnnamed {
		return ""
	}
	return "No line in the file of --names fits any of these clients. " + format
}

// Find returns the client that has a bucket of a policy. The set can be nil.
func (n *Names) Find(set *policy.Set, q summary.Query, hash string) (Client, bool) {
	if n == nil || set == nil || set.Domain(q.Domain) == nil {
		return Client{}, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.followLocked(set)
	_ = n.load() // Warning shows the error.
	if n.indexes == nil {
		n.indexes = map[summary.Query]*bucketIndex{}
	}
	domain := set.Domain(q.Domain)
	for _, p := range slices.Backward(domain.Policies()) {
		if n.indexes[q] == nil && p.Endpoint.ID == q.Policy {
			n.indexes[q] = newBucketIndex(domain, p, n.clients)
		}
	}
	if n.indexes[q] == nil {
		return Client{}, false
	}
	return n.indexes[q].find(n.clients, hash)
}

// labelled returns the client with this label.
func (n *Names) labelled(label string) (Client, bool) {
	if n == nil {
		return Client{}, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	_ = n.load() // as in Find
	return n.clients.labelled(label)
}

// isOnlyLabel tells whether a text is the label of a client, and none of its keys.
func (n *Names) isOnlyLabel(text string) bool {
	c, isLabel := n.labelled(text)
	hasValue := func(e policy.Entry) bool { return e.Value == text }
	return isLabel && c.text != text && !slices.ContainsFunc(slices.Concat(c.keys.pairs, c.columns), hasValue)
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
