package problems

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const shopPolicies = `domain: shop
policies:
  - {endpoint_id: api, match: {path_prefix: /api}, per: {key: {header: x-key}}, LIMIT}
  - {endpoint_id: web, match: {path: /web}, per: {client: client_address}, LIMIT}
  - {endpoint_id: login, match: [{path: /login}, {path: /api/login}], per: {client: client_address}, LIMIT}
  - {endpoint_id: export, match: {path: /export}, per: {key: {header: x-key}}, LIMIT}
  - {endpoint_id: health, match: {path: /healthz}, always: admit}
overrides:
  - {when: {client_address: [10.0.0.0/8]}, always: admit}
  - {policy: login, when: {client: [172.16.0.0/12]}, always: admit}
  - {policy: export, when: {key: [backup]}, always: admit}
`

// clients send a number of requests at each multiple of some seconds. A * in address or key is another number each time.
type clients struct {
	path, address, key string
	requests, every    int
}

// phase is a time with the same clients.
type phase struct {
	lasts   time.Duration
	clients []clients
}

func during(lasts time.Duration, all ...clients) phase { return phase{lasts, all} }

// edit stands for a reload of the policies.
var edit = phase{}

func TestTraffic_OpensATicketOnlyWithoutAnInnocentReading(t *testing.T) {
	const minute, hour, public = time.Minute, time.Hour, "203.0.113.*"
	from := func(path, address string) clients { return clients{path, address, "k*", 4, 1} }
	var (
		users, visitors, logins = from("/api", public), from("/web", public), from("/login", public)
		stragglers, monitor     = clients{"/api", public, "k*", 1, 50}, clients{"/api", public, "monitor", 1, 120}
		oneKey, noKey           = clients{"/api", public, "a", 4, 1}, clients{"/api", public, "", 4, 1}
		probes, listedMonitor   = from("/healthz", "192.168.0.9"), clients{"/web", "10.0.0.7", "", 1, 5}
		private, listed         = from("/web", "192.168.0.1"), from("/web", "10.0.0.2")
		day, webDay, night      = during(3*minute, users), during(3*minute, visitors), during(20 * minute)
		batch                   = during(5*minute, oneKey)
	)
	for name, c := range map[string]struct {
		phases []phase
		// tickets were amber for a minute, and notice was shown at some time.
		tickets, notice, text string
	}{
		"a nightly batch":               {phases: []phase{day, night, batch}, notice: "same_key"},
		"a batch each night":            {phases: []phase{day, night, batch, during(4 * hour), batch}, notice: "same_key"},
		"a batch after gradual closing": {phases: []phase{day, during(20*minute, stragglers), batch}, notice: "same_key"},
		"a batch beside a monitor":      {phases: []phase{day, night, during(9*minute, monitor, oneKey)}, notice: "same_key"},
		"a batch after an edit":         {phases: []phase{day, night, edit, batch}, tickets: "fewer_allowed"},
		"one key by day":                {phases: []phase{day, batch}, tickets: "same_key"},
		"one key from the start":        {phases: []phase{batch}, tickets: "same_key"},
		"one key since the night":       {phases: []phase{day, night, during(4*hour+20*minute, clients{"/api", public, "a", 1, 2})}, tickets: "same_key"},

		"a balancer by night":   {phases: []phase{webDay, night, during(5*minute, private)}, tickets: "private_addresses"},
		"a balancer by day":     {phases: []phase{webDay, during(5*minute, private)}, tickets: "private_addresses"},
		"a balancer from start": {phases: []phase{during(5*minute, private)}, tickets: "private_addresses"},

		"closing time": {phases: []phase{during(3*minute, users, probes), during(20*minute, probes)}, notice: "quiet_policies"},
		"requests move": {
			phases:  []phase{during(3*minute, users, probes), during(3*minute, from("/v2", public), probes)},
			tickets: "quiet_policies",
		},
		"requests vanish with an edit": {
			phases: []phase{during(3*minute, users, probes), edit, during(3*minute, probes)}, tickets: "quiet_policies",
		},

		"two scanners": {
			phases: []phase{during(45*time.Second, noKey), night, during(45*time.Second, noKey), night}, notice: "missing_keys",
		},
		"a scanner by day":         {phases: []phase{day, during(5*minute, users, noKey)}},
		"no key":                   {phases: []phase{during(2*minute, noKey)}, tickets: "missing_keys"},
		"no key, in bursts":        {phases: []phase{during(5*minute, clients{"/api", public, "", 50, 60})}, tickets: "missing_keys"},
		"no key, in rare requests": {phases: []phase{during(hour, clients{"/api", public, "", 1, 400})}, tickets: "missing_keys"},
		"one of two proxies strips the key": {
			phases:  []phase{during(minute, users, users), during(2*minute, users, noKey)},
			tickets: "fewer_allowed", text: "api in shop: most denied requests lack a key",
		},

		"a listed balancer":        {phases: []phase{during(2*minute, listed)}, tickets: "all_exempt", text: "domain shop"},
		"a listed balancer by day": {phases: []phase{webDay, during(2*minute, listed)}, tickets: "all_exempt"},
		"a listed balancer since the night": {
			phases: []phase{webDay, night, during(250*minute, clients{"/web", "10.0.0.2", "", 6, 5})}, tickets: "all_exempt",
		},
		"a balancer on the list of a policy": {
			phases:  []phase{during(minute, logins), during(2*minute, from("/login", "172.16.0.1"))},
			tickets: "all_exempt", text: "login in shop",
		},
		"the same while another policy counts": {
			phases: []phase{during(2*minute, from("/api/login", "172.16.0.1"))}, tickets: "all_exempt", text: "login in shop",
		},
		"a listed batch": {phases: []phase{webDay, night, during(10*minute, listed)}, notice: "all_exempt"},
		"a listed monitor all night": {
			phases: []phase{during(3*minute, visitors, listedMonitor), during(250*minute, listedMonitor)}, notice: "all_exempt",
		},
		"a listed monitor after a restart": {phases: []phase{during(hour, listedMonitor)}, notice: "all_exempt"},
		"listed clients beside others":     {phases: []phase{during(5*minute, listed, listed, logins)}},
		"an exempt health check":           {phases: []phase{during(5*minute, probes)}},
		"a listed key on its own path":     {phases: []phase{during(5*minute, clients{"/export", public, "backup", 4, 1})}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newShop(t)
				for _, p := range c.phases {
					r.play(p)
				}
				if got := strings.Join(slices.Sorted(maps.Keys(r.tickets)), " "); got != c.tickets {
					t.Errorf("tickets are %q, want %q", got, c.tickets)
				}
				if c.notice != "" && !r.notices[c.notice] {
					t.Errorf("notices are %v, want %s", r.notices, c.notice)
				}
				if got := fmt.Sprint(r.tickets); !strings.Contains(got, c.text) {
					t.Errorf("%s lacks %q", got, c.text)
				}
			})
		})
	}
}

