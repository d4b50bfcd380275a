package telemetry

import (
	"bytes"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mattn/go-isatty"
	"github.com/rs/zerolog"
)

// NewLogger returns a logger that writes lines of at least level to w, with the time in UTC to the millisecond.
// The format is json, console, or auto for console on a terminal and json elsewhere.
func NewLogger(w io.Writer, format string, level zerolog.Level) zerolog.Logger {
	terminal := isTerminal(w)
	if format == "console" || format == "auto" && terminal {
		w = zerolog.ConsoleWriter{Out: w, TimeFormat: time.TimeOnly, NoColor: !terminal}
	}
	return zerolog.New(w).Level(level).Hook(zerolog.HookFunc(stamp))
}

// stamp gives each line its time. zerolog's own timestamp takes its format from a global.
func stamp(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str(zerolog.TimestampFieldName, time.Now().UTC().Format("2006-01-02T15:04:05.000Z"))
}

func isTerminal(w io.Writer) bool {
	if l, ok := w.(*LogWriter); ok {
		w = l.out
	}
	f, ok := w.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

// logQueue is how many lines wait for a slow reader of the log before new ones are dropped: about a megabyte.
const logQueue = 4096

// LogWriter passes lines on to another writer in the background, so that a log call never waits for the reader of the
// log. Lines that find the queue full, or that cannot be written, are dropped and counted.
//
// zerolog's diode does the same, but notices what it dropped only once the reader goes on, and complains of a collision
// on standard error, which may be what is blocked.
type LogWriter struct {
	out     io.Writer
	lines   chan []byte
	dropped atomic.Uint64
	closing chan struct{}
	closed  chan struct{}
}

// NewLogWriter returns a writer that passes lines on to out until it is closed.
func NewLogWriter(out io.Writer) *LogWriter {
	w := &LogWriter{
		out: out, lines: make(chan []byte, logQueue), closing: make(chan struct{}), closed: make(chan struct{}),
	}
	go w.run()
	return w
}

// Write queues one line. It never fails.
func (w *LogWriter) Write(line []byte) (int, error) {
	select {
	case w.lines <- bytes.Clone(line):
	default:
		w.dropped.Add(1)
	}
	return len(line), nil
}

// Dropped is how many lines were lost.
func (w *LogWriter) Dropped() uint64 { return w.dropped.Load() }

// Close waits until the queue is written, but no longer than timeout. What is logged afterwards is lost.
func (w *LogWriter) Close(timeout time.Duration) {
	close(w.closing)
	select {
	case <-w.closed:
	case <-time.After(timeout):
	}
}

func (w *LogWriter) run() {
	defer close(w.closed)
	for {
		select {
		case line := <-w.lines:
			w.pass(line)
		case <-w.closing:
			for len(w.lines) > 0 {
				w.pass(<-w.lines)
			}
			return
		}
	}
}

func (w *LogWriter) pass(line []byte) {
	if _, err := w.out.Write(line); err != nil {
		w.dropped.Add(1)
	}
}

// linesPerSecond is how many lines a sampler lets pass.
const linesPerSecond = 5

// sampler keeps a flood of similar lines out of the log. It is safe for concurrent use.
type sampler struct {
	mu         sync.Mutex
	began      time.Time // the second in which lines were written
	lines      int
	suppressed int // since the last line
}

// take tells whether a line may be written now, and how many were not since the last one.
func (s *sampler) take(now time.Time) (suppressed int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.began) >= time.Second {
		s.began, s.lines = now, 0
	}
	if s.lines >= linesPerSecond {
		s.suppressed++
		return 0, false
	}
	s.lines++
	suppressed, s.suppressed = s.suppressed, 0
	return suppressed, true
}
