package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const shopPolicy = "{domain: shop, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, match: {path: /a}, " +
	"fail_mode: fail_open}]}"

func generateEnvoy(t *testing.T, policies string, flags ...string) result {
	t.Helper()
	args := []string{"generate", "envoy", "--service", "127.0.0.1:8081", "--policies", policyFile(t, policies)}
	return ratelimit(t, append(args, flags...)...)
}

func textOfFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	kit.Check(t, err)
	return string(content)
}

func TestGenerate_OutputIsReplacedOnlyOnSuccess(t *testing.T) {
	gateway := gatewayFile(t, "")
	for _, target := range [][]string{
		{"envoy", "--service", "127.0.0.1:8081"},
		{"istio"},
		{"contour"},
		{"envoy-gateway", "--name-scheme", "v1", gateway},
	} {
		path := kit.TempFile(t, "out.yaml", "old")
		args := append(append([]string{"generate"}, target...), "--output", path, "--policies")
		got := ratelimit(t, append(args, policyFile(t, "typo"))...)
		if got.code != exitFault || textOfFile(t, path) != "old" {
			t.Errorf("%s, invalid policies: %+v", target[0], got)
		}
		got = ratelimit(t, append(args, policyFile(t, shopPolicy))...)
		if got.code != 0 || got.out != "" || !strings.Contains(textOfFile(t, path), "shop") {
			t.Errorf("%s: %+v", target[0], got)
		}
		if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
			t.Errorf("%s leaves %v", target[0], files)
		}
	}
}

func TestGenerate_OutputEditsInPlaceAndKeepsLinkAndMode(t *testing.T) {
	original := kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
	path := kit.TempFile(t, "envoy.yaml", original)
	link := filepath.Join(filepath.Dir(path), "link.yaml")
	kit.Check(t, os.Symlink("envoy.yaml", link))
	kit.Check(t, os.Chmod(path, 0o640))
	reader, err := os.Open(path)
	kit.Check(t, err)
	defer reader.Close()

	got := generateEnvoy(t, shopPolicy, "--into", link, "--output", link)
	if got.code != 0 || !strings.Contains(textOfFile(t, path), "shop") {
		t.Fatalf("%+v", got)
	}
	if seen, _ := io.ReadAll(reader); string(seen) != original {
		t.Error("the file changed under a reader that had it open")
	}
	printed := ratelimit(t, "generate", "envoy", "--remove", "--into", link).out
	got = ratelimit(t, "generate", "envoy", "--remove", "--into", link, "--output", link)
	if got.code != 0 || got.out != "" || textOfFile(t, path) != printed {
		t.Errorf("--remove: %+v", got)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o640 {
		t.Errorf("the file is %v: %v", info, err)
	}
}

func TestGenerate_OutputCreatesTheTargetOfALink(t *testing.T) {
	dir := t.TempDir()
	kit.Check(t, os.Symlink("new.yaml", filepath.Join(dir, "link.yaml")))
	got := generateEnvoy(t, shopPolicy, "--output", filepath.Join(dir, "link.yaml"))
	if got.code != 0 || textOfFile(t, filepath.Join(dir, "new.yaml")) == "" {
		t.Errorf("%+v", got)
	}
}

func TestGenerate_OutputNamesAWrongDirectory(t *testing.T) {
	dir := t.TempDir()
	for path, want := range map[string]string{
		dir:                   "--output: " + dir + " is a directory",
		dir + "/missing/file": "--output: the directory " + dir + "/missing does not exist",
	} {
		got := generateEnvoy(t, shopPolicy, "--output", path)
		if got.code != exitFault || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: %+v", path, got)
		}
	}
}

