package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
)

func TestServe_TellsOfUsageThatIsNotCharged(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [{endpoint_id: chat, cost: {response_header: x-tokens},
		token_bucket: {rate: 600000/min}, fail_mode: fail_closed}]}`)
	f.replicas[0].awaitLog(t, map[string]any{"level": "warn", "message": "part of the configuration has no effect"})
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
