//go:build !linux

package labtest

import (
	"os"
	"testing"
)

// OpenTerminal skips the test.
func OpenTerminal(t testing.TB) (screen, tty *os.File) {
	t.Helper()
	t.Skip("needs a pseudo-terminal of Linux")
	return nil, nil
}
