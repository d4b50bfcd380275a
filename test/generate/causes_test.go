package generate_test

import (
	"fmt"
	"html"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const causesLog = `stat_prefix: edge
          access_log:
          - name: file
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
              path: %s
              log_format: {text_format_source: {inline_string: "%%RESPONSE_CODE_DETAILS%% %[2]sendpoint_id)%% %[2]sdenied_for)%%\n"}}`

// startWithEveryCause runs a policy for each cause of a denial, and returns the path of Envoy's access log.
func startWithEveryCause(t *testing.T) (s *stack, accessLog string) {
	const teams = "\nteams: [{directory: team, match: {path: /team}, if_invalid: deny}]"
	policies := func(header string) string {
		return file(
			"endpoint_id: rate, match: {path: /rate}, "+perTenant+daily(1),
			"endpoint_id: running, match: {path: /running}, running: {limit: 1, for_at_most: 1h}",
			"endpoint_id: block, match: {path: /block}, "+perTenant+"block_for: 1h, "+daily(1),
			"endpoint_id: never, match: {path: /never}, always: deny",
			"endpoint_id: cost, match: {path: /cost}, cost: {header: x-cost}, "+daily(5),
			"endpoint_id: open, match: {path: /open}, "+daily(1)+failOpen,
			"endpoint_id: stale, match: {path: /stale}, per: {k: {header: "+header+"}}, "+daily(1),
		) + "\noverrides: [{when: {client_address: 127.0.0.1, tenant: banned}, always: deny}]"
	}
	dir, at := t.TempDir(), kit.Addresses(t, 2)
	s = &stack{client: client{t: t, addr: at[1]}, policies: dir, redis: kit.Redis(t)}
	kit.Write(t, filepath.Join(dir, "platform.yaml"), policies("x-new")+teams)
	kit.Write(t, filepath.Join(dir, "team/limits.yaml"), "policies: typo")
	s.service = labtest.NewService(t, lab.ServiceConfig{
		Flags: []string{"--policies", dir, "--redis", s.redis.URL(), kit.Budget(kit.RedisTimeout)},
	})
	accessLog = filepath.Join(t.TempDir(), "access.log")
	base := strings.Replace(kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend))), "stat_prefix: edge",
		fmt.Sprintf(causesLog, accessLog, "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:"), 1)
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), kit.TempFile(t, "old.yaml", policies("x-old")), s.service.GRPC, base))
	return s, accessLog
}