// These are the faults of test/diagnosis that a replica judges by what it has seen before.
func TestTraffic_FaultsOpenTheirTicketWhateverTheAgeOfTheReplicas(t *testing.T) {
	const minute, public = time.Minute, "203.0.113.*"
	from := func(path, address, key string) []clients { return []clients{{path, address, key, 8, 1}} }
	users := from("/api", public, "k*")
	for name, c := range map[string]struct {
		// before is the traffic that a fault needs to show. The others are there from the first request on.
		before, fault []clients
		ticket        string
	}{
		"a private balancer":      {nil, from("/web", "192.168.0.1", ""), "private_addresses"},
		"a public balancer":       {nil, from("/web", "198.51.100.1", ""), "same_key"},
		"a listed balancer":       {nil, from("/web", "10.0.0.2", ""), "all_exempt"},
		"one key for all":         {nil, from("/api", public, "a"), "same_key"},
		"a misspelt header":       {nil, from("/api", public, ""), "missing_keys"},
		"a misspelt path":         {users, from("/ipa", public, "k*"), "quiet_policies"},
		"most requests lose keys": {users, append(from("/api", public, ""), clients{"/api", public, "k*", 2, 1}), "fewer_allowed"},
	} {
		for _, idle := range []time.Duration{3 * minute, 20 * minute} {
			// A second replica starts before one of the phases, or never.
			for joinsAt, age := range []string{"as old", "as old as the traffic", "as old as the fault", "younger", "absent"} {
				t.Run(fmt.Sprintf("%s, after %v, the second replica is %s", name, idle, age), func(t *testing.T) {
					phases := []phase{during(idle), during(time.Second), during(150*time.Second, c.fault...), during(minute, c.fault...)}
					if c.before != nil {
						phases[1] = during(15*minute, c.before...)
					}
					synctest.Test(t, func(t *testing.T) {
						s := newShop(t)
						for i, p := range phases {
							if i == joinsAt {
								s.addReplica()
							}
							s.play(p)
						}
						if began, isAmber := s.amberSince[c.ticket]; !isAmber || time.Since(began) < minute {
							t.Errorf("at the end, the problems are %v, want %s for a minute", s.amberSince, c.ticket)
						}
					})
				})
			}
		}
	}
}

func TestTraffic_IsCountedWithoutAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newShop(t).replicas[0]
		for _, address := range []string{"203.0.113.1", "10.0.0.1", "172.16.0.1"} {
			var e evaluator.Evaluation
			e.Request.Describe(&match.Description{Method: "GET", URL: "/login", ClientAddress: address})
			kit.Check(t, r.ev.EvaluateRequest(t.Context(), r.set, "shop", &e))
			if n := testing.AllocsPerRun(100, func() { r.ev.Observe(t.Context(), r.set.Domain("shop"), &e) }); n > 0 {
				t.Errorf("counting a request of %s allocates %v times", address, n)
			}
		}
	})
}

// shopReplica has the parts of a replica that judge its traffic.
type shopReplica struct {
	set     *policy.Set
	ev      evaluator.Evaluator
	keys    telemetry.Keys
	denials *telemetry.Denials
	history *telemetry.History
	drops   Drops
}

