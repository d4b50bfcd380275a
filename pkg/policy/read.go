package policy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/base/filestat"
	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

func (ownFormat) Files(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name, ext := filepath.Join(dir, e.Name()), filepath.Ext(e.Name())
		if strings.HasPrefix(e.Name(), ".") || ext != ".yaml" && ext != ".yml" {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			continue // a link to nowhere is reported when it is read
		}
		names = append(names, name)
	}
	if err == nil && len(names) == 0 {
		err = Faults{{File: dir, Text: "the directory holds no policy file, want at least one *.yaml or *.yml"}}
	}
	return names, err
}

// Skipped implements Skipper. JSON files are not read, because a schema or an export among the policies would keep the
// service from starting.
func (o ownFormat) Skipped(dir string) (skipped Faults) {
	entries, _ := os.ReadDir(dir) // Files reports the error.
	for _, e := range entries {
		name, ext := filepath.Join(dir, e.Name()), filepath.Ext(e.Name())
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			if below, _ := o.Files(name); len(below) > 0 {
				skipped = append(skipped, Fault{File: name, Text: skippedDirectory})
			}
		} else if lower := strings.ToLower(ext); lower == ".json" || lower != ext && (lower == ".yaml" || lower == ".yml") {
			skipped = append(skipped, Fault{File: name, Text: skippedFile})
		}
	}
	return skipped
}

// readFiles reads all files of paths as they were at one moment, so that a policy that moves from one file to another
// is neither missed nor seen twice.
func readFiles(format Format, paths []string) ([]File, snapshot) {
	const attempts = 3
	seen := look(format, paths)
	path := strings.Join(paths, ", ")
	for range attempts {
		if tooLarge := faultsOf(yamlfile.CheckTotalSize(seen.names, seen.infos)); tooLarge != nil {
			return []File{{Name: tooLarge[0].File, Unread: tooLarge}}, seen
		}
		var files []File
		for _, f := range seen.faults {
			files = append(files, File{Name: f.File, Unread: Faults{f}})
		}
		for _, name := range seen.names {
			files = append(files, readFile(name, yamlfile.MaxExportSize))
		}
		again := look(format, paths)
		if again.hasFilesOf(seen) {
			return files, seen
		}
		seen = again
	}
	changing := Faults{{File: path, Text: "the files keep changing while they are read"}}
	return []File{{Name: path, Unread: changing}}, snapshot{}
}

// ReadFile reads a regular file. It stops just beyond the size limit, which CheckYAML then reports.
func ReadFile(name string) File { return readFile(name, yamlfile.MaxFileSize) }

func readFile(name string, most int64) File {
	content, err := readRegular(name, most)
	if err != nil {
		return File{Name: name, Unread: systemFault(name, err)}
	}
	return File{Name: name, Content: content}
}

// readRegular reads the text of a file up to one byte more than it may have.
func readRegular(name string, most int64) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() { // reading it could block
		return nil, errors.New("not a regular file")
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content := bytes.NewBuffer(make([]byte, 0, min(info.Size(), most+1)+bytes.MinRead))
	_, err = content.ReadFrom(io.LimitReader(textfile.NewReader(f), most+1))
	return content.Bytes(), err
}

func systemFault(name string, err error) Faults {
	reason := err
	if p := (*fs.PathError)(nil); errors.As(err, &p) {
		reason = p.Err
	}
	return Faults{{File: name, Text: fmt.Sprintf("cannot be read: %v", reason), Err: err}}
}

// snapshot is what the files of a path look like from outside.
type snapshot struct {
	names   []string
	infos   []fs.FileInfo // nil for a file that cannot be looked at
	faults  Faults        // why a path has no names
	skipped Faults
}

// look lists the files of all paths. A file that several paths include is listed once.
func look(format Format, paths []string) (s snapshot) {
	listed := map[string]bool{}
	for _, path := range paths {
		for _, name := range s.list(format, path) {
			if listed[absolute(name)] {
				continue
			}
			listed[absolute(name)] = true
			info, err := os.Stat(name)
			if err != nil {
				info = nil
			}
			s.names, s.infos = append(s.names, name), append(s.infos, info)
		}
		listed[absolute(path)] = true
	}
	s.skipped = slices.DeleteFunc(s.skipped, func(f Fault) bool { return listed[absolute(f.File)] })
	return s
}

// list returns the files of one path, and records its faults and warnings.
func (s *snapshot) list(format Format, path string) []string {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return []string{path}
	}
	names, err := format.Files(path) // a format can have files for a directory that does not exist
	if err != nil {
		var faults Faults
		if !errors.As(err, &faults) {
			faults = systemFault(path, err)
		}
		s.faults = append(s.faults, faults...)
		return nil
	}
	if skipper, ok := format.(Skipper); ok {
		s.skipped = append(s.skipped, skipper.Skipped(path)...)
	}
	return names
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

func (s snapshot) equal(o snapshot) bool {
	return s.hasFilesOf(o) && s.skipped.Error() == o.skipped.Error()
}

// hasFilesOf tells whether the files are the same and have not changed.
func (s snapshot) hasFilesOf(o snapshot) bool {
	return s.faults.Error() == o.faults.Error() && slices.Equal(s.names, o.names) &&
		slices.EqualFunc(s.infos, o.infos, filestat.Unchanged)
}
