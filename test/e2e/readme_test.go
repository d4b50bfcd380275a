//go:build timed

package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// codeBlocks returns the blocks of a page that are in a language.
func codeBlocks(t *testing.T, page, language string) (blocks []string) {
	t.Helper()
	text := kit.Read(t, "../../"+page)
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, block[1])
	}
	return blocks
}

// readExample returns a file of envoy/examples.
func readExample(t *testing.T, name string) string {
	t.Helper()
	return kit.Read(t, "../../envoy/examples/"+name+".yaml")
}

// The commands of README, pasted into one shell, print what it shows. Only ports and timeouts differ.
func TestReadme_QuickStartEndsInA429(t *testing.T) {
	const page, files = "README.md", "docs/quick-start/"
	if diff := cmp.Diff(kit.Read(t, "../../"+files+"policy.yaml"), codeBlocks(t, page, "yaml")[0]); diff != "" {
		t.Errorf("the policy (-file +README):\n%s", diff)
	}
	sh := newGuideShell(t)
	sh.env = append(sh.env, "RATELIMIT_DRAIN_DELAY=0s")
	sh.run(t, "mkdir -p .cache "+files)
	for _, name := range []string{files + "policy.yaml", files + "envoy.yaml"} {
		kit.Write(t, filepath.Join(sh.dir, name), sh.ports.Replace(kit.Read(t, "../../"+name)))
	}
	commands := strings.Replace(codeBlocks(t, page, "sh")[0], "generate envoy", "generate envoy --timeout "+kit.EnvoyTimeout.String(), 1)
	// Envoy's outage rules would give the same statuses, so the script also saves what the service has counted.
	kit.Write(t, filepath.Join(sh.dir, "readme.sh"), sh.ports.Replace(
		"trap 'kill %envoy %ratelimit; wait' EXIT\n"+commands+"curl -fsS -o metrics http://127.0.0.1:9090/metrics\n"))

	got := sh.run(t, "bash -e readme.sh 2>log || { cat log; exit 1; }")
	if diff := cmp.Diff(codeBlocks(t, page, "text")[0], got); diff != "" {
		t.Errorf("output (-documented +got):\n%s", diff)
	}
	metrics := kit.Read(t, filepath.Join(sh.dir, "metrics"))
	if !strings.Contains(metrics, `ratelimit_policy_denied_total{domain="shop",endpoint_id="ocr"} 1`+"\n") {
		t.Errorf("the service has not denied one request:\n%s", metrics)
	}
}

// The commands of "Getting started" print what it shows, also with README's policy and Redis. Only ports and timeouts differ.
func TestReadme_FirstLimit(t *testing.T) {
	const page = "docs/getting-started.md"
	guide := codeBlocks(t, page, "sh")
	servers := strings.Split(guide[1], "\n")
	redisFlag := regexp.MustCompile("`(--redis [^`]+)`").FindStringSubmatch(kit.Read(t, "../../"+page))[1]
	for name, c := range map[string]struct{ policy, serve, withoutService string }{
		"GettingStarted": {codeBlocks(t, page, "yaml")[0], servers[1], strings.Repeat("503\n", 6)},
		"README":         {codeBlocks(t, "README.md", "yaml")[0], servers[1] + " " + redisFlag, codeBlocks(t, page, "text")[0]},
	} {
		t.Run(name, func(t *testing.T) {
			sh := newGuideShell(t)
			sh.run(t, "mkdir policies")
			kit.Write(t, filepath.Join(sh.dir, "policies/first.yaml"), c.policy)
			kit.Write(t, filepath.Join(sh.dir, "envoy.yaml"), sh.ports.Replace(codeBlocks(t, page, "yaml")[1]))
			sh.run(t, guide[0])
			limited := filepath.Join(sh.dir, "envoy.limited.yaml")
			kit.Write(t, limited, kit.LengthenTimeouts(kit.Read(t, limited), kit.EnvoyTimeout))
			sh.env = append(sh.env, "RATELIMIT_BUDGET="+kit.RedisTimeout.String())

			prepare, backend, _ := strings.Cut(servers[0], " && ")
			sh.run(t, prepare)
			sh.start(t, backend, "http://127.0.0.1:8080/")
			service := sh.start(t, c.serve, "http://127.0.0.1:9090/readyz")
			sh.start(t, servers[2]+" --disable-hot-restart", "http://127.0.0.1:10000/")
			if diff := cmp.Diff(codeBlocks(t, page, "text")[0], sh.run(t, guide[2])); diff != "" {
				t.Errorf("output (-documented +got):\n%s", diff)
			}
			edit, _, _ := strings.Cut(guide[3], " && sleep")
			sh.run(t, edit)
			labtest.Eventually(t, "the edit", func() bool { return sh.run(t, guide[2]) == strings.Repeat("200\n", 6) })
			if got := sh.run(t, strings.ReplaceAll(guide[2], "/ocr", "/scan")); !strings.HasSuffix(got, "429\n") {
				t.Errorf("on the new path, want a 429 at the end, got:\n%s", got)
			}
			if err := service.Stop(); err != nil {
				t.Fatal(err)
			}
			if got := sh.run(t, guide[2]); got != c.withoutService {
				t.Errorf("without the service, want:\n%sgot:\n%s", c.withoutService, got)
			}
			sh.run(t, "curl --fail http://127.0.0.1:10000/")
		})
	}
}

