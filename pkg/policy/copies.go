package policy

import (
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/base/unicode15"
)

// KeepCopies has s keep the last valid files in a directory, which it creates. Load then starts with those if the
// files have errors. The copies hold the values of overrides, so only their owner can read them. It must be called
// before Load.
func (s *Source) KeepCopies(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory: %w", err)
	}
	probe, err := os.CreateTemp(dir, ".new-*")
	if err != nil {
		return fmt.Errorf("the directory must be writable: %w", err)
	}
	s.teams.copies = copies{dir: dir, failures: map[string]Fault{}}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// copies has one file for the platform's files, and one for those of each team. The zero value keeps none.
type copies struct {
	dir      string
	failures map[string]Fault // of the last write, by name
}

// copiedFile is the format of a copy, which outlives upgrades.
type copiedFile struct {
	Name    string
	Content []byte
}

func (c *copies) path(name string) string {
	hash := sha256.Sum256([]byte(unicode15.EscapeNewer(name))) // The name has quoted paths.
	return filepath.Join(c.dir, short(hash[:])+".gob")
}

// write replaces a copy atomically. If that fails it removes the copy, because a start must not use an older version
// than the last valid one.
func (c *copies) write(name string, files []File) {
	if c.dir == "" {
		return
	}
	delete(c.failures, name)
	if err := c.replace(name, files); err != nil {
		c.remove(name)
		c.failures[name] = Fault{File: c.dir, Text: fmt.Sprintf("the copy of the valid files cannot be written, so a "+
			"start with rejected files cannot use it: %v", err)}
	}
}

func (c *copies) replace(name string, files []File) error {
	copied := make([]copiedFile, len(files))
	for i, f := range files {
		copied[i] = copiedFile{f.Name, f.Content}
	}
	f, err := os.CreateTemp(c.dir, ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(gob.NewEncoder(f).Encode(copied), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), c.path(name))
}

// read returns false if there is no whole copy.
func (c *copies) read(name string) (files []File, found bool) {
	if c.dir == "" {
		return nil, false
	}
	f, err := os.Open(c.path(name))
	if err != nil {
		return nil, false
	}
	defer f.Close()
	var copied []copiedFile
	if gob.NewDecoder(f).Decode(&copied) != nil {
		return nil, false
	}
	for _, f := range copied {
		files = append(files, File{Name: f.Name, Content: textfile.Decode(f.Content)}) // A stored copy can have a BOM.
	}
	return files, true
}

func (c *copies) remove(name string) {
	if c.dir != "" {
		_ = os.Remove(c.path(name)) // There may be none.
		delete(c.failures, name)
	}
}

func (c *copies) warnings() Faults { return distinct(slices.Collect(maps.Values(c.failures))) }
