package kit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Root returns the absolute path of the checkout. Any edit there then invalidates the cached result of the test.
func Root(t testing.TB) string {
	t.Helper()
	Check(t, labtest.DependOnCheckout())
	root, err := labtest.Root()
	Check(t, err)
	return root
}

// Read returns the text of a file.
func Read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	Check(t, err)
	return string(text)
}

// Write creates or replaces a file atomically, so that a program that watches it never reads a part. It creates the
// directory if that is missing.
func Write(t testing.TB, path, text string) {
	t.Helper()
	dir := filepath.Dir(path)
	// Programs that watch a directory skip a file by its leading dot or by its extension.
	next := filepath.Join(dir, "."+filepath.Base(path)+".next")
	Check(t, os.MkdirAll(dir, 0o755))
	Check(t, os.WriteFile(next, []byte(text), 0o600))
	Check(t, os.Rename(next, path))
}

// TempFile writes a file into a new directory of the test, and returns its path.
func TempFile(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	Write(t, path, text)
	return path
}
