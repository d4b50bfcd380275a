package kit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Terminal is an interactive shell in a pseudo-terminal, as in a window or over SSH.
type Terminal struct {
	// Dir is the shell's working directory.
	Dir     string
	t       testing.TB
	screen  *os.File
	shown   string // the file with all that it has shown
	session int
}

// NewTerminal types a command line into a new one, which has ratelimit on its PATH.
func NewTerminal(t testing.TB, line string) *Terminal {
	t.Helper()
	screen, tty := labtest.OpenTerminal(t)
	defer tty.Close()
	term := &Terminal{Dir: t.TempDir(), t: t, screen: screen, shown: filepath.Join(t.TempDir(), "screen")}
	shown, err := os.Create(term.shown)
	Check(t, err)
	// A test that runs under nohup would pass the ignored signal on.
	shell := exec.Command("env", "--default-signal=HUP", "bash", "--norc", "--noediting", "-i")
	shell.Dir, shell.Stdin, shell.Stdout, shell.Stderr = term.Dir, tty, tty, tty
	shell.Env = append(os.Environ(), "HISTFILE=", "PATH="+filepath.Dir(Binary(t))+":"+os.Getenv("PATH"))
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	Check(t, shell.Start())
	term.session = shell.Process.Pid
	copied := make(chan struct{})
	go func() {
		_, _ = io.Copy(shown, screen) // It ends with an error when the terminal closes.
		close(copied)
	}()
	t.Cleanup(func() {
		for pid := range term.processes() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // It may have ended meanwhile.
		}
		_, _ = shell.Wait(), screen.Close() // The shell has ended by a signal, and most tests have closed the screen.
		<-copied
		Check(t, shown.Close())
	})
	_, err = fmt.Fprintln(screen, line)
	Check(t, err)
	return term
}

// Await waits until the terminal has shown a text.
func (term *Terminal) Await(text string) {
	term.t.Helper()
	Await(term.t, labtest.Timeout, text, func(context.Context) error {
		if shown := Read(term.t, term.shown); !strings.Contains(shown, text) {
			return errors.New(shown)
		}
		return nil
	})
}

// Close closes the window, and waits until the shell has ended.
func (term *Terminal) Close() {
	term.t.Helper()
	Check(term.t, term.screen.Close())
	labtest.Eventually(term.t, "the end of the shell", func() bool { return term.processes()[term.session] == "" })
}

// AwaitEnd waits until nothing runs any more that was started from the terminal.
func (term *Terminal) AwaitEnd() {
	term.t.Helper()
	Await(term.t, labtest.Timeout, "the end of all processes", func(context.Context) error {
		if left := term.processes(); len(left) > 0 {
			return fmt.Errorf("these still run: %v", left)
		}
		return nil
	})
}

// processes returns the names of those in the terminal's session, by their IDs.
func (term *Terminal) processes() map[int]string {
	found := map[int]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // Only a malformed pattern is an error.
	for _, file := range files {
		stat, _ := os.ReadFile(file) // The process may have ended meanwhile.
		name, rest, _ := strings.Cut(string(stat), ") ")
		var state string
		var parent, group, session int
		_, err := fmt.Sscan(rest, &state, &parent, &group, &session)
		if err == nil && session == term.session && state != "Z" {
			number, name, _ := strings.Cut(name, " (")
			pid, _ := strconv.Atoi(number)
			found[pid] = name
		}
	}
	return found
}
