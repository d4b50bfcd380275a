package main

import (
	"context"
	"runtime"
	"runtime/metrics"
	"syscall"
	"time"
)

// A request passes from one goroutine to another four times. If a processor is idle, Go wakes a thread for it each
// time, which then finds nothing to do: a third of all CPU at low load. So under steady, light traffic the service sets
// GOMAXPROCS to 1, and watches closely for the moment when that is not enough. An idle service keeps all processors,
// because it has nothing to save.

const (
	// The time between two looks, with one processor and with all.
	closeWatch = 10 * time.Millisecond
	looseWatch = 50 * time.Millisecond
	// lightLooks is how many looks in a row must find light traffic. After a busy moment it takes calmLooks more.
	lightLooks, calmLooks = 2, 20

	// These are parts of one core. Traffic is light between the first two, and one processor is not enough at the third.
	idleLoad, lightLoad, fullLoad = 0.02, 0.75, 0.85
	// maxDelay is how late a look may be. It is later if a goroutine keeps the processor, or the kernel withholds it.
	maxDelay = 5 * time.Millisecond
	// maxHeap excludes large policy files and many buckets, with which reloads and collections would hold up requests.
	maxHeap = 48 << 20
	// maxWaiting is the number of goroutines waiting for the processor that shows a burst.
	maxWaiting = 48
	// A collection holds up one processor for milliseconds. So much ballast, which is never touched, makes the small heap
	// look larger, and collections rare enough not to show in the 99th percentile.
	ballastBytes = 3 << 20
)

// look is what the process has done since the previous one.
type look struct {
	load  float64 // in cores
	delay time.Duration
	// These are as of now: the live heap in bytes, and the goroutines that wait for a processor.
	heap, waiting uint64
}

// threadPacer decides whether one processor is enough.
type threadPacer struct {
	isSingle bool
	light    int // looks in a row with light traffic
	cooling  int // looks until a busy moment is forgotten
	// With one processor: the load of the last few looks, and that of about a second.
	recent, steady float64
}

func (p *threadPacer) observe(l look) {
	if p.isSingle {
		p.recent += (l.load - p.recent) / 2
		p.steady += (l.load - p.steady) / 100
		if p.recent >= fullLoad || l.delay >= maxDelay || l.waiting >= maxWaiting || l.heap >= maxHeap {
			*p = threadPacer{cooling: calmLooks}
		} else if p.steady <= idleLoad {
			*p = threadPacer{}
		}
		return
	}
	switch {
	case l.load > lightLoad || l.heap >= maxHeap:
		p.light, p.cooling = 0, calmLooks
	case p.cooling > 0:
		p.cooling--
	case l.load < 2*idleLoad:
		p.light = 0
	default:
		p.light++
	}
	if p.light == lightLooks {
		*p = threadPacer{isSingle: true, recent: l.load, steady: l.load}
	}
}

func (p *threadPacer) interval() time.Duration {
	if p.isSingle {
		return closeWatch
	}
	return looseWatch
}

// busySignal announces work that needs all processors. A look would notice it only after requests have waited for it.
type busySignal chan struct{}

func (s busySignal) send() {
	select {
	case s <- struct{}{}:
		runtime.Gosched() // The receiver needs the one processor.
	default:
	}
}

// paceThreads sets GOMAXPROCS until ctx ends. The user must not have set it.
func paceThreads(ctx context.Context, busy busySignal) {
	defer runtime.SetDefaultGOMAXPROCS()
	var p threadPacer
	var ballast []byte
	state := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	timer := time.NewTimer(p.interval())
	for at, used := time.Now(), cpuTime(); ; timer.Reset(p.interval()) {
		wasSingle := p.isSingle
		select {
		case <-ctx.Done():
			return
		case <-busy:
			p = threadPacer{cooling: calmLooks}
		case <-timer.C:
			metrics.Read(state)
			elapsed := time.Since(at)
			p.observe(look{
				load: float64(cpuTime()-used) / float64(elapsed), delay: elapsed - p.interval(),
				heap: state[0].Value.Uint64(), waiting: state[1].Value.Uint64(),
			})
		}
		runtime.KeepAlive(ballast)
		if p.isSingle && !wasSingle {
			ballast = make([]byte, ballastBytes)
			runtime.GOMAXPROCS(1)
		} else if wasSingle && !p.isSingle {
			ballast = nil
			runtime.SetDefaultGOMAXPROCS()
		}
		at, used = time.Now(), cpuTime()
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // It cannot fail with these arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
