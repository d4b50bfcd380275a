package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file keeps --output from damaging the inputs of generate, or a file that was meant to be one.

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

// listeners matches the text of a bootstrap or an LDS file. It needs no valid YAML, so it also matches a template.
var listeners = regexp.MustCompile(`(?m)(^|[{,])\s*["']?(listeners|lds_config)["']?\s*:|\.listener\.v3\.Listener\b`)

// checkOutputHasNoListeners returns an error if --output would replace a configuration of Envoy. The user has then
// forgotten --into. No flag accepts that, because the file would be lost.
func (c *sourceFlags) checkOutputHasNoListeners() error {
	if old, err := os.Stat(c.Output); err != nil || !old.Mode().IsRegular() || isStream(c.Output) {
		return nil //nolint:nilerr // Nothing is replaced, and writeOutput reports any error.
	}
	content, err := os.ReadFile(c.Output)
	switch {
	case err != nil:
		return fmt.Errorf("--output: %w. It may have listeners, so it is not replaced: remove it, or name another file", err)
	case listeners.Match(content):
		return fmt.Errorf("--output: %s has listeners, which would be lost: add --into %[1]s to insert the generated parts. "+
			"To get only those parts, name another file, or remove this one first", c.Output)
	default:
		return nil
	}
}
