package load_test

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/load"
)

// flagsAtFault finds the flags that err, as Run returns it, names.
func flagsAtFault(err error) []string {
	var found []string
	switch e := err.(type) { //nolint:errorlint // it takes joined errors apart itself
	case nil:
	case *load.FlagError:
		found = append(found, e.Flag)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			found = append(found, flagsAtFault(inner)...)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func TestConfig_NamesTheFlagAtFault(t *testing.T) {
	tests := map[string]struct {
		change func(*load.Config)
		want   []string
	}{
		"nothing to ask":            {func(c *load.Config) { c.Domain, c.Descriptors = "", nil }, []string{"--domain", "KEY=VALUE"}},
		"nobody to ask":             {func(c *load.Config) { c.Target = "" }, []string{"--target"}},
		"an empty descriptor":       {func(c *load.Config) { c.Descriptors = append(c.Descriptors, nil) }, []string{"KEY=VALUE"}},
		"an entry without a key":    {func(c *load.Config) { c.Descriptors[0][0].Key = "" }, []string{"KEY=VALUE"}},
		"keys that nothing shows":   {func(c *load.Config) { c.Keys = 10 }, []string{"--keys"}},
		"no such distribution":      {func(c *load.Config) { c.Dist = 9 }, []string{"--dist"}},
		"no end":                    {func(c *load.Config) { c.Requests = 0 }, []string{"--duration"}},
		"a backlog without a rate":  {func(c *load.Config) { c.Backlog = 10 }, []string{"--backlog"}},
		"a rate that is none":       {func(c *load.Config) { c.Rate = math.NaN() }, []string{"--rate"}},
		"a ramp beyond the end":     {func(c *load.Config) { c.Ramp, c.Duration = time.Minute, time.Second }, []string{"--ramp"}},
		"too many workers":          {func(c *load.Config) { c.Connections, c.Streams = 1000, 1000 }, []string{"--streams"}},
		"negative numbers":          {func(c *load.Config) { c.Connections, c.Timeout, c.Hits = -1, -1, 0 }, []string{"--connections", "--timeout"}},
		"no such process":           {func(c *load.Config) { c.PIDs = []int{math.MaxInt32} }, []string{"--pid"}},
		"a negative limit":          {func(c *load.Config) { c.Limit = &load.Limit{PerSecond: -1} }, []string{"--limit"}},
		"a fault at once":           {func(c *load.Config) { c.Fault = fault(0, 0) }, []string{"--fault-at"}},
		"a fault after the end":     {func(c *load.Config) { c.Duration, c.Fault = time.Second, fault(time.Second, 0) }, []string{"--fault-at"}},
		"a fault that does not end": {func(c *load.Config) { c.Duration, c.Fault = 2*time.Second, fault(time.Second, time.Second) }, []string{"--fault-for"}},
		"a fault that is none":      {func(c *load.Config) { c.Fault = &load.Fault{At: 1} }, []string{"--fault"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			cfg := small(listenAt(t, "tcp", "127.0.0.1:0"))
			tt.change(&cfg)
			_, err := load.Run(t.Context(), cfg)
			if diff := cmp.Diff(tt.want, flagsAtFault(err)); diff != "" {
				t.Errorf("%v: flags at fault (-want +got):\n%s", err, diff)
			}
		})
	}
}

func fault(at, lasting time.Duration) *load.Fault {
	return &load.Fault{At: at, For: lasting, Begin: func(context.Context) error { return nil }}
}
