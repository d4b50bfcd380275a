package load

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/prometheus/procfs"
)

// What a histogram can tell apart: 1 us to 1 hour in nanoseconds, to three digits. Longer counts as an hour.
const (
	shortest = int64(time.Microsecond)
	longest  = int64(time.Hour)
	digits   = 3
)

// maxReasons bounds how many different reasons a shard counts, in case a service puts an identity there.
const (
	maxReasons = 64
	manyMore   = "(other)"
)

// result is what an answer means to the caller.
type result uint8

const (
	admitted result = iota // indexes tally.answers
	overLimit
	failed
	unanswered
	results
)

func (v result) String() string { return [...]string{"OK", "OVER_LIMIT", "error", "unanswered"}[v] }

// outcome is the end of one request.
type outcome struct {
	result result
	// reason is the decision in the answer, or the overall or gRPC code; valid until the next request of its worker.
	reason []byte
	// ordinary is an answer that the service gives while nothing is broken: no error, and not degraded.
	ordinary bool
	// cause is the cause in the answer, and is valid as long as reason.
	cause []byte
	// due is when the request should have been sent, sent when it was, and answered when it ended, since the start.
	due, sent, answered time.Duration
}

// shard has the results of some of the workers. There are a few shards for each core: histograms for each of a thousand
// workers would take 200 MB, and one for all would make them wait for each other.
type shard struct {
	mu      sync.Mutex
	tallies [phases]tally
	delays  *hdrhistogram.Histogram // of sending, in an open loop
	recent  recent
	// lastAnswer is when the last request was answered, lastAdmitted when one was admitted.
	lastAnswer, lastAdmitted time.Duration
	// firstOrdinary and lastUnordinary are the answers after the end of the fault; 0 if none.
	firstOrdinary, lastUnordinary time.Duration
}

// recent is what happened since the last progress report.
type recent struct {
	answered, overLimit, errors int64
	worst                       time.Duration
}

// tally counts the answers of one phase.
type tally struct {
	latency   *hdrhistogram.Histogram
	worst     time.Duration
	answers   [results]map[string]*int64
	degraded  int64
	unmatched int64
}

func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(shortest, longest, digits) }

func newShard(cfg Config) *shard {
	s := &shard{}
	for p := range s.tallies {
		if p == int(before) || cfg.Fault != nil {
			s.tallies[p] = newTally()
		}
	}
	if cfg.Rate > 0 {
		s.delays = newHistogram()
	}
	return s
}

func newTally() tally {
	t := tally{latency: newHistogram()}
	for v := range t.answers {
		t.answers[v] = make(map[string]*int64)
	}
	return t
}

// add counts a request whose answer came in phase p; measured is false in the warm-up and keeps it out of the report.
func (s *shard) add(o outcome, p phase, measured bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recent.add(o)
	if o.result != unanswered {
		s.lastAnswer = max(s.lastAnswer, o.answered)
	}
	if o.result == admitted {
		s.lastAdmitted = max(s.lastAdmitted, o.answered)
	}
	if !measured {
		return
	}
	s.tallies[p].add(o)
	if s.delays != nil {
		record(s.delays, o.sent-o.due)
	}
}

// recovery notes an answer that came after the end of the fault.
func (s *shard) recovery(o outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !o.ordinary:
		s.lastUnordinary = max(s.lastUnordinary, o.answered)
	case s.firstOrdinary == 0 || o.answered < s.firstOrdinary:
		s.firstOrdinary = o.answered
	}
}

// merge adds what another shard recorded. It is for the end of the run, when nobody writes to either.
func (s *shard) merge(o *shard) {
	for p := range s.tallies {
		s.tallies[p].merge(&o.tallies[p])
	}
	if s.delays != nil {
		s.delays.Merge(o.delays)
	}
	s.lastAnswer, s.lastAdmitted = max(s.lastAnswer, o.lastAnswer), max(s.lastAdmitted, o.lastAdmitted)
	if s.firstOrdinary == 0 || o.firstOrdinary > 0 && o.firstOrdinary < s.firstOrdinary {
		s.firstOrdinary = o.firstOrdinary
	}
	s.lastUnordinary = max(s.lastUnordinary, o.lastUnordinary)
}

