package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

type topCmd struct {
	Replicas []string `arg:"" name:"ADMIN" help:"Admin address of each replica: host:port, unix:PATH or a URL."`

	Names    string        `placeholder:"FILE" help:"Clients to show by name, one per line. Needs --policies."`
	Policies []string      `sep:"none" placeholder:"PATH" help:"Policy file or directory that the replicas run with. Repeatable."`
	Policy   string        `env:"-" placeholder:"ID" help:"Show only this policy."`
	Rows     int           `short:"n" default:"10" help:"Buckets in each list."`
	JSON     bool          `name:"json" help:"Print JSON."`
	Timeout  time.Duration `default:"5s" placeholder:"TIME" help:"How long to wait for a replica (${default})."`
}

// Help implements kong.HelpProvider.
func (topCmd) Help() string {
	return `Adds up the last five minutes of replicas that run with --top. Exit code 1 if a replica cannot be read; the
others are still shown.

  ratelimit top 10.0.0.1:9090 10.0.0.2:9090
  ratelimit top 10.0.0.1:9090 10.0.0.2:9090 --policies policies/ --names tenants.txt

The service knows only hashes. The names are hashed locally and never sent. A line of the file is one value, such as
"acme", or KEY=VALUE pairs, such as "tenant=acme user=7".`
}

// topResult is what --json prints.
type topResult struct {
	top.Report
	Replicas    []string `json:"replicas"`
	Unreachable []string `json:"unreachable"`
}

// Run reads the replicas and prints their merged lists.
func (c *topCmd) Run(s *streams) error {
	if err := errors.Join(
		between("--rows", c.Rows, 1, top.MaxBuckets), between("--timeout", c.Timeout, time.Millisecond, time.Hour),
		refuse(c.Names != "" && cmp.Or(c.Policies...) == "", "--names: needs --policies"),
	); err != nil {
		return &usageError{command: "top", err: err}
	}
	result, unreachable := c.collect()
	if len(result.Replicas) == 0 {
		return unreachable
	}
	result.Lists = slices.DeleteFunc(result.Lists, func(l top.List) bool {
		return c.Policy != "" && l.EndpointID != c.Policy
	})
	if c.Names != "" {
		if err := c.resolve(s, result.Lists); err != nil {
			return errors.Join(unreachable, err)
		}
	}
	if c.JSON {
		return errors.Join(unreachable, json.NewEncoder(s.out).Encode(result))
	}
	return errors.Join(unreachable, result.write(s.out))
}

// collect merges the replicas that answer. The error names the others.
func (c *topCmd) collect() (topResult, error) {
	reports, errs := make([]top.Report, len(c.Replicas)), make([]error, len(c.Replicas))
	var readers sync.WaitGroup
	for i, address := range c.Replicas {
		readers.Go(func() { errs[i] = c.read(address, &reports[i]) })
	}
	readers.Wait()
	result := topResult{Unreachable: []string{}}
	var distinct []top.Report
	for i, address := range c.Replicas {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s is not included: %w", address, errs[i])
			result.Unreachable = append(result.Unreachable, address)
		} else if !slices.ContainsFunc(distinct, func(r top.Report) bool { return r.Replica == reports[i].Replica }) {
			distinct, result.Replicas = append(distinct, reports[i]), append(result.Replicas, address)
		}
	}
	result.Report = top.Merge(distinct, c.Rows)
	return result, errors.Join(errs...)
}

// read fetches /top of one replica.
func (c *topCmd) read(address string, into *top.Report) error {
	transport := &http.Transport{DisableKeepAlives: true}
	if path, ok := strings.CutPrefix(address, server.UnixPrefix); ok {
		address = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
	}
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(address, "/")+"/top", nil)
	if err != nil {
		return err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // Without it, the status is still reported.
		return fmt.Errorf("HTTP %d: %q", resp.StatusCode, strings.TrimSpace(string(text)))
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(into); err != nil {
		return fmt.Errorf("reading /top: %w", err)
	}
	return refuse(into.Replica == "", "this is not the admin port of a rate limit service")
}

