package e2e_test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/lab"
)

// codeBlocks returns the blocks of a page that are in a language.
func codeBlocks(t *testing.T, page, language string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(text, -1) {
		blocks = append(blocks, string(block[1]))
	}
	return blocks
}

// readmeBlocks returns the minimal hand-written policy and Envoy configuration.
func readmeBlocks(t *testing.T) [2]string {
	t.Helper()
	return [2]string(codeBlocks(t, "docs/envoy-by-hand.md", "yaml"))
}

// The commands of README and "Getting started" generate a configuration that does what they say.
func TestReadme_FirstLimit(t *testing.T) {
	const guide = "docs/getting-started.md"
	program, err := lab.BuildService()
	if err != nil {
		t.Fatal(err)
	}
	dir, policy := t.TempDir(), codeBlocks(t, "README.md", "yaml")[0]
	writeFile(t, filepath.Join(dir, "first.yaml"), policy)
	writeFile(t, filepath.Join(dir, "envoy.yaml"), codeBlocks(t, guide, "yaml")[0])
	shell := exec.CommandContext(t.Context(), "sh", "-ec",
		"mkdir policies; mv first.yaml policies\n"+codeBlocks(t, "README.md", "sh")[0]+codeBlocks(t, guide, "sh")[0])
	shell.Dir, shell.Env = dir, []string{"PATH=" + filepath.Dir(program) + ":" + os.Getenv("PATH")}
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	config, err := os.ReadFile(filepath.Join(dir, "envoy.limited.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	checkFirstLimit(t, policy, string(config))
}

func TestReadme_FirstLimitByHand(t *testing.T) {
	checkFirstLimit(t, readmeBlocks(t)[0], readmeBlocks(t)[1])
}

func checkFirstLimit(t *testing.T, policy, config string) {
	t.Helper()
	config = strings.Replace(config, "timeout: 0.05s", "timeout: "+longTimeout, 1)
	e := runEnvoy(t, policy, config, "--redis", lab.NewServer(t, lab.Config{}).URL(), "--budget", "300ms")
	status := func() int { // e.get counts the service's calls, which include the cluster's health checks.
		resp, err := http.Get(e.url + "/ocr")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	var got []int
	for range 6 {
		got = append(got, status())
	}
	if err := e.service.Stop(); err != nil {
		t.Fatal(err)
	}
	got = append(got, status())
	if diff := cmp.Diff([]int{200, 200, 200, 200, 200, 429, 503}, got); diff != "" {
		t.Errorf("status of six requests, and of one without the service (-want +got):\n%s", diff)
	}
}