// takeRecent returns what happened since it was last called.
func (s *shard) takeRecent() recent {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.recent
	s.recent = recent{}
	return taken
}

func (l *recent) add(o outcome) {
	l.answered++
	l.worst = max(l.worst, o.answered-o.due)
	switch o.result {
	case overLimit:
		l.overLimit++
	case failed, unanswered:
		l.errors++
	case admitted, results:
	}
}

func (l *recent) merge(o recent) {
	l.answered += o.answered
	l.overLimit += o.overLimit
	l.errors += o.errors
	l.worst = max(l.worst, o.worst)
}

func (t *tally) add(o outcome) {
	latency := o.answered - o.due
	record(t.latency, latency)
	t.worst = max(t.worst, latency)
	if !o.ordinary && o.result <= overLimit {
		t.degraded++
	}
	if string(o.cause) == causeUnmatched {
		t.unmatched++
	}
	*t.counter(o.result, o.reason)++
}

func (t *tally) counter(v result, reason []byte) *int64 {
	known := t.answers[v]
	if n, ok := known[string(reason)]; ok { // does not allocate
		return n
	}
	if len(known) >= maxReasons {
		reason = []byte(manyMore)
	}
	n, ok := known[string(reason)]
	if !ok {
		n = new(int64)
		known[string(reason)] = n
	}
	return n
}

// merge adds what another tally counted.
func (t *tally) merge(o *tally) {
	if o.latency == nil {
		return
	}
	t.latency.Merge(o.latency)
	t.worst = max(t.worst, o.worst)
	t.degraded += o.degraded
	t.unmatched += o.unmatched
	for v := range o.answers {
		for reason, n := range o.answers[v] {
			*t.counter(result(v), []byte(reason)) += *n
		}
	}
}

// count is the number of requests that ended with v.
func (t *tally) count(v result) (sum int64) {
	for _, n := range t.answers[v] {
		sum += *n
	}
	return sum
}

func (t *tally) list() []Answer {
	list := []Answer{}
	for v := range t.answers {
		for reason, n := range t.answers[v] {
			list = append(list, Answer{Answer: result(v).String(), Reason: reason, Requests: *n})
		}
	}
	slices.SortFunc(list, compareAnswers)
	return list
}

func record(h *hdrhistogram.Histogram, d time.Duration) {
	// Within these bounds RecordValue has no error to return.
	_ = h.RecordValue(min(max(int64(d), 0), longest))
}

// Observation is one request and what came back for it, told while the run goes on.
type Observation struct {
	// Due is when the request should have been sent, Sent when it was, Answered when it ended. They carry the monotonic
	// clock, so that their differences are exact.
	Due, Sent, Answered time.Time
	// Answer and Reason are those that an Answer of the report counts it under.
	Answer, Reason string
	// Cause is that of the answer's dynamic metadata, or empty.
	Cause string
}

// observation turns an outcome into what the observer is told.
func (r *runner) observation(o outcome) Observation {
	return Observation{
		Due: r.started.Add(o.due), Sent: r.started.Add(o.sent), Answered: r.started.Add(o.answered),
		Answer: o.result.String(), Reason: string(o.reason), Cause: string(o.cause),
	}
}

// progressInterval is the time between two calls of Config.OnProgress.
const progressInterval = 500 * time.Millisecond

// Progress describes a run while it goes on.
type Progress struct {
	// Elapsed is the time since the start, warm-up included.
	Elapsed time.Duration
	// Total is when the run ends; 0 if only the number of requests bounds it.
	Total time.Duration
	// WarmingUp tells that what is sent now will not be reported.
	WarmingUp bool
	// FaultActive tells that the fault has begun and not ended.
	FaultActive bool
	// Answered is the number of requests that ended so far, warm-up included.
	Answered int64
	// PerSecond is the rate of requests that ended since the last call.
	PerSecond float64
	// OverLimit and Errors count the answers of their kind since the last call.
	OverLimit, Errors int64
	// Worst is the longest latency since the last call.
	Worst time.Duration
}

