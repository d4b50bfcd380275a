package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

func TestStaleProxies_AreRedOnlyIfOneIsHarmful(t *testing.T) {
	for harmful, want := range []summary.Severity{summary.Warning, summary.Failure} {
		var f findings
		f.addProxies(proxies.Status{Harmful: harmful, Stale: []proxies.Group{
			{State: proxies.UnknownDomain, Domain: "idle", Remedy: "load it"},
			{State: proxies.CannotEnforce, Domain: "busy", Remedy: "generate", IsHarmful: harmful > 0},
		}})
		if p := f.problems[0]; p.Severity != want || strings.Contains(p.Details[0], "busy") != (harmful > 0) {
			t.Errorf("with %d harmful proxies: %+v", harmful, p)
		}
		// The service does not see every harm, such as a missed exemption of a numeric claim.
		if why := f.problems[0].Why; strings.Contains(why, "may miss a limit or an exemption") != (harmful == 0) {
			t.Errorf("with %d harmful proxies, the reason is %q", harmful, why)
		}
	}
}

func TestRejectedEdit_IsRedOnceItsDomainIsNamed(t *testing.T) {
	set, err := policy.Parse("shop.yaml", []byte("{domain: shop, policies: [{endpoint_id: a, match: {}, always: deny}]}"))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	for name, c := range map[string]struct {
		called, checked string
		ago             time.Duration
		want            summary.Severity
	}{
		"nobody names it":                {called: "shop", want: summary.Warning},
		"a caller names it":              {called: "new", ago: 50 * time.Minute, want: summary.Failure},
		"a caller did before the edit":   {called: "new", ago: 2 * time.Hour, want: summary.Warning},
		"a proxy names it":               {called: "shop", checked: "new", want: summary.Failure},
		"an idle proxy names another":    {called: "shop", checked: "old", want: summary.Warning},
		"its name may be misspelt there": {called: "news", want: summary.Failure},
	} {
		s := &Snapshot{Now: now, Policies: set, RejectedSince: now.Add(-time.Hour)}
		s.Files.LastError = "new.yaml:3: unknown field"
		s.Files.Domains = []policy.DomainStatus{{Name: "new"}, {Name: "shop", Version: "1"}}
		s.Requests.LastUnmatched = []rls.UnmatchedDescriptor{{Domain: c.called, Last: now.Add(-c.ago)}}
		if c.checked != "" {
			s.Proxies.Stale = []proxies.Group{{State: proxies.UnknownDomain, Domain: c.checked}}
		}
		var f findings
		f.addFiles(s)
		if p := f.problems[0]; p.Severity != c.want {
			t.Errorf("%s: %+v", name, p)
		}
	}
}
