//go:build slow

package upgrade_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// input is a YAML document from the tree of a release, or a directory of policy files.
type input struct {
	// name is its path in that tree. An example of a page also has its line, as in docs/reference/policy.md:12.
	name string
	// path is where it is on disk, and text is empty for a directory.
	path, text string
}

// inputs are what the users of a release may have copied.
type inputs struct {
	policies []input
	// tests are for ratelimit test, and proxies are the configurations that lint reads.
	tests, proxies []input
}

var (
	yamlExample = regexp.MustCompile("(?sm)^( *)```yaml\n(.*?)^ *```")
	// These tell the kind of a document.
	hasDomain   = regexp.MustCompile(`(?m)^domain:`)
	hasPolicies = regexp.MustCompile(`(?m)^(policies|overrides|teams|descriptors):`)
	hasTests    = regexp.MustCompile(`(?m)^tests:\n(?s:.*)steps:`)
	hasProxy    = regexp.MustCompile(`(?m)^(static_resources:|http_filters:|kind: EnvoyFilter)`)
)

// findInputs reads every YAML file and every example in the tree of a release. It adds testdata/extra, which has
// kinds of files that users have and those trees lack.
func (r release) findInputs(t *testing.T) *inputs {
	t.Helper()
	in := &inputs{}
	in.addTree(t, r.dir, ".")
	in.addTree(t, filepath.Join(kit.Root(t), "test/upgrade/testdata"), "extra")
	if len(in.policies) < 50 || len(in.tests) < 10 || len(in.proxies) < 10 {
		t.Fatalf("found only %d policy files, %d test files and %d proxies in %s", len(in.policies), len(in.tests), len(in.proxies), r.dir)
	}
	return in
}

func (in *inputs) addTree(t *testing.T, root, start string) {
	t.Helper()
	kit.Check(t, fs.WalkDir(os.DirFS(root), start, func(name string, entry fs.DirEntry, err error) error {
		file := filepath.Join(root, name)
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "policies" || entry.Name() == "teams"):
			in.policies = append(in.policies, input{name: name, path: file})
		case path.Ext(name) == ".yaml":
			in.addFile(t, input{name, file, kit.Read(t, file)})
		case path.Ext(name) == ".md":
			in.addExamples(t, name, kit.Read(t, file))
		}
		return nil
	}))
}

// addFile also takes the first document of a file that shows a policy and Envoy's side of it.
func (in *inputs) addFile(t *testing.T, file input) {
	if first, _, hasMore := strings.Cut(file.text, "\n---\n"); hasMore && hasDomain.MatchString(first) {
		in.add(input{file.name + ":1", kit.TempFile(t, "example.yaml", first), first})
	}
	in.add(file)
}

// addExamples completes an example that shows only a part of a policy file.
func (in *inputs) addExamples(t *testing.T, name, page string) {
	for _, at := range yamlExample.FindAllStringSubmatchIndex(page, -1) {
		indentation := page[at[2]:at[3]]
		text := strings.ReplaceAll("\n"+page[at[4]:at[5]], "\n"+indentation, "\n")[1:]
		if strings.HasPrefix(strings.TrimSpace(text), "- endpoint_id:") {
			text = "policies:\n" + text
		}
		if hasPolicies.MatchString(text) && !hasDomain.MatchString(text) {
			text = "domain: shop\n" + text
		}
		line := 1 + strings.Count(page[:at[4]], "\n")
		in.add(input{fmt.Sprint(name, ":", line), kit.TempFile(t, "example.yaml", text), text})
	}
}

func (in *inputs) add(document input) {
	switch text := document.text; {
	case hasTests.MatchString(text):
		in.tests = append(in.tests, document)
	case hasDomain.MatchString(text) && hasPolicies.MatchString(text):
		in.policies = append(in.policies, document)
	case hasProxy.MatchString(text):
		in.proxies = append(in.proxies, document)
	}
}

// policiesNear returns the policies that a test file or a proxy may belong to. They are on its page, have its name
// in the guides, or are in its directory or in a directory "policies" beside that.
func (in *inputs) policiesNear(document input) []input {
	page, _, isExample := strings.Cut(document.name, ":")
	dir := path.Dir(page)
	return slices.DeleteFunc(slices.Clone(in.policies), func(p input) bool {
		if isExample {
			return !strings.HasPrefix(p.name, page+":")
		}
		guide := "docs/guides/" + path.Base(page)
		isBeside := path.Dir(p.name) == dir && !strings.Contains(p.name, ".md:")
		return !isBeside && !slices.Contains([]string{guide, strings.TrimSuffix(guide, ".yaml"), path.Dir(dir) + "/policies"}, p.name)
	})
}
