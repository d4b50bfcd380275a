package generate_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestOutage_WarnsWhereEnvoyCountsByAKeyWithIgnoreCase(t *testing.T) {
	const per = "per: {user: {header: x-user, ignore_case: true}}"
	for policy, want := range map[string]bool{
		hourly + per: true,
		hourly + per + ", fallback_rate_per_process: 1/s":                       false,
		hourly + "per: {user: {header: x-user}}":                                false,
		"fixed_window: {limit: 10, window: 1h}, fail_mode: fail_closed, " + per: false,
	} {
		g, err := generate.New(domainOf(t, policy), generate.Config{})
		if err != nil {
			t.Fatal(err)
		}
		g.Envoy()
		if got := strings.Contains(strings.Join(g.Warnings, "\n"), "cannot apply ignore_case"); got != want {
			t.Errorf("%s: the warnings are %q", policy, g.Warnings)
		}
	}
}
