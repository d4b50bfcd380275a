package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// writeOutput writes the result of generate to where --output says.
func (c *sourceFlags) writeOutput(s *streams, text string) error {
	if c.Output == "" || c.Output == "-" || c.Output == "/dev/stdout" {
		_, err := io.WriteString(s.out, text)
		return err
	}
	if err := writeToPath(c.Output, text); err != nil {
		return fmt.Errorf("--output: %w", err)
	}
	return nil
}

// checkOutputIsNoPolicyFile returns an error if --output would replace a file of --policies or of a team, or add one.
// Set is nil if the policies could not be loaded.
func (c *sourceFlags) checkOutputIsNoPolicyFile(set *policy.Set) error {
	if c.Output == "" {
		return nil
	}
	for _, path := range slices.Concat(c.Policies, teamDirectories(set)) {
		inside, _ := limitFiles().Files(path) // That fails for a file.
		if err := c.checkOutputIsNot(append(inside, path)); err != nil {
			return err
		}
		if isYAMLIn(path, followLinks(c.Output)) {
			return fmt.Errorf("--output: %s would be taken for a policy file: name a file outside of %s", c.Output, path)
		}
	}
	return nil
}

func teamDirectories(set *policy.Set) (directories []string) {
	if set == nil {
		return nil
	}
	for _, domain := range set.Domains() {
		for _, team := range set.Domain(domain).Teams() {
			directories = append(directories, team.Directory)
		}
	}
	return directories
}

// isYAMLIn tells whether path names a YAML file directly in dir that is not hidden. The file need not exist.
func isYAMLIn(dir, path string) bool {
	parent, name := filepath.Split(path)
	ext := strings.ToLower(filepath.Ext(name))
	dirInfo, _ := os.Stat(dir)
	parentInfo, _ := os.Stat(parent + ".")
	return (ext == ".yaml" || ext == ".yml") && !strings.HasPrefix(name, ".") && os.SameFile(dirInfo, parentInfo)
}

// checkOutputIsNot returns an error if --output would replace one of these files, under whatever name.
func (c *sourceFlags) checkOutputIsNot(inputs []string) error {
	output, _ := os.Stat(c.Output) // It need not exist.
	for _, name := range inputs {
		if input, err := os.Stat(name); err == nil && input.Mode().IsRegular() && os.SameFile(input, output) {
			return fmt.Errorf("--output: %s is an input, and would be lost: name another file", c.Output)
		}
	}
	return nil
}

// writeToPath replaces a regular file or creates one. It writes directly to a pipe, a device or a file descriptor.
func writeToPath(path, text string) error {
	isDescriptor := path == "/dev/stderr" || strings.HasPrefix(path, "/dev/fd/") ||
		strings.HasPrefix(path, "/proc/self/fd/")
	old, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return replaceFile(path, text, nil)
	case err != nil:
		return err
	case old.IsDir():
		return fmt.Errorf("%s is a directory: name a file", path)
	case old.Mode().IsRegular() && !isDescriptor:
		return replaceFile(path, text, old)
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

// replaceFile renames a complete file to path, so that a reader sees either the old text or the new one. Old is nil if
// there is no file yet.
func replaceFile(path, text string, old fs.FileInfo) error {
	path = followLinks(path)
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
