package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	// A resource is scarce when two samples in a row are above scarceShare of its limit. It stays so until no sample
	// has been above ampleShare for scarcityShownFor.
	scarceShare, ampleShare = 0.8, 0.7
	// scarcityShownFor is shorter than the delay of the alerts, so that one burst pages no one.
	scarcityShownFor = 30 * time.Second
)

// gauge follows the use of one resource.
type gauge struct {
	Used  int64 `json:"used"`
	Limit int64 `json:"limit,omitempty"` // 0 if there is none

	scarceSince time.Time // zero unless the resource is scarce
	lastHigh    time.Time // of the last sample above ampleShare
}

func (g *gauge) exceeds(share float64) bool {
	return g.Limit > 0 && float64(g.Used) > share*float64(g.Limit)
}

func (g *gauge) record(now time.Time, used, limit int64) {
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

// resources is the last sample of what the process uses.
type resources struct {
	Memory gauge `json:"memory_bytes"`
	// Files has the limit of the gRPC port, which is reached before that of the process.
	Files gauge `json:"open_files"`

	sampledAt time.Time
	lastFull  time.Time // of the last sample at which new connections had to wait
}

// watchResources takes a sample in each step, until ctx ends.
func (s *Server) watchResources(ctx context.Context, port *cappedListener) {
	var r resources
	for tick := time.Tick(summary.Step); ; {
		now, files, most := time.Now(), openFiles(), maxFiles()
		r.sampledAt = now
		r.Memory.record(now, memoryInUse(), memoryLimit())
		r.Files.record(now, int64(files), int64(min(port.limit, most)))
		if port.wasFull.Swap(false) || files >= most {
			r.lastFull = now
		}
		s.resources.Store(new(r))
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// memoryInUse returns the bytes that the garbage collector cannot free: the heap that was live in its last cycle, the
// stacks, and the runtime's own data. The size of the process says little, because garbage may grow up to the limit.
func memoryInUse() int64 {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	live, total, wholeHeap := samples[0], samples[1], samples[2:]
	used := total.Value.Uint64() + live.Value.Uint64()
	for _, part := range wholeHeap {
		used -= part.Value.Uint64()
	}
	return int64(used)
}

// memoryLimit returns Go's memory limit, or 0 without one.
func memoryLimit() int64 {
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 {
		return limit
	}
	return 0
}

// openFiles returns how many file descriptors are in use, or 0 on a system without /proc.
func openFiles() int {
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	open, err := self.FileDescriptorsLen()
	if errors.Is(err, syscall.EMFILE) { // Before Linux 6.2, counting them takes one more.
		return maxFiles()
	}
	return open
}

func (f *findings) addMemory(page *statePage, status policy.Status) {
	memory := page.Resources.Memory
	if memory.scarceSince.IsZero() {
		return
	}
	f.add(summary.Problem{
		Kind: "memory", Severity: summary.Warning, Title: "memory is nearly used up", Since: memory.scarceSince,
		Why: "Near the limit, garbage collection takes the CPU. Beyond the container's limit, the replica is killed.",
		Details: []string{fmt.Sprintf("%d of %d MiB cannot be freed (%s)",
			memory.Used>>20, memory.Limit>>20, memoryUsers(page, status))},
		Remedy: "Raise the memory limit of the container, and GOMEMLIMIT if it is set. More replicas help against " +
			"calls in flight. They do not help against connections, because each proxy connects to all replicas.",
		Page: "operate/sizing.md#memory-limit",
	})
}

// memoryUsers lists the numbers with which a replica's memory grows.
func memoryUsers(page *statePage, status policy.Status) string {
	var policies, overrides, buckets int
	for _, d := range status.Domains {
		policies += d.Policies
	}
	for _, o := range page.Overrides {
		overrides += o.Active + o.Expired
	}
	for _, a := range page.Quotas.Assigned {
		buckets += a.Buckets
	}
	if page.Memory != nil {
		buckets += page.Memory.Buckets
	}
	var users []string
	add := func(count int, what string) {
		if count > 0 {
			users = append(users, what+": "+chart.Grouped(count))
		}
	}
	add(int(page.Resources.Files.Used), "connections and files")
	add(page.InFlight, "calls in flight")
	add(buckets, "buckets")
	add(policies, "policies")
	add(overrides, "overrides")
	return strings.Join(users, "; ")
}

func (f *findings) addOpenFiles(r resources) {
	p := summary.Problem{
		Kind: "open_files", Severity: summary.Warning, Title: "the limit of open files is nearly reached",
		Why: "Each connection takes a file. At the limit, further proxies cannot connect.", Since: r.Files.scarceSince,
		Remedy: "Raise the hard limit of open files (ulimit -Hn, LimitNOFILE), and restart the replica. More " +
			"replicas do not help: each proxy connects to all. If you have few proxies, find the client that connects.",
		Page: "operate/sizing.md#connections",
	}
	if r.Files.Used > 0 {
		p.Details = []string{fmt.Sprintf("%s files are open. The limit is %s, of which the gRPC port may use %s",
			chart.Grouped(int(r.Files.Used)), chart.Grouped(maxFiles()), chart.Grouped(int(r.Files.Limit)))}
	}
	switch {
	case !r.lastFull.IsZero() && r.sampledAt.Sub(r.lastFull) < scarcityShownFor:
		p.Severity, p.Title = summary.Failure, "the limit of open files is reached"
		p.Why = "New connections wait. A proxy that can connect to no replica applies the fail modes, and no denylist."
	case r.Files.scarceSince.IsZero():
		return
	}
	f.add(p)
}
