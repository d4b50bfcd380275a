package main

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/server/describe"
)

type checkCmd struct {
	Files []string `arg:"" name:"FILE" help:"Policy file, or directory of *.yaml and *.yml files."`
}

// Help implements kong.HelpProvider.
func (checkCmd) Help() string {
	return `Reads the files as serve does and shows what they enforce. If anything is wrong it ends with exit code 1 and
prints every error: its position, what is wrong and what would be right. Check all files of a domain together, or
their directory. Files of envoyproxy/ratelimit can be checked as well. Warnings do not change the exit code.

  ratelimit check policies/
  ratelimit check policies/*.yaml && git commit`
}

// Run prints a table of the policies, or every mistake.
func (c *checkCmd) Run(s *streams) error {
	set, err := loadLimits(s, limitFiles(), c.Files)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(s.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "DOMAIN\tENDPOINT\tDESCRIPTOR\tLIMIT\tWITHOUT REDIS\tCOST\tVERSION\tWHERE")
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			t := describe.Policy(p)
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s:%d\n", name, t.EndpointID, cmp.Or(t.Match, t.Descriptor),
				t.Limit, t.WithoutRedis, cmp.Or(t.Cost, "any"), t.Version, t.File, t.Line)
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for _, name := range set.Domains() {
		d := set.Domain(name)
		if all, expired := d.CountOverrides(time.Now()); all > 0 {
			fmt.Fprintf(s.out, "%s has %d overrides, of which %d have expired.\n", name, all, expired)
		}
		for _, w := range d.Warnings() {
			fmt.Fprintf(s.out, "warning: %v\n", w)
		}
		if len(d.ShardBy()) == 0 {
			continue
		}
		fmt.Fprintf(s.out, "\n%s is sharded by %s: in a Redis Cluster, buckets that agree in it share a slot.\n",
			name, strings.Join(d.ShardBy(), ", "))
		for _, p := range d.Policies() {
			if why := p.OwnSlot(); why != "" {
				fmt.Fprintf(s.out, "note: %s:%d: %s has slots of its own: %s\n", p.File, p.Line, p.Endpoint.ID, why)
			}
		}
	}
	return nil
}