func (r *topResult) write(out io.Writer) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "Since %s UTC, from %d of %d replicas.\n",
		r.Since.UTC().Format(time.TimeOnly), len(r.Replicas), len(r.Replicas)+len(r.Unreachable))
	if r.Incomplete {
		fmt.Fprintln(table, "Too many policies are active: the quieter ones are missing or undercounted.")
	}
	if len(r.Lists) == 0 {
		fmt.Fprintln(table, "Nothing was charged or denied.")
	}
	for _, l := range r.Lists {
		fmt.Fprintf(table, "\n%s in %s: %s\n", l.EndpointID, l.Domain, l.Kind.Title())
		buckets := l.Reliable()
		if len(buckets) == 0 {
			fmt.Fprintf(table, "  No bucket has more than %d of %d %s.\n", l.Largest(), l.Total, l.Kind.Unit())
			continue
		}
		fmt.Fprintf(table, "  %s\tAT MOST\tSHARE\tBUCKET\n", strings.ToUpper(l.Kind.Unit()))
		for _, b := range buckets {
			fmt.Fprintf(table, "  %d\t%d\t%.1f%%\t%s\n",
				b.Count, b.AtMost, 100*float64(b.Count)/float64(l.Total), cmp.Or(b.Descriptor, b.Hash))
		}
	}
	return table.Flush()
}

// resolve sets the descriptor of each bucket that belongs to a client in the file.
func (c *topCmd) resolve(s *streams, lists []top.List) error {
	clients, err := readClients(c.Names)
	if err != nil {
		return fmt.Errorf("--names: %w", err)
	}
	set, err := loadLimits(s, limitFiles(), c.Policies)
	if err != nil {
		return err
	}
	wanted := map[[2]string][]*top.Bucket{} // by domain and policy
	for _, l := range lists {
		id := [2]string{l.Domain, l.EndpointID}
		for i := range l.Buckets {
			wanted[id] = append(wanted[id], &l.Buckets[i])
		}
	}
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			if buckets := wanted[[2]string{name, p.Endpoint.ID}]; len(buckets) > 0 {
				names := bucketNames(set.Domain(name), p, clients)
				for _, b := range buckets {
					b.Descriptor = names[b.Hash]
				}
			}
		}
	}
	return nil
}

// readClients returns the entries of each line. The whole line is also an entry without a key, because a single value
// may contain "=".
func readClients(path string) (clients [][]policy.Entry, err error) {
	text, err := os.ReadFile(path)
	for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			pairs, _ := describe.ParseDescriptor(strings.Fields(line)) // A line without pairs is valid.
			clients = append(clients, append([]policy.Entry{{Value: line}}, pairs...))
		}
	}
	return clients, err
}

// bucketNames returns the names of the clients' buckets in a policy, by hash.
func bucketNames(domain *policy.Domain, p *policy.Policy, clients [][]policy.Entry) map[string]string {
	unescape, dropEscaped := strings.NewReplacer(`\\`, `\`, `\*`, `*`), strings.NewReplacer(`\\`, "", `\*`, "")
	var entries []policy.Entry
	var open []int // the entries whose values have buckets of their own
	for i, m := range p.Pattern {
		entries = append(entries, policy.Entry{Key: m.Key(), Value: unescape.Replace(m.Value())})
		if !m.Shared() && strings.Contains(dropEscaped.Replace(m.Value()), "*") {
			open = append(open, i)
		}
	}
	if len(open) == 0 {
		return map[string]string{top.Hash(p.BucketKey(entries)): p.Pattern.String()}
	}
	names := map[string]string{}
	for _, client := range clients {
		var pairs []string
		for _, i := range open {
			e := &entries[i]
			e.Value = cmp.Or(policy.ValueOf(client, e.Key), client[0].Value)
			pairs = append(pairs, e.Key+"="+e.Value)
		}
		for _, m := range evaluator.Lookup(domain, entries) {
			if m.Policy == p {
				names[top.Hash(cmp.Or(m.Tokens.Key, m.Slots.Key))] = strings.Join(pairs, " ")
			}
		}
	}
	return names
}