func TestGenerate_OutputSparesAnInput(t *testing.T) {
	policies, manifest := kit.TempFile(t, "shop.yaml", shopPolicy), kit.TempFile(t, "gateway.yaml", "kind: Gateway\n")
	link := filepath.Join(t.TempDir(), "link.yaml")
	kit.Check(t, os.Symlink(policies, link))
	teams := withTeams(t, "typo", hourly("b", 1, 5, "x-key"))
	bootstrap := kit.TempFile(t, "envoy.yaml", kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"))
	for _, args := range [][]string{
		{"istio", "--policies", policies, "--output", policies},
		{"istio", "--policies", teams, "--skip-team", "a", "--output", filepath.Join(teams, "a", "p.yaml")},
		{"istio", "--policies", teams, "--skip-team", "a", "--output", filepath.Join(teams, "b", "p.yaml")},
		{"envoy", "--policies", teams, "--remove", "--into", bootstrap, "--output", filepath.Join(teams, "b", "p.yaml")},
		{"contour", "--policies", filepath.Dir(policies), "--output", link},
		{"envoy-gateway", "--policies", policies, manifest, "--output", manifest},
	} {
		got := ratelimit(t, append([]string{"generate"}, args...)...)
		if got.code != exitFault || !strings.Contains(got.errOut, "is an input") {
			t.Errorf("%v: %+v", args, got)
		}
	}
	if textOfFile(t, policies) != shopPolicy {
		t.Error("the policies were overwritten")
	}
}

func TestGenerate_OutputAddsNoPolicyFile(t *testing.T) {
	dir := withTeams(t, "", hourly("b", 1, 5, "x-key"))
	link := filepath.Join(t.TempDir(), "link")
	kit.Check(t, os.Symlink(filepath.Join(dir, "new.yaml"), link))
	for path, isRejected := range map[string]bool{
		dir + "/new.yaml": true, dir + "/a/new.yml": true, dir + "/a/../b/new.YAML": true, link: true,
		dir + "/.new.yaml": false, dir + "/new.txt": false, t.TempDir() + "/new.yaml": false,
	} {
		got := ratelimit(t, "generate", "istio", "--policies", dir, "--output", path)
		_, err := os.Stat(path)
		if strings.Contains(got.errOut, "would be taken for a policy file") != isRejected || (err != nil) != isRejected {
			t.Errorf("%s: %+v, and the file: %v, want rejected %t", path, got, err, isRejected)
		}
	}
}

func TestGenerate_OutputCanBeAStream(t *testing.T) {
	t.Setenv("RATELIMIT_OUTPUT", filepath.Join(t.TempDir(), "ignored"))
	for _, flags := range [][]string{nil, {"--output", "-"}, {"--output", "/dev/stdout"}} {
		if got := generateEnvoy(t, shopPolicy, flags...); got.code != 0 || !strings.Contains(got.out, "shop") {
			t.Errorf("%v: %+v", flags, got)
		}
	}
	r, w, err := os.Pipe()
	kit.Check(t, err)
	defer r.Close()
	read := make(chan []byte)
	go func() {
		content, _ := io.ReadAll(r)
		read <- content
	}()
	got := generateEnvoy(t, shopPolicy, "--output", fmt.Sprint("/dev/fd/", w.Fd()))
	w.Close()
	if content := <-read; got.code != 0 || !strings.Contains(string(content), "shop") {
		t.Errorf("a pipe: %+v", got)
	}
}

func TestGenerate_NamesTheDomainsThatItLeavesOut(t *testing.T) {
	flags := []string{"--domain", "shop"}
	if got := generateEnvoy(t, shopPolicy, flags...); strings.Contains(got.errOut, "left out") {
		t.Errorf("one domain: %s", got.errOut)
	}
	for _, c := range []struct{ domain, want string }{
		{"mesh", "note: the domain mesh is left out"}, {"web", "note: the domains mesh, web are left out"},
	} {
		flags = append(flags, "--policies", policyFile(t, strings.Replace(shopPolicy, "shop", c.domain, 1)))
		got := generateEnvoy(t, shopPolicy, flags...)
		if got.code != 0 || !strings.Contains(got.errOut, c.want) || !strings.Contains(got.errOut, `"domain: shop"`) {
			t.Errorf("exit code %d: %s", got.code, got.errOut)
		}
	}
}

func TestGenerate_OutputWithoutIntoSparesListeners(t *testing.T) {
	bootstrap := kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
	for name, original := range map[string]string{
		"a bootstrap": bootstrap,
		"a template":  "{{ if .tls }}\n" + bootstrap,
		"JSON":        `{"static_resources":{"listeners":[{"name":"edge"}]}}`,
		"only LDS":    "dynamic_resources:\n  lds_config: {path_config_source: {path: lds.yaml}}\n",
		"LDS":         "resources:\n- '@type': type.googleapis.com/envoy.config.listener.v3.Listener\n  name: edge\n",
	} {
		path := kit.TempFile(t, "envoy.yaml", original)
		got := generateEnvoy(t, shopPolicy, "--output", path, "--into", "", "--despite-mistakes")
		if got.code != exitFault || !strings.Contains(got.errOut, "add --into "+path) || textOfFile(t, path) != original {
			t.Errorf("%s: %+v", name, got)
		}
	}
	path := kit.TempFile(t, "parts.yaml", generateEnvoy(t, shopPolicy).out)
	if got := generateEnvoy(t, shopPolicy, "--output", path); got.code != 0 {
		t.Errorf("its own output: %+v", got)
	}
}

func TestGenerate_RemoveWarnsIfItFindsNothing(t *testing.T) {
	path := kit.TempFile(t, "envoy.yaml", kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"))
	generateEnvoy(t, shopPolicy, "--into", path, "--output", path)
	for _, c := range []struct {
		domain string
		warns  bool
	}{{"typo", true}, {"shop", false}, {"shop", true}} {
		got := ratelimit(t, "generate", "envoy", "--remove", "--domain", c.domain, "--into", path, "--output", path)
		if got.code != 0 || strings.Contains(got.errOut, "warning: nothing was removed from "+path) != c.warns {
			t.Errorf("--domain %s: want a warning %t, got %+v", c.domain, c.warns, got)
		}
	}
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
		t.Errorf("editing in place leaves %v", files)
	}
}
