package problems

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

const (
	// A resource is scarce when two samples in a row are above scarceShare of its limit. It stays so until no sample
	// has been above ampleShare for scarcityShownFor.
	scarceShare, ampleShare = 0.8, 0.7
	// scarcityShownFor is shorter than the delay of the alerts, so that one burst pages no one.
	scarcityShownFor = 30 * time.Second
)

// Gauge follows the use of one resource.
type Gauge struct {
	Used  int64 `json:"used"`
	Limit int64 `json:"limit,omitempty"` // 0 if there is none

	scarceSince time.Time // zero unless the resource is scarce
	lastHigh    time.Time // of the last sample above ampleShare
}

func (g *Gauge) exceeds(share float64) bool {
	return g.Limit > 0 && float64(g.Used) > share*float64(g.Limit)
}

// Record takes a sample.
func (g *Gauge) Record(now time.Time, used, limit int64) {
	wasAbove := g.exceeds(scarceShare)
	g.Used, g.Limit = used, limit
	if g.exceeds(ampleShare) {
		g.lastHigh = now
	}
	switch {
	case g.scarceSince.IsZero() && wasAbove && g.exceeds(scarceShare):
		g.scarceSince = now.UTC()
	case now.Sub(g.lastHigh) >= scarcityShownFor:
		g.scarceSince = time.Time{}
	}
}

// Resources is the last sample of what the process uses.
type Resources struct {
	Memory Gauge `json:"memory_bytes"`
	// Files has the limit of the gRPC port, which is reached before that of the process.
	Files Gauge `json:"open_files"`

	// MaxFiles is the limit of the process.
	MaxFiles int `json:"-"`

	SampledAt time.Time `json:"-"`
	// LastFull is the time of the last sample at which new connections had to wait.
	LastFull time.Time `json:"-"`
}

func (f *findings) addMemory(s *Snapshot) {
	memory := s.Resources.Memory
	if memory.scarceSince.IsZero() {
		return
	}
	f.add(summary.Problem{
		Kind: "memory", Severity: summary.Warning, Title: "memory is nearly used up", Since: memory.scarceSince,
		Why: "Near the limit, garbage collection takes the CPU. Beyond the container's limit, the replica is killed.",
		Details: []string{fmt.Sprintf("%d of %d MiB cannot be freed (%s)",
			memory.Used>>20, memory.Limit>>20, memoryUsers(s))},
		Remedy: "Raise the memory limit of the container, and GOMEMLIMIT if it is set. More replicas help against " +
			"calls in flight. They do not help against connections, because each proxy connects to all replicas.",
		Page: "operate/sizing.md#memory-limit",
	})
}

// memoryUsers lists the numbers with which a replica's memory grows.
func memoryUsers(s *Snapshot) string {
	var policies, overrides, buckets int
	for _, d := range s.Files.Domains {
		policies += d.Policies
	}
	for _, o := range s.Overrides {
		overrides += o.Active + o.Expired
	}
	for _, a := range s.Quotas.Assigned {
		buckets += a.Buckets
	}
	if s.Memory != nil {
		buckets += s.Memory.Buckets
	}
	var users []string
	add := func(count int, what string) {
		if count > 0 {
			users = append(users, what+": "+humanize.Comma(int64(count)))
		}
	}
	add(int(s.Resources.Files.Used), "connections and files")
	add(s.InFlight, "calls in flight")
	add(buckets, "buckets")
	add(policies, "policies")
	add(overrides, "overrides")
	return strings.Join(users, "; ")
}

func (f *findings) addOpenFiles(r Resources) {
	p := summary.Problem{
		Kind: "open_files", Severity: summary.Warning, Title: "the limit of open files is nearly reached",
		Why: "Each connection takes a file. At the limit, further proxies cannot connect.", Since: r.Files.scarceSince,
		Remedy: "Raise the hard limit of open files (ulimit -Hn, LimitNOFILE), and restart the replica. More " +
			"replicas do not help: each proxy connects to all. If you have few proxies, find the client that connects.",
		Page: "operate/sizing.md#connections",
	}
	if r.Files.Used > 0 {
		p.Details = []string{fmt.Sprintf("%s files are open. The limit is %s, of which the gRPC port may use %s",
			humanize.Comma(r.Files.Used), humanize.Comma(int64(r.MaxFiles)), humanize.Comma(r.Files.Limit))}
	}
	switch {
	case !r.LastFull.IsZero() && r.SampledAt.Sub(r.LastFull) < scarcityShownFor:
		p.Severity, p.Title = summary.Failure, "the limit of open files is reached"
		p.Why = "New connections wait. A proxy that can connect to no replica applies the fail modes, and no denylist."
	case r.Files.scarceSince.IsZero():
		return
	}
	f.add(p)
}
