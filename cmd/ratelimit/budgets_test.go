package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestServe_TellsOfUsageThatIsNotCharged(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [{endpoint_id: chat, cost: {response_header: x-tokens},
		token_bucket: {rate: 600000/min}, fail_mode: fail_closed}]}`)
	f.replicas[0].awaitLog(t, map[string]any{"level": "warn", "message": "a policy file has a mistake"})
	for range 20 {
		for _, end := range []string{`"usage": 1`, `"status": 500`, `"status": 200`} {
			var verdict struct{ Receipt string }
			_, body := fetch(t, http.MethodPost, "http://"+f.apis[0]+"/v1/check", `{"domain": "shop", "request": {"method": "GET", "url": "/"}}`)
			if err := json.Unmarshal([]byte(body), &verdict); err != nil {
				t.Fatal(err)
			}
			fetch(t, http.MethodPost, "http://"+f.apis[0]+"/v1/finish", fmt.Sprintf(`{"domain": "shop", "receipt": %q, %s}`, verdict.Receipt, end))
		}
	}
	f.shows("/", nil, "Write burst: 600000", "chat in shop: 50% of the recent successful responses (20 of 40) have ended without response_header x-tokens")
}

func TestCheck_OnlyNotesAnOverrideThatForgivesUsage(t *testing.T) {
	t.Parallel()
	budget := func(bucket string, overrides int, rate string) string {
		text := "domain: shop\npolicies:\n- {endpoint_id: chat, per: {k: {header: k}}, fail_mode: fail_closed,\n" +
			"   cost: {response_header: x-tokens, estimate: 100}, token_bucket: " + bucket + "}\n"
		if overrides > 0 {
			text += "overrides:\n"
		}
		for i := range overrides {
			text += fmt.Sprintf("- {policy: chat, when: {k: k%d}, limits: {chat: %s}}\n", i, rate)
		}
		return policyFile(t, text)
	}
	const chosen = "{rate: 10000/min, burst: 2000}"
	for want, file := range map[string]string{
		"override of chat has a burst of ": budget(chosen, 1, "1000/min"),
		"(also in 2 later overrides)":      budget(chosen, 12, "1000/min"),
	} {
		if got := ratelimit(t, "check", "--strict", file); got.code != 0 || !strings.Contains(got.out, want) {
			t.Errorf("want exit code 0 and %q, got %+v", want, got)
		}
		var report struct{ Notes []diagnostic }
		got := ratelimit(t, "check", "--strict", "--json", file)
		if err := json.Unmarshal([]byte(got.out), &report); err != nil {
			t.Fatal(err)
		}
		if got.code != 0 || !strings.Contains(fmt.Sprint(report.Notes), want) {
			t.Errorf("--json: want exit code 0 and a note with %q, got %+v", want, got)
		}
		got = ratelimit(t, "generate", "envoy", "--service", "ratelimit:8081", "--policies", file)
		if !strings.Contains(got.errOut, "note: "+file) || !strings.Contains(got.errOut, want) {
			t.Errorf("generate: want a note with %q, got %q", want, got.errOut)
		}
	}
	if got := ratelimit(t, "check", "--strict", budget(chosen, 1, "100/min")); got.code != exitFault {
		t.Errorf("an override that denies every request is no warning: %+v", got)
	}
}
