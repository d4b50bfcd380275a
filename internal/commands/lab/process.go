package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// tailSize is how much of a process' last output errors quote, in bytes.
const tailSize = 8 << 10

// ErrExited means that a process ended by itself although it was meant to run.
var ErrExited = errors.New("process ended")

// Command says what to run. Path is required.
type Command struct {
	// Name is what errors call the process; the default is Path.
	Name string
	// Path is the program, with a slash in it or found on PATH.
	Path string
	// Args are its arguments without the program's name.
	Args []string
	// Env are variables, name=value, added to this process' own, of which those whose names begin with Drop are left
	// out; by default none are.
	Env  []string
	Drop string
	// LogFile is a file that everything which the process prints is appended to. By default it has no name, and only
	// Process.Log reads it.
	LogFile string
	// Stdout receives the standard output instead of the log; nil for the log.
	Stdout io.Writer
	// Grace is how long Stop waits after SIGTERM before it kills; the default is 10 s.
	Grace time.Duration
}

// Process is a running program. Make one with Start; the caller must Stop it.
type Process struct {
	name  string
	grace time.Duration
	cmd   *exec.Cmd
	log   *os.File // Closed when the Process is no longer used: Log works after the end.
	begin int64    // Where in log this process began.
	done  chan struct{}
}

// Start runs the program in a process group of its own, so that Ctrl-C on the terminal reaches only this process, which
// can then stop its children in order.
func Start(c Command) (*Process, error) {
	c.Name = cmp.Or(c.Name, c.Path)
	log, begin, err := openLog(c.LogFile)
	if err != nil {
		return nil, fmt.Errorf("lab: log of %s: %w", c.Name, err)
	}
	p := &Process{
		name: c.Name, grace: cmp.Or(c.Grace, 10*time.Second), cmd: exec.Command(c.Path, c.Args...),
		log: log, begin: begin, done: make(chan struct{}),
	}
	p.cmd.Env = append(inherited(c.Drop), c.Env...)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if c.Stdout != nil {
		p.cmd.Stdout = c.Stdout
	}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Processes that it has started may keep the output open; the wait for it must end all the same.
	p.cmd.WaitDelay = p.grace
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("lab: start %s: %w", c.Name, err), log.Close())
	}
	go func() {
		_ = p.cmd.Wait() // ProcessState tells how it ended
		close(p.done)
	}()
	return p, nil
}

// UntilInterrupted returns the context of a command that must clean up before it exits. It ends at Ctrl-C, at SIGTERM,
// and when the terminal closes, except under nohup.
//
// A closed standard output then gives a write error instead of ending the process. SIGPIPE cannot end the context,
// because a write to any closed socket raises it too. It is not ignored, because child processes would inherit that.
func UntilInterrupted() (context.Context, context.CancelFunc) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return signal.NotifyContext(context.Background(), signals...)
}

// openLog opens the file, and returns how long it is already.
func openLog(path string) (log *os.File, size int64, err error) {
	if path == "" {
		if log, err = os.CreateTemp("", "ratelimit-lab"); err != nil {
			return nil, 0, err
		}
		return log, 0, os.Remove(log.Name()) // it lives on until it is closed
	}
	if log, err = os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600); err != nil {
		return nil, 0, err
	}
	size, err = log.Seek(0, io.SeekEnd)
	return log, size, err
}

// inherited is this process' environment without the variables whose names begin with drop.
func inherited(drop string) []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return drop != "" && strings.HasPrefix(v, drop) })
}

// Name is the name that Command gave the child.
func (p *Process) Name() string { return p.name }

// PID is the child's process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed when the child has ended, by itself or not.
func (p *Process) Done() <-chan struct{} { return p.done }

// Log is everything that the process has printed so far. It may be read after the end.
func (p *Process) Log() string { return p.read(p.begin) }

// Tail is the last of it.
func (p *Process) Tail() string {
	info, err := p.log.Stat()
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(p.read(max(p.begin, info.Size()-tailSize)))
}

func (p *Process) read(from int64) string {
	text, err := io.ReadAll(io.NewSectionReader(p.log, from, math.MaxInt64-from))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Lines are the lines of the log that are JSON objects with these fields, such as {"message": "serving"}.
func (p *Process) Lines(fields map[string]any) []map[string]any {
	var found []map[string]any
	for text := range strings.Lines(p.Log()) {
		var line map[string]any
		if json.Unmarshal([]byte(text), &line) == nil && hasFields(line, fields) {
			found = append(found, line)
		}
	}
	return found
}

func hasFields(line, fields map[string]any) bool {
	for name, value := range fields {
		if line[name] != value {
			return false
		}
	}
	return true
}

// Exited is nil while the child runs; afterwards it wraps ErrExited and tells how it ended and what it said last.
func (p *Process) Exited() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s: %w (%v), its log ends with:\n%s", p.name, ErrExited, p.cmd.ProcessState, p.Tail())
	default:
		return nil
	}
}

// Signal sends s; a child that has ended is no error.
func (p *Process) Signal(s os.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("lab: signal %s: %w", p.name, err)
	}
	return nil
}

// Freeze stops the child where it is, as a machine in trouble would: its sockets stay open and say nothing. It returns
// when every thread of the child has stopped, or the child has ended: a busy machine delays the signal.
func (p *Process) Freeze() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), p.grace)
	defer cancel()
	return Await(ctx, p.name+" to freeze", func(context.Context) error { return Frozen(p.PID()) })
}

// Frozen checks that no thread of the process runs. A process that has ended runs no thread.
func Frozen(pid int) error {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil {
		return fmt.Errorf("lab: %w", err)
	}
	for _, thread := range threads {
		stat, err := os.ReadFile(thread)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
			continue
		}
		if err != nil {
			return fmt.Errorf("lab: %w", err)
		}
		_, rest, _ := strings.Cut(string(stat), ") ") // the name before it may hold anything but this
		if state, _, _ := strings.Cut(rest, " "); state != "T" && state != "Z" {
			return fmt.Errorf("lab: %s is in state %s", thread, state)
		}
	}
	return nil
}

// Thaw lets a frozen child go on.
func (p *Process) Thaw() error { return p.Signal(syscall.SIGCONT) }

// Kill ends the child at once and waits until it is gone.
func (p *Process) Kill() error {
	if err := p.Signal(os.Kill); err != nil {
		return err
	}
	<-p.done
	return nil
}

// Stop asks the child to end, frozen or not, kills it after the grace, and waits until it is gone. Its exit status is
// no error: many programs end a SIGTERM with one.
func (p *Process) Stop() error {
	if err := errors.Join(p.Signal(syscall.SIGTERM), p.Thaw()); err != nil {
		return err
	}
	select {
	case <-p.done:
		return nil
	case <-time.After(p.grace):
		return errors.Join(fmt.Errorf("lab: %s outlived its %v of grace", p.name, p.grace), p.Kill())
	}
}
