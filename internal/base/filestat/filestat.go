// Package filestat tells whether a file has changed, without reading it.
package filestat

import (
	"io/fs"
	"os"
	"reflect"
)

// Unchanged tells whether two results of os.Stat show the same file in the same state. Nil stands for a failed os.Stat.
// The modification time alone is not enough: cp -p and rsync keep it, and all files of a Nix store have the same.
func Unchanged(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Mode() == b.Mode() && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) &&
		changeTime(a) == changeTime(b)
}

// changeTime returns the ctime of a file, or nil if the system has none. Unlike the mtime, cp -p cannot keep it.
func changeTime(info fs.FileInfo) any {
	if stat := reflect.Indirect(reflect.ValueOf(info.Sys())); stat.Kind() == reflect.Struct {
		for _, name := range []string{"Ctim", "Ctimespec"} { // on Linux, and on macOS
			if field := stat.FieldByName(name); field.IsValid() {
				return field.Interface()
			}
		}
	}
	return nil
}