// reportProgress calls Config.OnProgress with what happened since it was last called.
func (r *runner) reportProgress() {
	var sum recent
	for _, s := range r.shards {
		sum.merge(s.takeRecent())
	}
	now := r.since()
	r.answered += sum.answered
	r.cfg.OnProgress(Progress{
		Elapsed:     now,
		Total:       r.total(),
		WarmingUp:   !r.measured(now),
		FaultActive: r.fault.active(),
		Answered:    r.answered,
		PerSecond:   ratio(float64(sum.answered), (now - r.lastProgress).Seconds()),
		OverLimit:   sum.overLimit,
		Errors:      sum.errors,
		Worst:       sum.worst,
	})
	r.lastProgress = now
}

// tick is the unit of times in /proc/PID/stat: USER_HZ is 100 on every Linux architecture that Go runs on.
const tick = 10 * time.Millisecond

// CPU is the processor time that a process used between the end of the warm-up and the last request.
type CPU struct {
	PID int `json:"pid"`
	// Name is the name of the program.
	Name string `json:"name"`
	// Gone is true if the process ended before the run did; the times are 0 then.
	Gone bool `json:"gone"`
	// Seconds is user and system time of all threads, in steps of 0.01 s.
	Seconds float64 `json:"cpu_seconds"`
	// Cores is Seconds for each second of the run.
	Cores float64 `json:"cpu_cores"`
	// MicrosecondsPerRequest is Seconds divided by the reported requests, in microseconds.
	MicrosecondsPerRequest float64 `json:"cpu_microseconds_per_request"`
}

// meter measures the CPU time of processes. This process is last, where the system reports it.
type meter struct {
	processes []process
	err       error
	from, to  time.Time
}

type process struct {
	pid        int
	name       string
	begin, end time.Duration
	gone       bool
}

// newMeter checks that the processes exist.
func newMeter(pids []int) (*meter, error) {
	m := &meter{}
	var faults []error
	for _, pid := range pids {
		name, _, err := ProcessTime(pid)
		if err != nil {
			faults = append(faults, &FlagError{Flag: "--pid", Problem: fmt.Sprintf("process %d: %v", pid, err)})
		}
		m.processes = append(m.processes, process{pid: pid, name: name})
	}
	if name, _, err := ProcessTime(os.Getpid()); err == nil {
		m.processes = append(m.processes, process{pid: os.Getpid(), name: name})
	}
	return m, errors.Join(faults...)
}

// begin notes the times at the start.
func (m *meter) begin() {
	m.from = time.Now()
	for i := range m.processes {
		p := &m.processes[i]
		p.begin = m.read(p)
	}
}

// finish notes the times at the end, once, and returns what went wrong.
func (m *meter) finish() error {
	if !m.to.IsZero() || m.from.IsZero() {
		return m.err
	}
	m.to = time.Now()
	for i := range m.processes {
		p := &m.processes[i]
		p.end = m.read(p)
	}
	return m.err
}

// read is the time that p used so far. That a process is gone is no error: it may be the fault.
func (m *meter) read(p *process) time.Duration {
	name, used, err := ProcessTime(p.pid)
	if errors.Is(err, fs.ErrNotExist) || err == nil && name != p.name {
		p.gone = true
		return 0
	}
	m.err = errors.Join(m.err, err)
	return used
}

// list is what each process used, for that many requests.
func (m *meter) list(requests int64) []CPU {
	list := []CPU{}
	seconds := m.to.Sub(m.from).Seconds()
	for _, p := range m.processes {
		c := CPU{PID: p.pid, Name: p.name, Gone: p.gone}
		if !p.gone && seconds > 0 {
			c.Seconds = (p.end - p.begin).Seconds()
			c.Cores = c.Seconds / seconds
			c.MicrosecondsPerRequest = ratio(c.Seconds*1e6, float64(requests))
		}
		list = append(list, c)
	}
	return list
}

// ProcessTime returns the program's name and the processor time of a process, from /proc.
func ProcessTime(pid int) (name string, used time.Duration, err error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return "", 0, err
	}
	stat, err := p.Stat()
	return stat.Comm, time.Duration(stat.UTime+stat.STime) * tick, err
}

// ratio is a/b, and 0 if there is no b.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}
