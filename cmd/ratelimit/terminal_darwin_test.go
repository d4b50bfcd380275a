package main

import (
	"os"
	"testing"
)

func openTerminal(t *testing.T) (screen, tty *os.File) {
	t.Helper()
	t.Skip("needs a pseudo-terminal of Linux")
	return nil, nil
}
