package console

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// PolicyFiles says where the policies come from. The zero value is for a replica.
type PolicyFiles struct {
	Format policy.Format
	Paths  []string
	// Status is that of the source that loads them.
	Status func() policy.Status
}

// errors returns the first errors of the last load, one in each line.
func (f PolicyFiles) errors() string {
	const most = 20
	if f.Status == nil {
		return ""
	}
	all := lines(f.Status().LastError)
	if more := len(all) - most; more > 0 {
		all = append(all[:most], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(all, "\n")
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// place is where an override goes, so that it is the last and wins.
type place struct {
	path string
	// isNew is false if the override is appended to the file.
	isNew bool
}

// placeForOverride returns a new file if the last path is a directory. Otherwise it returns the file whose overrides
// come last, which is by its base name.
func (f PolicyFiles) placeForOverride(now time.Time) place {
	if last := f.Paths[len(f.Paths)-1]; isDirectory(last) {
		return place{incidentPath(last, now), true}
	}
	files := slices.DeleteFunc(slices.Clone(f.Paths), isDirectory)
	slices.SortStableFunc(files, func(a, b string) int { return cmp.Compare(filepath.Base(a), filepath.Base(b)) })
	return place{path: files[len(files)-1]}
}

// header begins a YAML document of its own. The last line of an existing file may lack its line break.
func (p place) header() string {
	if p.isNew {
		return "---\n"
	}
	return "\n---\n"
}

func (p place) is(file string) bool { return filepath.Clean(file) == filepath.Clean(p.path) }

// newName is the name that the operator gives the file, and is empty if that exists.
func (p place) newName() string {
	if !p.isNew {
		return ""
	}
	return strings.TrimPrefix(filepath.Base(p.path), chartPrefix)
}

func (p place) advice() string {
	if p.isNew {
		return "Add this to the policies as " + p.newName() + "."
	}
	return "Append this to " + p.path + ", with the line of three dashes."
}

// chartPrefix begins the name of each incident file that the Helm chart mounts. Their directory has no other files.
const chartPrefix = "~"

// incidentPath returns the path for a file of overrides. Its name has the time, as in the runbook. So it sorts after
// those of earlier incidents, and replaces none, even if they are not deployed yet.
func incidentPath(dir string, now time.Time) string {
	name := fmt.Sprintf("zz-incident_%s%03d.yaml", now.UTC().Format("20060102150405"), now.UnixMilli()%1000)
	entries, _ := os.ReadDir(dir) // If that fails, so does the dry run.
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), ".") })
	lacksPrefix := func(e os.DirEntry) bool { return !strings.HasPrefix(e.Name(), chartPrefix) }
	if len(entries) > 0 && !slices.ContainsFunc(entries, lacksPrefix) {
		name = chartPrefix + name
	}
	return filepath.Join(dir, name)
}

// loadWith loads the policies as they would be with a text in a place. It returns nil if they have errors, other than
// in the files of teams.
func (f PolicyFiles) loadWith(text string, at place) *policy.Set {
	set, _ := policy.Load(withText{f.Format, text, at}, f.Paths...)
	return set
}

type withText struct {
	policy.Format
	text string
	at   place
}

// Compile implements policy.Format.
func (w withText) Compile(files []policy.File) policy.Loaded {
	files = slices.Clone(files)
	if w.at.isNew {
		files = append(files, policy.File{Name: w.at.path})
	}
	for i, f := range files {
		if w.at.is(f.Name) {
			files[i].Content = slices.Concat(f.Content, []byte(w.text))
		}
	}
	return w.Format.Compile(files)
}
