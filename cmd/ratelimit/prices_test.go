package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// In pricedChat, 10 tokens of input, 4 of them cached, cost 22, and 6 with the small model.
const pricedChat = `{domain: shop, policies: [{endpoint_id: chat, fail_mode: fail_closed, sliding_window: {limit: 100, window: 24h},
	per: {user: {header: x-user}, model: {header: x-model, shared: true, if_missing: share}},
	cost: {response_metadata: {"llm:in": 3, "llm:cached": 1}, included: {"llm:cached": "llm:in"}, final: "llm:done", estimate: 90,
		prices: [{when: {model: small}, response_metadata: {"llm:in": 1, "llm:cached": 0}, estimate: 20}, {when: {user: secret}, estimate: 5}]}}],
	overrides: [{policy: chat, when: {user: trial}, limits: {chat: 50}}]}`

func TestPrices_AreShownAndExplained(t *testing.T) {
	t.Parallel()
	file, redis := policyFile(t, pricedChat), labtest.NewServer(t, lab.Config{}).URL()
	explain, bucket := "explain --policies "+file+" GET / -H x-user:", "bucket --redis "+redis+" --policies "+file+" GET / -H x-user:"
	for _, c := range []struct{ args, want, unwanted string }{
		{"check " + file, "included llm:cached is counted within llm:in final a stream that is cut off after llm:done", "secret"},
		{"check " + file, "prices model=small: llm:cached times 0, llm:in times 1, estimate 20 user=(1 listed): ", "secret"},
		{"check --json " + file, `"included": { "llm:cached": "llm:in" }, "final": "llm:done", "prices": [ { "when": { "model": [ "small" ] }, ` +
			`"sum": { "response_metadata.llm:cached": 0, "response_metadata.llm:in": 1 }, "estimate": 20 }`, "secret"},
		{explain + "ann -H x-model:small", "prices entry 1, for model=small", "90 until"},
		{explain + "ann -H x-model:small", "llm:cached times 0 plus response_metadata llm:in times 1, estimated as 20", "times 3"},
		{explain + "ann -H x-model:small --json", `"price_entry": 1`, "secret"},
		{explain + "ann -H x-model:other", "no entry fits", "estimate 20"},
		{explain + "trial -H x-model:other", "costs 90, which never fits", "estimate 20"},
		{bucket + "trial -H x-model:other", "cost of 90 never fits", "100 of"},
		{bucket + "trial -H x-model:small", "50 of 50", "never fits"},
	} {
		got := ratelimit(t, strings.Fields(c.args)...)
		if text := strings.Join(strings.Fields(got.out), " "); !strings.Contains(text, c.want) || strings.Contains(text, c.unwanted) {
			t.Errorf("%s: want %q and no %q, got\n%s%s", c.args, c.want, c.unwanted, got.out, got.errOut)
		}
	}
}

func TestPrices_ApplyInATestFile(t *testing.T) {
	t.Parallel()
	step := func(model string, left int) string {
		return fmt.Sprintf(`{request: GET /, headers: {x-user: ann, x-model: %s}, expect: {headers: {x-ratelimit-remaining: %d}},
			response: {metadata: {"llm:in": 10, "llm:cached": 4, "llm:done": true}}}, `, model, left)
	}
	tests := policyFile(t, "{tests: [{name: a, steps: ["+step("small", 80)+step("other", 4)+step("small", 52)+"]}]}")
	if got := ratelimit(t, "test", "--policies", policyFile(t, pricedChat), tests); got.code != 0 {
		t.Errorf("exit code %d:\n%s%s", got.code, got.out, got.errOut)
	}
}

func TestPrices_ApplyInAReplay(t *testing.T) {
	t.Parallel()
	// Ten streams of 6 tokens fit, but only five that keep their estimate of 20. No line has cached tokens.
	for _, c := range []struct{ model, done, want string }{
		{"small", `"yes"`, `"denied": 0`}, {"small", "null", `"denied": 5`}, {"other", "true", `"denied": 9`},
	} {
		var log string
		for i := range 10 {
			log += fmt.Sprintf(`{"start_time": "2026-03-01T10:00:0%dZ", "method": "GET", "path": "/", "response_code": 200, `+
				`"response_code_details": "downstream_remote_disconnect", "header.x-user": "ann", "header.x-model": %q, `+
				`"response_metadata.llm:in": 6, "response_metadata.llm:cached": null, "response_metadata.llm:done": %s}`+"\n", i, c.model, c.done)
		}
		got := ratelimit(t, "replay", "--json", "--policies", policyFile(t, pricedChat), policyFile(t, log))
		if total, _, _ := strings.Cut(got.out, `"policies"`); got.code != 0 || !strings.Contains(total, c.want) || strings.Contains(got.out, "response_metadata") {
			t.Errorf("%+v: exit code %d:\n%s%s", c, got.code, got.out, got.errOut)
		}
	}
}

func TestLookup_TakesTheEstimateOfTheModel(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, pricedChat)
	f.mustPass(1, 1, "/", `"x-user": "ann", "x-model": "small"`)
	f.looksUp("user=ann model=small", "is within its limits")
	f.looksUp("user=ann model=other", "denied by chat")
	f.looksUp("user=ann", "requests with another estimate in chat. Add model=VALUE")
	if page := f.shows("/policy?domain=shop&id=chat", nil, "model=small: llm:cached times 0"); strings.Contains(page, "secret") {
		t.Errorf("the page shows an identity:\n%s", page)
	}
}