func TestEveryDenialCanBeFound(t *testing.T) {
	t.Parallel()
	s, accessLog := startWithEveryCause(t)
	causes := map[denial.Kind]struct {
		policy, replies, request string
		headers                  []string
	}{
		denial.RateLimit:        {"rate", "200 0, 429", "/rate", []string{acme}},
		denial.ConcurrencyLimit: {"running", "200, 429", "/running", []string{"x-hold: 1"}},
		denial.BlockFor:         {"block", "200 0, 429, 429", "/block", []string{acme}},
		denial.Denylist:         {"(override)", "429", "/", []string{"x-tenant: banned"}},
		denial.AlwaysDeny:       {"never", "429", "/never", nil},
		denial.CostTooHigh:      {"cost", "429", "/cost", []string{"x-cost: 6"}},
		denial.MissingKey:       {"rate", "429", "/rate", nil},
		denial.InvalidRequest:   {"(none)", "429", "/rate" + strings.Repeat("/a;b/%2e%2e/.%252e/%2f", 60), nil},
		denial.FallbackLimiter:  {"open", "200, 429", "/open", nil},
		denial.FailClosed:       {"rate", "503", "/rate", []string{other}},
		denial.StaleProxy:       {"stale", "503", "/stale", nil},
		denial.InvalidTeam:      {"team.(invalid)", "503", "/team", nil},
	}
	var rows []string
	for _, kind := range denial.Kinds {
		c, isTested := causes[kind]
		if !isTested {
			t.Fatalf("%s has no case here", kind)
		}
		if kind == denial.FallbackLimiter {
			s.redis.Kill()
		}
		s.want(c.replies, c.request, c.headers...)
		s.awaitMetric(regexp.QuoteMeta(fmt.Sprintf(`ratelimit_denials_total{denied_for="%s",domain="mesh",endpoint_id="%s"} %d`,
			kind, c.policy, max(1, strings.Count(c.replies, "429")))))
		rows = append(rows, fmt.Sprintf(`<code>%s</code><small>%s[^<]*</small></td><td class="name">%s</td>`,
			kind, regexp.QuoteMeta(html.EscapeString(kind.Meaning())), regexp.QuoteMeta(c.policy)))
		labtest.Eventually(t, fmt.Sprintf("%s in the log", kind), func() bool {
			return len(s.service.Lines(map[string]any{"endpoint_id": c.policy, "denied_for": string(kind)})) > 0
		})
		line := fmt.Sprintf(" %s %s\n", strings.Replace(c.policy, "(none)", "-", 1), kind)
		labtest.Eventually(t, "the access log to end with"+line, func() bool { return strings.HasSuffix(kit.Read(t, accessLog), line) })
	}
	for _, row := range rows {
		labtest.Eventually(t, "the status page has "+row, func() bool { return regexp.MustCompile(row).MatchString(s.admin("/")) })
	}

	s.killService() // The runbook tells these denials by the details that Envoy gives them.
	s.want("200, 429", "/open")
	s.want("503", "/rate", acme)
	for _, explained := range []excerpt.Excerpt{excerpt.DeniedByEnvoy, excerpt.UndecidedInEnvoy} {
		details := explained.Text(t)
		labtest.Eventually(t, details, func() bool { return strings.Contains(kit.Read(t, accessLog), details) })
	}
}

func TestAnAddressRangeCanBeListedWhateverKeysThePoliciesHave(t *testing.T) {
	t.Parallel()
	policies := file("endpoint_id: api, match: {path: /api}, " + perTenant + daily(1))
	s := start(t, policies)
	const from = "x-forwarded-for: "
	s.want("200 0, 429", "/api", acme, from+"10.0.0.1")
	s.reload(policies + `
overrides:
- {when: {client_address: [203.0.113.0/24, "2001:db8::/32"]}, always: deny, until: 2100-01-01}
- {when: {client_address: 198.51.100.0/24}, always: deny, until: 2020-01-01}
- {when: {client_address: 10.0.0.0/8}, always: admit}`)
	s.want("429", "/", from+"203.0.113.9")
	s.want("429", "/api", other, from+"2001:db8:1::1")
	s.want("200 0", "/api", other, from+"198.51.100.1")
	s.want("200, 200", "/api", acme, from+"10.0.0.1")
	s.awaitProxies("mesh", "current", 1)
}

// The filter is that of the runbook, with a burst of 2 and no refill while the test runs.
func TestTheCeilingDeniesAFloodWithoutACall(t *testing.T) {
	t.Parallel()
	ceiling := strings.Replace(excerpt.AttackCeiling.Text(t), "max_tokens: 1000, tokens_per_fill: 200, fill_interval: 1s", "max_tokens: 2, fill_interval: 3600s", 1)
	s := setup{filters: ceiling}.start(t, file("endpoint_id: all, before_auth: false, "+perAddress+daily(9)))
	if r := s.want("200 8, 200 7, 429, 429", "/", "x-forwarded-for: 203.0.113.9"); r.header.Get("Retry-After") != "1" {
		t.Errorf("the denial has the headers %v", r.header)
	}
	s.want("200 8", "/", "x-forwarded-for: 192.0.2.7")
	calls, denied := kit.Stat(t, s.envoy, `cluster\.ratelimit_generated\.upstream_rq_total`), kit.Stat(t, s.envoy, `ceiling\.http_local_rate_limit\.rate_limited`)
	if calls != 3 || denied != 2 {
		t.Errorf("Envoy has made %d calls and denied %d requests, want 3 and 2", calls, denied)
	}
}
