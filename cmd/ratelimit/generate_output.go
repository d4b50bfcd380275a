package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// writeOutput writes the result of generate to where --output says.
func (c *sourceFlags) writeOutput(s *streams, text string) error {
	if isStandardOutput(c.Output) {
		_, err := io.WriteString(s.out, text)
		return err
	}
	if err := writeToPath(c.Output, text); err != nil {
		return fmt.Errorf("--output: %w", err)
	}
	return nil
}

// listeners matches the text of a bootstrap or an LDS file. It needs no valid YAML, so it also matches a template.
var listeners = regexp.MustCompile(`(?m)(^|[{,])\s*["']?(listeners|lds_config)["']?\s*:|\.listener\.v3\.Listener\b`)

// backUpListeners copies the file that --output will replace, if that has listeners. The user has probably forgotten
// --into, but a script may also use one name for both kinds of output, so this is no error.
func (c *sourceFlags) backUpListeners(s *streams) error {
	old, err := os.Stat(c.Output)
	if err != nil || !old.Mode().IsRegular() || isStream(c.Output) {
		return nil // Nothing is replaced, and writeOutput reports any error.
	}
	content, err := os.ReadFile(c.Output)
	if err != nil {
		return fmt.Errorf("--output: %w. It may have listeners, so it is not replaced: remove it, or name another file", err)
	}
	if !listeners.Match(content) {
		return nil
	}
	backup, replaces := c.Output+".ratelimit-backup", ""
	if _, err := os.Lstat(backup); err == nil {
		replaces = ", in place of an earlier one"
	}
	if err := replaceFile(backup, string(content), old); err != nil {
		return fmt.Errorf("--output: %s is not replaced, because it cannot be copied to %s: %w. "+
			"Add --into, or name another file", c.Output, backup, err)
	}
	fmt.Fprintf(s.err, "warning: %s had listeners, and gets only the generated parts. A copy is in %s%s. "+
		"To insert the parts into your configuration, run this again with --into %[2]s\n", c.Output, backup, replaces)
	return nil
}

func isStandardOutput(path string) bool { return path == "" || path == "-" || path == "/dev/stdout" }

// isStream tells whether a path names a file descriptor, which can be that of a regular file.
func isStream(path string) bool {
	return isStandardOutput(path) || path == "/dev/stderr" || strings.HasPrefix(path, "/dev/fd/") ||
		strings.HasPrefix(path, "/proc/self/fd/")
}

// writeToPath replaces a regular file or creates one. It writes directly to a pipe, a device or a file descriptor.
func writeToPath(path, text string) error {
	old, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return replaceFile(followLinks(path), text, nil)
	case err != nil:
		return err
	case old.IsDir():
		return fmt.Errorf("%s is a directory: name a file", path)
	case old.Mode().IsRegular() && !isStream(path):
		return replaceFile(followLinks(path), text, old)
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

// replaceFile renames a complete file to path, so that a reader sees either the old text or the new one. It gets the
// owner and the permissions of old, which is nil if there is no file yet.
func replaceFile(path, text string, old fs.FileInfo) error {
	dir, _ := filepath.Split(path)
	mode := fs.FileMode(0o666) // The umask applies, as for a redirection.
	if old != nil {
		mode = 0o600 // The old file may be private.
	}
	file, err := os.OpenFile(dir+".ratelimit-"+rand.Text(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the directory %s does not exist: create it first", filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("cannot create a file in the directory of %s: %w", path, errors.Unwrap(err))
	}
	defer os.Remove(file.Name())
	_, err = file.WriteString(text)
	if err == nil && old != nil {
		copyOwner(file, old)
		err = file.Chmod(old.Mode().Perm())
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("%s is unchanged: %w", path, err)
	}
	return nil
}

// followLinks returns the file that a symbolic link names, even if that does not exist yet. It does not clean the
// path, because ".." after a link to a directory is the parent of the link's target.
func followLinks(path string) string {
	const maxLinks = 40 // as in Linux
	for range maxLinks {
		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if dir, _ := filepath.Split(path); !filepath.IsAbs(target) {
			target = dir + target
		}
		path = target
	}
	return path
}
