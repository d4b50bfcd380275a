package guides_test

import (
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

const blocksPage = root + "docs/reference/envoy-blocks.md"

// The guides and runbooks run in the playground, so they test what the blocks do.
func TestEnvoyBlocks_ArePartsOfThePlayground(t *testing.T) {
	// The anchors only share the log among the playground's listeners.
	envoy := strings.NewReplacer(" &log", "", " &mutations", "").Replace(kit.Read(t, root+playground.EnvoyFile))
	for _, block := range blocks(kit.Read(t, blocksPage), "yaml") {
		if !containsIndented(envoy, block) {
			t.Errorf("%s does not have:\n%s", playground.EnvoyFile, block)
		}
	}
}

func TestEnvoyBlocks_WorkInTheEnvoyOfGettingStarted(t *testing.T) {
	t.Parallel()
	dir, addrs := t.TempDir(), kit.Addresses(t, 2)
	admin, edge := addrs[0], addrs[1]
	jwt := kit.Output(t, "sh", "-ec", `cd "$0"; `+blocks(kit.Read(t, blocksPage), "sh")[0]+`printf %s "$jwt"`, dir)
	backend := kit.Backend(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	port := func(address string) string { return "port_value: " + strings.TrimPrefix(address, "127.0.0.1:") }
	config := strings.NewReplacer(
		"port_value: 10000", port(edge), "port_value: 8080", port(backend),
		"jwks.json", filepath.Join(dir, "jwks.json"), "access.log", filepath.Join(dir, "access.log"),
	).Replace(envoyWithBlocks(t))
	kit.Envoy(t, admin, "admin: {address: {socket_address: {address: 127.0.0.1, "+port(admin)+"}}}\n"+config)

	for token, want := range map[string]int{jwt: http.StatusOK, jwt + "AAAA": http.StatusUnauthorized} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+edge, nil)
		kit.Check(t, err)
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(req)
		kit.Check(t, err)
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		kit.Check(t, err)
		if resp.StatusCode != want {
			t.Errorf("got %d %s, want %d", resp.StatusCode, body, want)
		}
	}
}

func TestEnvoyBlocks_LogThePathThatTheClientHasSent(t *testing.T) {
	t.Parallel()
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-Path", r.URL.Path) }))
	for _, usesRemoteAddress := range []string{"true", "false"} {
		admin, edge, log := kit.Address(t), kit.Address(t), filepath.Join(t.TempDir(), "access.log")
		block := strings.Replace(blocks(kit.Read(t, blocksPage), "yaml")[1], "access.log", log, 1)
		envoy := kit.Envoy(t, admin, strings.NewReplacer(
			"http_filters:", strings.ReplaceAll(block+"use_remote_address: "+usesRemoteAddress+"\nhttp_filters:", "\n", "\n          "),
			"routes: [", "routes: [{match: {prefix: /old}, route: {cluster: backend, prefix_rewrite: /new}}, "+
				"{match: {prefix: /denied}, direct_response: {status: 429}}, ",
		).Replace(kit.Bootstrap(admin, edge, backend)))
		forwarded := map[string]string{"/old?a=1": "/new", "/plain": "/plain", "/denied": ""}
		for path, want := range forwarded {
			for _, header := range []string{"x-other: 1", "x-envoy-original-path: /forged"} {
				if got := (kit.Client{URL: "http://" + edge}).Send(t, path, header).Header.Get("X-Path"); got != want {
					t.Fatalf("the backend gets %q for %s, want %q", got, path, want)
				}
			}
		}
		kit.Check(t, envoy.Stop()) // It then writes the log.
		for path := range forwarded {
			if got := kit.Read(t, log); strings.Count(got, `"path":"`+path+`"`) != 2 {
				t.Errorf("with use_remote_address: %s, want two lines for %s:\n%s", usesRemoteAddress, path, got)
			}
		}
	}
}

func TestEnvoyBlocks_AnInnerEnvoyKeepsTheOriginalPathForItsBackend(t *testing.T) {
	t.Parallel()
	page := kit.Read(t, blocksPage)
	advice := regexp.MustCompile("those five lines.* leave them out, and write `(path: .*?)`").FindStringSubmatch(page)
	if advice == nil {
		t.Fatal("the page does not say what to paste into an inner Envoy")
	}
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Original", r.Header.Get("X-Envoy-Original-Path"))
	}))
	ofEdge := blocks(page, "yaml")[1]
	ofInner := regexp.MustCompile(`path: "%REQ.*`).ReplaceAllLiteralString(strings.SplitN(ofEdge, "\n", 6)[5], advice[1])
	for block, want := range map[string]string{ofEdge: "", ofInner: "/shop/cart"} {
		admin, inner, log := kit.Address(t), kit.Address(t), filepath.Join(t.TempDir(), "access.log")
		pasted := strings.ReplaceAll(strings.Replace(block, "access.log", log, 1)+"http_filters:", "\n", "\n          ")
		envoy := kit.Envoy(t, admin, strings.Replace(kit.Bootstrap(admin, inner, backend), "http_filters:", pasted, 1))
		reply := kit.Client{URL: "http://" + inner}.Send(t, "/cart", "x-envoy-original-path: /shop/cart")
		kit.Check(t, envoy.Stop())
		if got, logged := reply.Header.Get("X-Original"), kit.Read(t, log); got != want || !strings.Contains(logged, `"path":"/cart"`) {
			t.Errorf("the backend gets %q, want %q, and the log has %s", got, want, logged)
		}
	}
}