// The commands of the guide to the HTTP API print what it shows.
func TestGuide_HTTPAPI(t *testing.T) {
	const page = "docs/guides/http-api.md"
	sh, commands := newGuideShell(t), codeBlocks(t, page, "sh")
	kit.Write(t, filepath.Join(sh.dir, "shop.yaml"), codeBlocks(t, page, "yaml")[0])
	sh.env = append(sh.env, "RATELIMIT_BUDGET="+kit.RedisTimeout.String(), "RATELIMIT_DRAIN_DELAY=0s")
	sh.start(t, commands[0], "http://127.0.0.1:9090/readyz")
	want := strings.Join(codeBlocks(t, page, "text"), "")
	if diff := cmp.Diff(want, sh.run(t, strings.Join(commands[1:], ""))); diff != "" {
		t.Errorf("output (-documented +got):\n%s", diff)
	}
}

// guideShell runs documented commands in a temporary directory, with free ports instead of the documented ones.
type guideShell struct {
	dir   string
	env   []string
	ports *strings.Replacer
}

func newGuideShell(t *testing.T) *guideShell {
	t.Helper()
	service := kit.Binary(t)
	envoy := kit.EnvoyBinary(t)
	pairs := []string{"redis://127.0.0.1:6379", kit.Redis(t).URL()}
	addrs := kit.Addresses(t, 5)
	for i, port := range []string{"8081", "9090", "8080", "10000", "8082"} {
		pairs = append(pairs, port, strings.TrimPrefix(addrs[i], "127.0.0.1:"))
	}
	return &guideShell{dir: t.TempDir(), ports: strings.NewReplacer(pairs...), env: []string{
		"PATH=" + filepath.Dir(service) + ":" + filepath.Dir(envoy) + ":" + os.Getenv("PATH"),
		"RATELIMIT_GRPC=" + addrs[0], "RATELIMIT_ADMIN=" + addrs[1],
	}}
}

func (s *guideShell) run(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", s.ports.Replace(script))
	cmd.Dir, cmd.Env = s.dir, s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// start runs a server until the test ends, and waits until the URL answers.
func (s *guideShell) start(t *testing.T, command, url string) *lab.Process {
	t.Helper()
	p := kit.Start(t, lab.Command{
		Name: command, Path: "sh", Env: s.env, Drop: "RATELIMIT_",
		Args: []string{"-ec", `cd "$0"; exec ` + s.ports.Replace(command), s.dir},
	})
	kit.AwaitReady(t, p, lab.HTTPOK(s.ports.Replace(url)))
	return p
}

func TestReadme_FirstLimitByHand(t *testing.T) {
	checkFirstLimit(t, readExample(t, "minimal-policy"), readExample(t, "minimal-envoy"))
}

func checkFirstLimit(t *testing.T, policy, config string) {
	t.Helper()
	e := runEnvoy(t, policy, config, "--redis", kit.Redis(t).URL())
	status := func() int { // e.get counts the service's calls, which include the cluster's health checks.
		return kit.Client{URL: e.url}.Send(t, "/ocr").Status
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