// shop has replicas that share a store and take the requests in turn, and what the console has shown of them.
type shop struct {
	t        *testing.T
	store    *memstore.Store
	files    policy.Status
	replicas []*shopReplica

	seconds, sent int
	amberSince    map[string]time.Time
	tickets       map[string]summary.Problem
	notices       map[string]bool
}

func newShop(t *testing.T) *shop {
	store, err := memstore.New(memstore.Config{})
	kit.Check(t, err)
	s := &shop{t: t, store: store, tickets: map[string]summary.Problem{}, notices: map[string]bool{}}
	s.addReplica()
	return s
}

func (s *shop) addReplica() {
	s.replicas = append(s.replicas, newShopReplica(s.t, s.store))
	time.Sleep(time.Second / 4) // No request comes at the end of a step.
}

func newShopReplica(t *testing.T, store *memstore.Store) *shopReplica {
	const limits = "fixed_window: {limit: 400, window: 24h}, fail_mode: fail_closed"
	set, err := policy.Parse("shop.yaml", []byte(strings.ReplaceAll(shopPolicies, "LIMIT", limits)))
	kit.Check(t, err)
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{Budget: time.Hour})
	kit.Check(t, err)
	reg := prometheus.NewRegistry()
	decisions, requests := telemetry.NewDecisions(reg, zerolog.Nop(), guard), telemetry.NewRequests(reg, nil)
	r := &shopReplica{set: set, denials: telemetry.NewDenials(reg, decisions)}
	var endpoints []*limit.Endpoint
	for _, p := range set.Domain("shop").Policies() {
		endpoints = append(endpoints, &p.Endpoint)
	}
	decisions.Configure(endpoints)
	r.keys.Configure(set)
	r.ev.Executor = decisions
	r.ev.Observe = func(_ context.Context, domain *policy.Domain, e *evaluator.Evaluation) {
		r.keys.Count(e.SentKeys)
		r.keys.CountDenied(e)
		requests.Count(domain, e)
		r.denials.Count(domain, &e.Verdict)
	}
	r.history = telemetry.NewHistory(decisions, r.denials, requests)
	go r.history.Run(t.Context())
	return r
}

func (s *shop) play(p phase) {
	if p.lasts == 0 {
		loads := map[policy.Outcome]uint64{policy.Installed: 2}
		s.files.Domains = []policy.DomainStatus{{Name: "shop", LoadedAt: time.Now(), Loads: loads}}
	}
	for range p.lasts / time.Second {
		for _, c := range p.clients {
			for i := 0; s.seconds%c.every == 0 && i < c.requests; i++ {
				s.send(c)
			}
		}
		time.Sleep(time.Second)
		if s.seconds++; s.seconds%5 == 0 {
			s.judge()
		}
	}
}

func (s *shop) send(c clients) {
	s.sent++
	r := s.replicas[s.sent%len(s.replicas)]
	vary := func(text string) string { return strings.Replace(text, "*", fmt.Sprint(s.sent%251), 1) }
	d := match.Description{Method: "GET", URL: c.path, ClientAddress: vary(c.address), Header: http.Header{}}
	if c.key != "" {
		d.Header.Set("x-key", vary(c.key))
	}
	var e evaluator.Evaluation
	e.Request.Describe(&d)
	if err := r.ev.EvaluateRequest(s.t.Context(), r.set, "shop", &e); err != nil {
		r.ev.Reject(s.t.Context(), r.set.Domain("shop"), &e, err)
	}
}

func (r *shopReplica) summary(files policy.Status) *summary.Summary {
	s := &Snapshot{
		Now: time.Now(), Policies: r.set, Files: files, Traffic: TrafficOf(r.history.Recent(), r.set),
		Denials: r.denials.List(), DenyingPrivate: r.keys.DenyingPrivate(), DenyingTheOnlyClient: r.keys.DenyingTheOnlyClient(),
	}
	s.AllowingFewer = r.drops.Update(s)
	var f findings
	f.addMissingKeys(r.keys.Missing())
	f.addQuiet(s)
	f.addSuspectDenials(s)
	return &summary.Summary{Replica: summary.Replica{ID: fmt.Sprintf("%p", r)}, Problems: f.problems, Notices: f.notices}
}

func (s *shop) judge() {
	var answers []summary.Answer[*summary.Summary]
	for _, r := range s.replicas {
		answers = append(answers, summary.Answer[*summary.Summary]{Value: r.summary(s.files)})
	}
	service, since := OfService(answers), map[string]time.Time{}
	for _, p := range service.Problems {
		since[p.Kind] = time.Now()
		if began, ok := s.amberSince[p.Kind]; ok {
			since[p.Kind] = began
		}
		if time.Since(since[p.Kind]) >= time.Minute {
			s.tickets[p.Kind] = p
		}
	}
	s.amberSince = since
	for _, p := range service.Notices {
		s.notices[p.Kind] = true
	}
}
