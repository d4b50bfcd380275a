package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// teamsWithoutPlatform warns of each path that is in the directory of a team, unless the platform's files are checked
// too. Alone, a team's files cannot be held against its scope and its share.
func teamsWithoutPlatform(paths []string) (warnings policy.Faults) {
	for _, path := range paths {
		dir, err := filepath.Abs(path)
		if info, _ := os.Stat(path); err != nil || info == nil {
			continue
		} else if !info.IsDir() {
			dir = filepath.Dir(dir)
		}
		platform := fileThatLists(filepath.Dir(dir), filepath.Base(dir))
		isChecked := func(other string) bool {
			other, _ = filepath.Abs(other)
			return other == platform || other == filepath.Dir(platform)
		}
		if platform != "" && !slices.ContainsFunc(paths, isChecked) {
			warnings = append(warnings, policy.Fault{File: path, Text: fmt.Sprintf("%s lists this directory as a team's, "+
				"whose files can be checked only with the platform's: run ratelimit check %s", platform, filepath.Dir(platform))})
		}
	}
	return warnings
}

// fileThatLists returns the file in a directory that has a team with this name, or "". It searches the text, because
// the platform's files may have errors.
func fileThatLists(dir, team string) string {
	entry := regexp.MustCompile(`(?s)\bteams["']?\s*:.*\bdirectory["']?\s*:\s*["']?` +
		regexp.QuoteMeta(team) + `(["',}\s]|$)`)
	entries, _ := os.ReadDir(dir) // A directory that cannot be read has no platform.
	for _, e := range entries {
		const largest = 1 << 20
		path := filepath.Join(dir, e.Name())
		info, err := os.Stat(path)
		if extension := filepath.Ext(path); extension != ".yaml" && extension != ".yml" ||
			err != nil || !info.Mode().IsRegular() || info.Size() > largest {
			continue
		}
		if text, _ := os.ReadFile(path); entry.Match(text) {
			return path
		}
	}
	return ""
}
