package replay

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
)

func TestRun_ReadsALineAsTheServiceWouldHaveReadItsRequest(t *testing.T) {
	const (
		byOrg     = "per: {org: {jwt_claim: org}}"
		forAdmins = "match: {metadata: {'auth:roles': {wildcard: '*admin*'}}}, cost: 10, max_cost: 10"
	)
	for _, c := range []struct {
		policy, field string
		denied        int // of two such lines
	}{
		{byOrg, `"jwt_claim.org": 42`, 0},
		{byOrg, `"jwt_claim.org": "true"`, 0},
		{byOrg, `"jwt_claim.org": true`, 2},
		{byOrg, `"jwt_claim.org": ["acme"]`, 2},
		{byOrg, `"jwt_claim.org": {"id": 7}`, 2},
		{forAdmins, `"metadata.auth:roles": ["user", "admin"]`, 1},
		{forAdmins, `"metadata.auth:roles": "[\"admin\"]"`, 1},
		{forAdmins, `"metadata.auth:roles": {"admin": false}`, 0},
		{byOrg, `"jwt_claim.org": null`, 0},
		{byOrg, `"jwt_claim.org": null, "header.access-control-request-method": "PUT"`, 0},
		{byOrg, `"jwt_claim.org": null, "header.access-control-request-method": null`, 2},
	} {
		method := "GET"
		if strings.Contains(c.field, "null") {
			method = "OPTIONS"
		}
		line := `{"start_time": "2026-01-01T00:00:00Z", "method": "` + method + `", "path": "/", ` + c.field + "}\n"
		cfg := Config{Domain: "d", Set: parse(t,
			"policies: [{endpoint_id: p, sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open, "+c.policy+"}]")}
		reader := accesslog.NewReader([]accesslog.Input{{Name: "log", Reader: strings.NewReader(line + line)}},
			accesslog.Config{Attributes: Attributes(cfg)})
		report, err := Run(t.Context(), cfg, reader)
		reader.Close()
		if err != nil || report.Denied != c.denied {
			t.Errorf("%s with %s: got %+v, %v, want %d denied", c.policy, c.field, report, err, c.denied)
		}
	}
}
