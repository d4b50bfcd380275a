package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/explain/console"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
)

type topCmd struct {
	Replicas []string `arg:"" name:"ADMIN" help:"Admin address of the replicas: host:port, unix:PATH or a URL. A DNS name stands for all its addresses."`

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
"acme", or KEY=VALUE pairs, such as "tenant=acme user=7". A label after a tab is shown in its place. The file can also
be CSV, with the value in the first column and the label in the second.`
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
	return errors.Join(unreachable, result.write(s.out, c.Policy))
}

// collect merges the replicas that answer. The error names the others.
func (c *topCmd) collect() (topResult, error) {
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	answers := summary.Ask(ctx, c.Replicas, func(ctx context.Context, p summary.Port) (r top.Report, err error) {
		if err = p.Get(ctx, "/top", &r); err == nil && r.Replica == "" {
			err = summary.ErrNoReplica
		}
		return r, err
	})
	result := topResult{Unreachable: []string{}}
	var distinct []top.Report
	var errs []error
	for _, a := range answers {
		if a.Err != nil {
			errs = append(errs, fmt.Errorf("%s is not included: %w", a.Port.Name, a.Err))
			result.Unreachable = append(result.Unreachable, a.Port.Name)
		} else if !slices.ContainsFunc(distinct, func(r top.Report) bool { return r.Replica == a.Value.Replica }) {
			distinct, result.Replicas = append(distinct, a.Value), append(result.Replicas, a.Port.Name)
		}
	}
	result.Report = top.Merge(distinct, c.Rows)
	return result, errors.Join(errs...)
}

// write prints the lists. policy is that of --policy.
func (r *topResult) write(out io.Writer, policy string) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "Since %s UTC, from %d of %d replicas.\n",
		r.Since.UTC().Format(time.TimeOnly), len(r.Replicas), len(r.Replicas)+len(r.Unreachable))
	if r.Incomplete {
		fmt.Fprintln(table, "Too many policies are active: the quieter ones are missing or undercounted.")
	}
	switch {
	case len(r.Lists) == 0 && policy != "":
		fmt.Fprintf(table, "No policy named %q has charged or denied anything. Leave out --policy to see all.\n", policy)
	case len(r.Lists) == 0:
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
	names, err := console.OpenNames(c.Names)
	if err != nil {
		return fmt.Errorf("--names: %w", err)
	}
	set, err := loadLimits(s, limitFiles(), c.Policies)
	if err != nil {
		return err
	}
	for _, l := range lists {
		for i, b := range l.Buckets {
			client, _ := names.Find(set, summary.Query{Domain: l.Domain, Policy: l.EndpointID}, b.Hash)
			l.Buckets[i].Descriptor = client.Descriptor
		}
	}
	if warning := names.Warning(set, &top.Report{Lists: lists}); warning != "" {
		fmt.Fprintln(s.err, "warning:", warning)
	}
	return nil
}