func TestAIGatewayPrices_AreValidAndReadWhatTheRouteReports(t *testing.T) {
	t.Parallel()
	shown := blocks(kit.Read(t, root+"docs/install/envoy-gateway.md"), "yaml")
	at := slices.IndexFunc(shown, func(block string) bool { return strings.HasPrefix(block, "llmRequestCosts:") })
	if at < 0 || at+1 == len(shown) {
		t.Fatal("the page has no block with llmRequestCosts that a policy follows")
	}
	route, policy := shown[at], shown[at+1]
	kit.Output(t, kit.Binary(t), "check", "--strict", kit.TempFile(t, "shop.yaml", "domain: shop\npolicies:\n"+policy))
	for _, key := range regexp.MustCompile(`ai_gateway:(\w+)`).FindAllStringSubmatch(policy, -1) {
		if !strings.Contains(route, "metadataKey: "+key[1]+",") {
			t.Errorf("the route does not report %s", key[1])
		}
	}
}

func TestAIGatewayBudgets_DenyEveryPathThatCostsAndStopRetries(t *testing.T) {
	t.Parallel()
	shown := blocks(kit.Read(t, root+"docs/install/envoy-gateway.md"), "yaml")
	budgets := slices.DeleteFunc(shown, func(block string) bool { return !strings.Contains(block, "io.envoy.ai_gateway:") })
	if len(budgets) != 2 {
		t.Fatalf("the page has %d budgets, want 2", len(budgets))
	}
	backend := kit.Backend(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, budget := range budgets {
		spent := regexp.MustCompile(`limit: \d+`).ReplaceAllString(budget, "limit: 60000")
		spent = regexp.MustCompile(`estimate: \d+`).ReplaceAllString(spent, "estimate: 60000")
		spent = strings.NewReplacer("jwt_claim: sub", "header: x-user", "fixed_window", "sliding_window", "1mo", "1d").Replace(spent)
		file, admin, edge := kit.TempFile(t, "shop.yaml", "domain: shop\npolicies:\n"+spent), kit.Address(t), kit.Address(t)
		service := kit.Service(t, kit.Address(t), file, kit.Redis(t))
		kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), file, service.GRPC, kit.Bootstrap(admin, edge, backend)))
		for _, c := range [][2]string{
			{"/v1/chat/completions", "200 "}, // It spends the budget.
			{"/v1/chat/completions", "429 false"},
			{"/anthropic/v1/messages", "429 false"},
			{"/cohere/v2/rerank", "429 false"},
			{"/anthropic/v1/messages/count_tokens?beta=true", "200 "},
			{"/v1/responses/input_tokens", "200 "},
		} {
			got := kit.Output(t, "curl", "-so", "/dev/null", "-w", "%{http_code} %header{x-should-retry}", "-H", "x-user: ann", "-d", "{}", edge+c[0])
			if got != c[1] {
				t.Errorf("%s gets %q, want %q, with:\n%s", c[0], got, c[1], budget)
			}
		}
	}
}

// explainedWarnings are the warnings that a guide is about. Its page must quote them.
var explainedWarnings = map[string]string{
	"allow-and-block": "Envoy knows no allowlist",
	"ingress-nginx":   "Envoy knows no allowlist",
	"api-keys":        "a client can choose the header x-customer",
	"login":           "a client can choose the header x-account",
}

func TestExamples_CauseNoUnexplainedWarning(t *testing.T) {
	t.Parallel()
	examples, _ := filepath.Glob(root + "docs/guides/*.yaml") // Only a malformed pattern is an error.
	for _, path := range []string{"guides/ci/policies", "guides/teams", "guides/llm-budgets/policies.yaml", "runbooks/policies"} {
		examples = append(examples, root+"docs/"+path)
	}
	envoy := kit.TempFile(t, "envoy.yaml", envoyWithBlocks(t))
	for _, path := range examples {
		name := strings.TrimSuffix(filepath.Base(path), ".yaml")
		found := warnings(t, "check", path)
		if name != "rlqs" { // RLQS has no generated filters.
			found = append(found, warnings(t, "generate", "envoy", "--policies", path, "--service", "127.0.0.1:8081", "--into", envoy)...)
		}
		if explained, ok := explainedWarnings[name]; ok {
			isExplained := func(warning string) bool { return strings.Contains(warning, explained) }
			if !slices.ContainsFunc(found, isExplained) || !isExplained(kit.Read(t, root+"docs/guides/"+name+".md")) {
				t.Errorf("%s must cause the warning %q, and its guide must quote it", path, explained)
			}
			found = slices.DeleteFunc(found, isExplained)
		}
		if len(found) > 0 {
			t.Errorf("%s causes:\n%s", path, strings.Join(found, "\n"))
		}
	}
}

// warnings runs ratelimit, which must succeed, and returns its warnings.
func warnings(t *testing.T, args ...string) []string {
	out, err := exec.CommandContext(t.Context(), kit.Binary(t), args...).CombinedOutput()
	if err != nil {
		t.Errorf("ratelimit %q: %v\n%s", args, err, out)
	}
	return regexp.MustCompile(`(?m)^warning: .*`).FindAllString(string(out), -1)
}

// envoyWithBlocks returns the Envoy configuration of Getting started, with both blocks pasted where their page says.
func envoyWithBlocks(t *testing.T) string {
	shown := blocks(kit.Read(t, blocksPage), "yaml")
	jwtAuthn, accessLog := shown[0], shown[1]
	envoy := blocks(kit.Read(t, root+"docs/getting-started.md"), "yaml")[1]
	filters := regexp.MustCompile(`(?m)^( +)http_filters:\n`).FindStringSubmatch(envoy)
	if filters == nil {
		t.Fatalf("the Envoy of Getting started has no http_filters:\n%s", envoy)
	}
	var pasted strings.Builder
	for line := range strings.Lines(accessLog + "http_filters:\n" + jwtAuthn) {
		pasted.WriteString(filters[1] + line)
	}
	return strings.Replace(envoy, filters[0], pasted.String(), 1)
}
