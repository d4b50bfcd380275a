package server

import (
	"context"
	"errors"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

// watchResources takes a sample in each step, until ctx ends.
func (s *Server) watchResources(ctx context.Context, port *cappedListener) {
	var r problems.Resources
	for tick := time.Tick(summary.Step); ; {
		now, files, most := time.Now(), openFiles(), maxFiles()
		r.SampledAt, r.MaxFiles = now, most
		r.Memory.Record(now, memoryInUse(), MemoryLimit())
		r.Files.Record(now, int64(files), int64(min(port.limit, most)))
		if port.wasFull.Swap(false) || files >= most {
			r.LastFull = now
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

// MemoryLimit returns Go's memory limit in bytes, or 0 without one.
func MemoryLimit() int64 {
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
