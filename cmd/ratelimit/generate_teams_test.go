package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestGenerate_NamesTheTeamThatIsInTheWayAndCanSkipIt(t *testing.T) {
	base := kit.TempFile(t, "envoy.yaml", kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"))
	envoy := []string{"generate", "envoy", "--service", "127.0.0.1:8081", "--into", base}
	one := hourly("a", 1, 5, "x-own")
	for _, c := range []struct {
		policies, want string
		command        []string
	}{
		{strings.Replace(one, "header", "jwt_claim", 1), "a.p0 of the team a", envoy},
		{hourly("a", 60, 5, "x-own#"), "a.p0 of the team a", envoy},
		{"typo", filepath.Join("a", "p.yaml"), envoy},
		{
			strings.Replace(one, "fail_open", "fail_closed", 1), "a.p0 of the team a",
			[]string{"generate", "contour", "--local-limit", "10"},
		},
	} {
		args := append(c.command, "--policies", withTeams(t, c.policies, hourly("b", 1, 5, "x-key")))
		got := ratelimit(t, args...)
		if got.code != 1 || !strings.Contains(got.errOut, c.want) || !strings.Contains(got.errOut, "pass --skip-team a\n") {
			t.Errorf("%.60s: exit code %d: %s", c.policies, got.code, got.errOut)
		}
		if got := ratelimit(t, append(args, "--skip-team", "a", "--skip-team", "typo")...); !strings.Contains(got.errOut, `no team "typo"`) {
			t.Errorf("a misspelt team: %+v", got)
		}
		got = ratelimit(t, append(args, "--skip-team", "a")...)
		if got.code != 0 || !strings.Contains(got.out, "x-key") || strings.Contains(got.out, "x-own") ||
			!strings.Contains(got.errOut, "warning: the team a is skipped") {
			t.Errorf("%.60s, skipped: exit code %d: %s", c.policies, got.code, got.errOut)
		}
	}
}

func TestGenerate_AProxyWithoutATeamIsStale(t *testing.T) {
	set, err := policy.Load(policy.Own, withTeams(t, hourly("a", 1, 5, "x-own"), hourly("b", 1, 5, "x-key")))
	kit.Check(t, err)
	d := set.Domain("mesh")
	if m := manifest.New(manifest.WithoutTeams(d, "a"), time.Now()); m.Hash == manifest.Hash(d) || !m.Compare(d, time.Now()).HasOldOutageRules {
		t.Errorf("the service would take this proxy for a current one: %+v", m)
	}
}
