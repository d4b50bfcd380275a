package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file keeps --output from damaging the inputs of generate.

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
