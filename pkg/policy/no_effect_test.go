package policy_test

import (
	"cmp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Each of these files loads, but some requests get no limit, or no exemption.
func TestLoad_WarnsOfPoliciesThatSilentlyDoNotApply(t *testing.T) {
	const hourly = "sliding_window: {limit: 5, window: 1h}, fail_mode: fail_open}"
	policies := func(fields ...string) string {
		return "policies: [{endpoint_id: " + strings.Join(fields, ", "+hourly+", {endpoint_id: ") + ", " + hourly + "]"
	}
	const exemption = "policies: [{endpoint_id: health, match: {path: /search/health}, always: admit, replaces: [search.a]"
	const twoKeys = "a, match: {path: '/r/{id}'}, per: {repo: {path_param: id}, term: {query: q}}"
	for name, c := range map[string]struct{ platform, team, teamMatch, want string }{
		"two replace each other": {platform: policies("a, match: {}, replaces: [b]", "b, match: {}, replaces: [a]"), want: `"a" also replaces this policy`},
		"three do":               {platform: policies("a, match: {}, replaces: [b]", "b, match: {}, replaces: [c]", "c, match: {}, replaces: [a]"), want: `"a" also replaces`},
		"two of a team do":       {team: policies("search.a, match: {}, replaces: [search.b]", "search.b, match: {}, replaces: [search.a]"), want: "also replaces"},
		"they share no request":  {platform: policies("a, match: {path: /a}, replaces: [b]", "b, match: {path: /b}, replaces: [a]")},
		"one is in shadow mode":  {platform: policies("a, match: {}, replaces: [b]", "b, match: {}, replaces: [a], shadow: true")},
		"two exemptions do":      {platform: "policies: [{endpoint_id: a, match: {}, always: admit, replaces: [b]}, {endpoint_id: b, match: {}, always: admit, replaces: [a]}]"},
		"two replace a third":    {platform: policies("a, match: {}, replaces: [b, c]", "b, match: {}, replaces: [c]", "c, match: {}")},

		"empty headers in except":    {platform: policies("a, except: {headers: {}}"), want: "except has no condition"},
		"in a team's list":           {team: policies("search.a, except: [{path: /x}, {query: {}}]"), want: "except has no condition"},
		"in one that replaces":       {platform: policies("a, match: {claims: {}}, replaces: [b]", "b, match: {}"), want: "match has no condition"},
		"beside a path":              {platform: policies("a, except: {path: /x, headers: {}}")},
		"in the match of a limit":    {platform: policies("a, match: {headers: {}}")},
		"before_auth and exemption":  {platform: exemption + "}]", team: policies("search.a, match: {}, before_auth: true"), want: "add before_auth: true here"},
		"both have before_auth":      {platform: exemption + ", before_auth: true}]", team: policies("search.a, match: {}, before_auth: true")},
		"before_auth and team claim": {team: policies("search.a, match: {}, before_auth: true"), teamMatch: "{claims: {org: a}}", want: "remove before_auth"},
		"a team's claim alone":       {team: policies("search.a, match: {}"), teamMatch: "{claims: {org: a}}"},

		"a denylist with a path key": {platform: policies(twoKeys, "b, per: {t: {header: x-t}}") + "\noverrides: [{when: {t: a, repo: b}, always: deny}]", want: "sees a path_param only"},
		"with a query key":           {platform: policies(twoKeys, "b, per: {t: {header: x-t}}") + "\noverrides: [{when: {t: a, term: b}, always: deny}]"},
		"with keys of one policy":    {platform: policies(twoKeys) + "\noverrides: [{when: {term: a, repo: b}, always: deny}]"},
	} {
		m := newTeamsDir(t)
		m.put("teams.yaml", strings.Replace(twoTeams, "{path_prefix: /search}", cmp.Or(c.teamMatch, "{path_prefix: /search}"), 1)+c.platform)
		m.put("search/limits.yaml", cmp.Or(c.team, "policies: []"))
		m.put("pdftalk/limits.yaml", "policies: []")
		set, err := policy.Load(policy.Own, m.dir)
		must(t, err)
		if got := set.Warnings(); len(got) != min(1, len(c.want)) || !strings.Contains(got.Error(), c.want) {
			t.Errorf("%s: the warnings are %q, want %q", name, got.Error(), c.want)
		}
	}
}

func TestNotes_TellWhereAnEmptyValueOfAListMatches(t *testing.T) {
	for override, isNoted := range map[string]bool{
		`{when: {org: [a, ""]}, always: deny}`:            true, // It has if_missing: share.
		`{when: {site: ""}, always: admit}`:               true,
		`{when: {site: ""}, always: deny, policy: other}`: true,

		`{when: {org: ""}, always: admit}`:             false,
		`{when: {org: ""}, always: deny, policy: all}`: false,
		`{when: {org: (missing)}, always: deny}`:       false,
		`{when: {tenant: ""}, always: deny}`:           false, // Only hand-written descriptors have it.
	} {
		d, _ := parseKeyed(t, "- "+override)
		if got := d.Notes().Error(); strings.Contains(got, "f.yaml:11") != isNoted {
			t.Errorf("%s: the notes are %q", override, got)
		}
	}
}
