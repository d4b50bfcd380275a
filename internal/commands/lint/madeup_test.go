package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestRun_FindsAValueThatAClientCanMakeUpToEscapeALimit(t *testing.T) {
	const (
		limit     = "token_bucket: {rate: 1/s}, fail_mode: fail_closed"
		anonymous = "{endpoint_id: anonymous, per: {client: client_address}, before_auth: false, " + limit
		replacing = anonymous + "}, {endpoint_id: key, replaces: [anonymous], "
		buffer    = "buffer.v3.Buffer"
	)
	for _, c := range []struct{ policies, ahead, want string }{
		{replacing + "per: {k: {header: x-key, if_missing: skip}}, " + limit, buffer, "its header x-key, which replaces anonymous by key"},
		{replacing + "per: {k: {query: key, if_missing: skip}}, " + limit, buffer, "which replaces anonymous by key"},
		{replacing + "match: {headers: {x-key: {wildcard: '*'}}}, always: admit", buffer, "which replaces anonymous by key"},
		{anonymous + ", except: {headers: {x-key: {wildcard: '*'}}}", buffer, "which exempts it from anonymous"},
		{anonymous + ", except: {headers: {x-key: a-secret}}", buffer, ""},
		{replacing + "per: {k: {jwt_claim: sub, if_missing: skip}}, " + limit, buffer, ""},
		{anonymous + "}, {endpoint_id: key, per: {k: {header: x-key}}, " + limit, buffer, ""},
		{replacing + "per: {k: {header: x-key, if_missing: skip}}, " + limit, "api_key_auth.v3.ApiKeyAuth, key_sources: [{header: x-key}]", ""},
	} {
		set := load(t, "{domain: mesh, policies: ["+c.policies+"}]}")
		g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		if err != nil {
			t.Fatal(err)
		}
		report, err := run(t, set, edited(t, g.Envoy(), "# Your own filters", "- {name: own, typed_config: {"+httpType+c.ahead+"}}\n#"))
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, r := range report.Results {
			if strings.Contains(r.Remedy, "api-keys.md") {
				got += r.Reason
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s behind %s: got %q, want %q", c.policies, c.ahead, got, c.want)
		}
	}
}
