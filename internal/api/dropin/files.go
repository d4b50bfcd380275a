package dropin

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Files reads the configuration of envoyproxy/ratelimit from files. It is a policy.Format, for policy.Load and
// policy.NewSourceOf.
type Files struct {
	Options
	// OverlayPath is the file with the overlay, "" for none. It is read again with the others, and takes the place of
	// Options.Overlay.
	OverlayPath string
	// Beside adds the files beside the directory whose names begin with its name and a dot, such as config.yaml for the
	// directory config, which need not exist then.
	Beside bool
}

// Files returns all files below dir whatever they are called, like envoyproxy/ratelimit, but no backups. Names that
// begin with a dot are left out, because a Kubernetes ConfigMap has every file twice, the second time in such a
// directory.
func (f Files) Files(dir string) (names []string, err error) {
	names, _ = f.beside(dir)
	root := dir + "/." // also if dir is a symbolic link
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path == root:
			return nil
		case strings.HasPrefix(e.Name(), ".") && e.IsDir():
			return fs.SkipDir
		case strings.HasPrefix(e.Name(), ".") || e.IsDir():
			return nil
		}
		if isRead(path) {
			names = append(names, filepath.Clean(path))
		}
		return nil
	})
	var where *fs.PathError
	if errors.As(err, &where) && where.Path != root {
		return nil, policy.Faults{{File: where.Path, Text: where.Err.Error(), Err: err}}
	}
	if err != nil && (len(names) == 0 || !errors.Is(err, fs.ErrNotExist)) {
		return nil, err
	}
	if len(names) == 0 {
		return nil, policy.Faults{{File: dir, Text: "the directory holds no file, want at least one with a domain"}}
	}
	if f.OverlayPath != "" {
		names = append(names, f.OverlayPath)
	}
	return names, nil
}

// beside divides the files beside dir into those with limits and others, such as config.env. Without the directory, a
// YAML file is read whatever it holds, so that its errors are reported.
func (f Files) beside(dir string) (names []string, skipped policy.Faults) {
	if !f.Beside {
		return nil, nil
	}
	_, noDirectory := os.Stat(dir)
	parent, name := filepath.Split(filepath.Clean(dir))
	entries, _ := os.ReadDir(filepath.Clean(parent)) // without it there is no directory either
	for _, e := range entries {
		path, ext := filepath.Join(parent, e.Name()), filepath.Ext(e.Name())
		if !strings.HasPrefix(e.Name(), name+".") || !isRead(path) {
			continue
		}
		isYAML := ext == ".yaml" || ext == ".yml"
		if isYAML && noDirectory != nil || (isYAML || ext == ".json") && hasLimits(path) {
			names = append(names, path)
		} else {
			skipped = append(skipped, policy.Fault{
				File: path, Text: "the file is not read: it is not a readable *.yaml, *.yml or *.json file with a domain",
			})
		}
	}
	return names, skipped
}

func hasLimits(path string) bool { return policy.LooksLikeLimits(policy.ReadFile(path).Content) }

// Skipped implements policy.Skipper.
func (f Files) Skipped(dir string) policy.Faults {
	_, skipped := f.beside(dir)
	return skipped
}

// backupForm finds the name of the file in that of its backup, as editors and sed -i.bak write them.
var backupForm = regexp.MustCompile(`^#?(.+\.ya?ml)\W.*$|^(.+)(?:~|\.bak|\.orig)$`)

// isRead tells whether path is neither a directory, nor a link to one, nor a backup.
func isRead(path string) bool {
	info, err := os.Stat(path)
	return (err != nil || !info.IsDir()) && !isBackup(path)
}

// isBackup tells whether path is an older version of a file beside it, whose rules it would repeat.
func isBackup(path string) bool {
	dir, name := filepath.Split(path)
	original := backupForm.FindStringSubmatch(name)
	if ext := filepath.Ext(name); original == nil || ext == ".yaml" || ext == ".yml" {
		return false
	}
	_, err := os.Stat(dir + original[1] + original[2])
	return err == nil
}

// Compile makes policies of the files. While the overlay has a mistake, no domain changes.
func (f Files) Compile(files []policy.File) policy.Loaded {
	var faults policy.Faults
	if i := slices.IndexFunc(files, f.isOverlay); i >= 0 {
		faults = f.setOverlay(files[i])
	} else if f.OverlayPath != "" { // The paths were files, so Files has not listed it.
		faults = f.setOverlay(policy.ReadFile(f.OverlayPath))
	}
	files, skipped := policy.Unpack(slices.DeleteFunc(slices.Clone(files), f.isOverlay))
	var parts []Domain
	for _, file := range files {
		parts = append(parts, ParseFile(file)...)
	}
	for i := range parts {
		parts[i].Faults = append(parts[i].Faults, faults...)
	}
	loaded := Compile(parts, f.Options)
	loaded.Warnings = append(loaded.Warnings, skipped...)
	return loaded
}

func (f Files) isOverlay(file policy.File) bool {
	a, errA := filepath.Abs(file.Name)
	b, errB := filepath.Abs(f.OverlayPath)
	return f.OverlayPath != "" && (file.Name == f.OverlayPath || errA == nil && errB == nil && a == b)
}

// Either reads policy files, and also configurations of envoyproxy/ratelimit, each as the service does. It is a
// policy.Format for tools that are given one or the other.
type Either struct{ DropIn Files }

// formatOf decides by the YAML files directly in dir, or without any by all files below it.
func (e Either) formatOf(dir string) policy.Format {
	names, err := policy.Own.Files(dir)
	if err != nil {
		names, _ = e.DropIn.Files(dir) // Without names, policy.Own reports the error.
	}
	if slices.ContainsFunc(names, func(name string) bool { return isDropIn(policy.ReadFile(name)) }) {
		return e.DropIn
	}
	return policy.Own
}

// Files implements policy.Format.
func (e Either) Files(dir string) ([]string, error) { return e.formatOf(dir).Files(dir) }

// Skipped implements policy.Skipper.
func (e Either) Skipped(dir string) policy.Faults {
	if skipper, ok := e.formatOf(dir).(policy.Skipper); ok {
		return skipper.Skipped(dir)
	}
	return nil
}

// Compile implements policy.Format.
func (e Either) Compile(files []policy.File) policy.Loaded {
	if slices.ContainsFunc(files, isDropIn) {
		return e.DropIn.Compile(files)
	}
	return policy.Own.Compile(files)
}

// isDropIn tells whether a file has the format of envoyproxy/ratelimit. It parses nothing beyond the size limits.
func isDropIn(file policy.File) bool {
	if !bytes.Contains(file.Content, []byte("descriptors")) {
		return false
	}
	files, _ := policy.Unpack([]policy.File{file})
	return slices.ContainsFunc(files, func(f policy.File) bool {
		var first struct{ Descriptors yaml.Node }
		return hasDescriptors.Match(f.Content) || policy.CheckYAML(f.Name, f.Content) == nil &&
			yaml.Unmarshal(f.Content, &first) == nil && !first.Descriptors.IsZero()
	})
}

// hasDescriptors finds what a policy file cannot have, also in a file that is not YAML and in a later document.
var hasDescriptors = regexp.MustCompile(`(?m)^descriptors:`)
