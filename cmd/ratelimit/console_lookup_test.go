package main

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// newDesk is a fleet of one replica with its own policies.
func newDesk(t *testing.T, policies, redisURL string, flags ...string) *fleet {
	t.Helper()
	f := &fleet{t: t, dir: filepath.Dir(policyFile(t, policies)), redis: redisURL}
	s, api := startAPI(t, append([]string{"--policies", f.dir, "--redis", f.redis, "--top", "--no-bucket-cache"}, flags...)...)
	f.replicas, f.apis = []*service{s}, []string{api}
	f.startConsole(s.Admin)
	f.shows("/", nil, "Available")
	return f
}

func (f *fleet) startConsole(args ...string) {
	f.t.Helper()
	address := kit.Address(f.t)
	args = append([]string{"console", "--listen", address, "--policies", f.dir, "--redis", f.redis}, args...)
	f.url, f.console = "http://"+address, kit.Start(f.t, lab.Command{Path: os.Args[0], Args: args, Env: program()})
	kit.AwaitReady(f.t, f.console, lab.HTTPOK(f.url+"/healthz"))
}

// passes makes n requests with headers, which are members of a JSON object. It ends none, and returns how many pass.
func (f *fleet) passes(n int, path, headers string) (allowed int) {
	f.t.Helper()
	for range n {
		code, _ := fetch(f.t, http.MethodPost, "http://"+f.apis[0]+"/v1/check", fmt.Sprintf(
			`{"domain": "shop", "request": {"method": "GET", "url": %q, "headers": {%s}, "client_address": "192.0.2.1"}}`, path, headers))
		if code == http.StatusOK {
			allowed++
		}
	}
	return allowed
}

func (f *fleet) mustPass(want, n int, path, headers string) {
	f.t.Helper()
	if got := f.passes(n, path, headers); got != want {
		f.t.Fatalf("%d of %d requests for %s with %s pass, want %d", got, n, path, headers, want)
	}
}

// awaitPass repeats a request until it passes.
func (f *fleet) awaitPass(path, headers string) {
	f.t.Helper()
	labtest.Eventually(f.t, fmt.Sprintf("a request for %s with %s passes", path, headers), func() bool {
		return f.passes(1, path, headers) == 1
	})
}

func (f *fleet) looksUp(client string, texts ...string) (page string) {
	f.t.Helper()
	return f.shows("/lookup", url.Values{"client": {client}}, texts...)
}

// printed returns the text to copy that has a word, and "" if there is none.
func printed(page, word string) string {
	for _, found := range regexp.MustCompile(`(?s)<pre tabindex="0">\n?(.*?)</pre>`).FindAllStringSubmatch(page, -1) {
		if text := html.UnescapeString(found[1]); strings.Contains(text, word) {
			return text
		}
	}
	return ""
}

func (f *fleet) runReset(page string) {
	f.t.Helper()
	shell := exec.CommandContext(f.t.Context(), "sh", "-ec", `ratelimit() { "$program" "$@"; }; `+printed(page, "--reset"))
	shell.Env = append(program(), "program="+os.Args[0], "policies="+f.dir, "redis="+f.redis)
	if out, err := shell.CombinedOutput(); err != nil {
		f.t.Fatalf("%v: %s", err, out)
	}
}

const (
	perTenant = `per: {tenant: {header: x-tenant}}, fail_mode: fail_closed`
	acme      = `"x-tenant": "acme"`
)

// redisTopologies start a Redis of each kind, and return its URL and the servers that have its data.
var redisTopologies = map[string]func(*testing.T) (url string, nodes []*lab.Node){
	"one Redis": func(t *testing.T) (string, []*lab.Node) {
		server := labtest.NewServer(t, lab.Config{})
		return server.URL(), []*lab.Node{server.Node}
	},
	"Sentinel": func(t *testing.T) (string, []*lab.Node) {
		set := labtest.NewSentinel(t, lab.Config{Replicas: lab.None, Sentinels: 1})
		return set.URL(), set.Data()
	},
	"Cluster": func(t *testing.T) (string, []*lab.Node) {
		set := labtest.NewCluster(t, lab.Config{Replicas: lab.None})
		return set.URL(), set.Data()
	},
}

func TestLookup_DecidesLikeAReplicaAndWritesNothing(t *testing.T) {
	t.Parallel()
	const policies = `{domain: shop, policies: [
		{endpoint_id: pages, match: {path: /pages}, cost: {header: x-pages}, sliding_window: {limit: 100, window: 24h}, ` + perTenant + `},
		{endpoint_id: queue, match: {path: /queue}, cost: 1000, token_bucket: {rate: 6/min, burst: 1000}, max_delay: 20s, ` + perTenant + `},
		{endpoint_id: login, match: {path: /login}, sliding_window: {limit: 1, window: 24h}, block_for: 1h, ` + perTenant + `},
		{endpoint_id: chat, match: {path: /chat}, cost: {response_header: x-used, estimate: 60}, sliding_window: {limit: 100, window: 24h}, ` + perTenant + `},
		{endpoint_id: slots, match: {path: /slots}, running: {limit: 1, for_at_most: 1h}, ` + perTenant + `},
		{endpoint_id: small, match: {path: /quota}, quota: true, sliding_window: {limit: 1, window: 24h}, ` + perTenant + `},
		{endpoint_id: large, match: {path: /quota}, quota: true, sliding_window: {limit: 2, window: 24h}, ` + perTenant + `},
		{endpoint_id: all, match: {}, running: {limit: 50, for_at_most: 1h}, sliding_window: {limit: 1000, window: 24h}, fail_mode: fail_closed}]}`
	for name, start := range redisTopologies {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address, nodes := start(t)
			f := newDesk(t, policies, address)
			f.awaitPass("/", "")
			for path, tenant := range map[string]string{
				"/pages": "pages", "/queue": "queue", "/login": "login", "/chat": "chat", "/slots": "slots", "/quota": "one-quota",
			} {
				f.mustPass(1, 1, path, `"x-pages": "60", "x-tenant": "`+tenant+`"`)
			}
			f.mustPass(2, 2, "/quota", `"x-tenant": "no-quota"`)
			before := storedBuckets(t, nodes)
			for _, c := range []struct {
				path, tenant, pages string
				texts               []string
			}{
				{"/pages", "pages", "60", []string{"is denied by pages", "40 left, and a request needs 60"}},
				{"/pages", "pages", "40", []string{"is within its limits", "60 of 100"}},
				{"/queue", "queue", "", []string{"is denied by queue", "Its queue is full"}},
				{"/login", "login", "", []string{"is denied by login", "Its next request starts a block"}},
				{"/chat", "chat", "", []string{"is denied by chat", "40 left, and a request needs 60"}},
				{"/chat", "new", "", []string{"is within its limits"}},
				{"/slots", "slots", "", []string{"is denied by slots", "1 requests in progress"}},
				{"/quota", "one-quota", "", []string{"is within its limits"}},
				{"/quota", "no-quota", "", []string{"is denied by"}},
			} {
				headers := "x-tenant: " + c.tenant + "\nx-pages: " + c.pages
				f.shows("/lookup", url.Values{"request": {"GET " + c.path}, "headers": {headers}}, c.texts...)
				if c.pages == "" {
					f.looksUp(c.tenant, c.texts...)
				}
			}
			f.looksUp("pages", "is within its limits", "Not checked: requests that cost more in pages")
			if after := storedBuckets(t, nodes); after != before || before == "" {
				t.Errorf("the look-ups have changed Redis from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// storedBuckets returns all keys and values but those of the replicas' health checks.
func storedBuckets(t *testing.T, nodes []*lab.Node) string {
	t.Helper()
	all := map[string]string{}
	for _, node := range nodes {
		client := redis.NewClient(&redis.Options{Addr: node.Addr()})
		keys, err := client.Keys(t.Context(), "rl:v1:*").Result()
		kit.Check(t, err)
		for _, key := range keys {
			all[key] = client.Get(t.Context(), key).Val()
		}
		client.Close()
	}
	return strings.TrimPrefix(fmt.Sprintf("%q", all), "map[]")
}

func TestLookup_ShowsRecentDenialsOfAClientThatHasRoomAgain(t *testing.T) {
	t.Parallel()
	f := newDesk(t, `{domain: shop, policies: [{endpoint_id: api, token_bucket: {rate: 1/h, burst: 2}, `+perTenant+`}]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	f.mustPass(2, 9, "/", acme)
	f.runReset(f.looksUp("acme", "acme is denied by api"))
	f.looksUp("acme", "acme is within its limits now, but was denied recently", "7 denied in the last 5 minutes")
	if page := f.looksUp("globex", "globex is within its limits"); strings.Contains(page, "recently") {
		t.Errorf("a client has the denials of another:\n%s", page)
	}
}

func TestLookup_ShowsRecentDenialsUnderThePolicy(t *testing.T) {
	t.Parallel()
	f := newDesk(t, `{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {monthly: 1000}}], policies: [
		{endpoint_id: api, per: {plan: {header: x-plan, shared: true}, tenant: {header: x-tenant}},
			fail_mode: fail_closed, limits: [{name: rate, token_bucket: {rate: 100/s}},
				{name: monthly, sliding_window: {limit: 3, window: 24h}}]}]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	f.mustPass(3, 10, "/", acme+`, "x-plan": "free"`)
	const denials = "7 denied in the last 5 minutes"
	page := f.looksUp("tenant=acme plan=free", "is denied by api", "Policy api: "+denials)
	for row := range strings.SplitSeq(page, "<tr") {
		if strings.Contains(row, denials) && strings.Contains(row, "per second") {
			t.Errorf("the denials stand beside a limit that denied nothing:\n%s", row)
		}
	}
	f.looksUp("acme", "cannot be judged without plan", "It was denied recently. In api: "+denials)
	if page := f.looksUp("globex", "cannot be judged without plan"); strings.Contains(page, denials) {
		t.Errorf("a client has the denials of another:\n%s", page)
	}
}

func TestLookup_AsksForAKeyThatSelectsTheLimits(t *testing.T) {
	t.Parallel()
	f := newDesk(t, `{domain: shop, overrides: [{policy: api, when: {plan: pro}, limits: {api: 1000}}], policies: [
		{endpoint_id: api, match: {path: /}, per: {plan: {header: x-plan, shared: true, if_missing: share}, tenant: {header: x-tenant}},
			sliding_window: {limit: 3, window: 24h}, fail_mode: fail_closed},
		{endpoint_id: login, match: {path: /login}, per: {client: client_address}, sliding_window: {limit: 3, window: 24h}, fail_mode: fail_closed}]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	const pro, free = acme + `, "x-plan": "pro"`, acme + `, "x-plan": "free"`
	f.mustPass(10, 10, "/", pro)
	if page := f.looksUp("acme", "acme cannot be judged without plan", "Add plan=VALUE"); strings.Contains(page, "<pre") {
		t.Errorf("there is a remedy although the plan is unknown:\n%s", page)
	}
	f.looksUp("tenant=acme plan=pro", "is within its limits", "10 of 1,000")
	f.looksUp("tenant=acme plan=", "is denied by api", "10 of 3")
	f.shows("/lookup", url.Values{"request": {"GET /login"}}, "This request cannot be judged without the client address")
	both := url.Values{"request": {"GET /"}, "headers": {"x-tenant: acme\nx-plan: pro\nx-plan: free"}}
	if text := printed(f.shows("/lookup", both, "is denied by api"), "plan: pro"); text != "" {
		t.Errorf("this lowers the limit of the larger plan:\n%s", text)
	}

	// Twice the limit would not help, and the remedy must not reach the requests with the larger plan.
	kit.Write(t, filepath.Join(f.dir, "zz-incident.yaml"), printed(f.looksUp("tenant=acme plan=free", "{api: 12}"), "overrides:"))
	f.awaitPass("/", free)
	f.mustPass(20, 20, "/", pro)

	f.mustPass(3, 4, "/", `"x-tenant": "globex", "x-plan": "free"`)
	f.looksUp("tenant=globex plan=free", "{api: 6}", "as zz-incident_")
}

func TestLookup_ASecondRemedyLeavesTheFirstInForce(t *testing.T) {
	t.Parallel()
	const policies = `{domain: shop, policies: [{endpoint_id: api, sliding_window: {limit: 2, window: 24h}, ` + perTenant + `}]}`
	const earlier = "{domain: shop, overrides: [{policy: api, when: {tenant: acme}, limits: {api: 3}}]}"
	for name, c := range map[string]struct{ prefix, earlier string }{
		"a directory":               {"", "zz-incident_002.yaml"},
		"the chart":                 {"~", "zz-incident.yaml"},
		"the chart, with a runbook": {"~", "zz-incident_" + time.Now().UTC().Format("20060102150405.yaml")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			incidents := t.TempDir()
			kit.Write(t, filepath.Join(incidents, c.prefix+c.earlier), earlier)
			f := &fleet{t: t, dir: filepath.Dir(policyFile(t, policies)), redis: labtest.NewServer(t, lab.Config{}).URL()}
			s, api := startAPI(t, "--policies", f.dir, "--policies", incidents, "--redis", f.redis, "--no-bucket-cache")
			f.replicas, f.apis = []*service{s}, []string{api}
			f.startConsole(s.Admin, "--policies", incidents)
			headerOf := func(tenant string) string { return fmt.Sprintf(`"x-tenant": %q`, tenant) }
			// The tenants of a round are looked up before any of their files is deployed.
			for _, round := range [][]string{{"acme", "globex"}, {"initech"}, {"acme"}} {
				files := map[string]string{}
				for _, tenant := range round {
					f.passes(10, "/", headerOf(tenant))
					page := f.looksUp("tenant="+tenant, "is denied by api", "Raise its limits")
					files[regexp.MustCompile(` as (\S+\.yaml)`).FindStringSubmatch(page)[1]] = printed(page, "overrides:")
				}
				for name, text := range files {
					kit.Write(t, filepath.Join(incidents, c.prefix+name), text)
				}
				for _, tenant := range round { // The console can load a file before the replica does.
					f.awaitPass("/", headerOf(tenant))
				}
				for _, tenant := range append(round, "globex") {
					f.looksUp("tenant="+tenant, "is within its limits")
				}
			}
			for _, tenant := range []string{"acme", "globex", "initech"} {
				f.awaitPass("/", headerOf(tenant))
			}
		})
	}
}

func TestLookup_OffersOnlyRemediesThatHelp(t *testing.T) {
	t.Parallel()
	const one = `sliding_window: {limit: 1, window: 24h}, `
	f := newDesk(t, `{domain: shop, policies: [
		{endpoint_id: first, match: {path: /both}, `+one+perTenant+`}, {endpoint_id: second, match: {path: /both}, `+one+perTenant+`},
		{endpoint_id: login, match: {path: /login}, block_for: 1h, `+one+perTenant+`}]}`, labtest.NewServer(t, lab.Config{}).URL())
	const blocked, twice = `"x-tenant": "o'brien | sons"`, `"x-tenant": "twice"`
	f.mustPass(1, 2, "/login", blocked)
	page := f.looksUp("o'brien | sons", "is blocked for another")
	if text := printed(page, "overrides:"); text != "" {
		t.Errorf("an override ends no block, but the page offers:\n%s", text)
	}
	f.runReset(page)
	f.mustPass(1, 1, "/login", blocked)

	f.mustPass(1, 2, "/both", twice)
	f.runReset(f.looksUp("twice", "is denied by"))
	f.mustPass(1, 2, "/both", twice)
	kit.Write(t, filepath.Join(f.dir, "zz-incident.yaml"), printed(f.looksUp("twice", "is denied by"), "overrides:"))
	f.awaitPass("/both", twice)
}

func TestLookup_OffersNoOverrideThatLowersAnotherAddress(t *testing.T) {
	t.Parallel()
	const policy = `{endpoint_id: api, per: {client: {client_address: true, ipv4_prefix: 24}}, sliding_window: {limit: 1, window: 24h}, fail_mode: fail_closed}`
	f := newDesk(t, `{domain: shop, overrides: [{policy: api, when: {client: 192.0.2.9}, limits: {api: 1000}}], policies: [`+policy+`]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	f.mustPass(1, 2, "/", "")
	if text := printed(f.looksUp("192.0.2.1", "is denied by api", "Reset its usage"), "overrides:"); text != "" {
		t.Errorf("this would lower the limit of 192.0.2.9:\n%s", text)
	}
	files, err := filepath.Glob(filepath.Join(f.dir, "*.yaml"))
	kit.Check(t, err)
	kit.Write(t, files[0], "{domain: shop, policies: ["+policy+"]}")
	f.looksUp("192.0.2.1", `when: {client: "192.0.2.0/24"}`)
}

func TestLookup_FindsAKeyWithIgnoreCaseInAnyCase(t *testing.T) {
	t.Parallel()
	const policy = `{endpoint_id: api, per: {tenant: {header: x-tenant, ignore_case: true}}, sliding_window: {limit: 1, window: 24h}, fail_mode: fail_closed}`
	f := newDesk(t, `{domain: shop, overrides: [{when: {tenant: Spammer}, always: deny}], policies: [`+policy+`]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	f.mustPass(1, 2, "/", acme)
	f.looksUp("ACME", "is denied by api", "Reset its usage")
	f.looksUp("sPAMMER", "denylist")
}

func TestLookup_KnowsThatTheReplicasRunInShadowMode(t *testing.T) {
	t.Parallel()
	f := newDesk(t, `{domain: shop, policies: [{endpoint_id: api, sliding_window: {limit: 1, window: 24h}, `+perTenant+`}]}`,
		labtest.NewServer(t, lab.Config{}).URL(), "--shadow")
	f.mustPass(2, 2, "/", acme)
	f.looksUp("acme", "acme is within its limits", "Would be denied, if enforced")
}

// newDropInDesk is newDesk in drop-in mode. Web is the address of its /json.
func newDropInDesk(t *testing.T, rules string) (f *fleet, web string) {
	t.Helper()
	labtest.AvoidMidnight(t, time.UTC)
	f = &fleet{t: t, dir: filepath.Dir(policyFile(t, rules)), redis: labtest.NewServer(t, lab.Config{}).URL()}
	web, admin := kit.Address(t), kit.Address(t)
	port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
	service := kit.Start(t, lab.Command{Path: os.Args[0], Env: append(program(),
		"RUNTIME_ROOT="+filepath.Dir(f.dir), "RUNTIME_SUBDIRECTORY=.", "RUNTIME_APPDIRECTORY="+filepath.Base(f.dir),
		"RUNTIME_WATCH_ROOT=false", "USE_STATSD=false", "REDIS_SOCKET_TYPE=tcp", "REDIS_URL="+strings.TrimPrefix(f.redis, "redis://"),
		"HOST=127.0.0.1", "PORT="+port(web), "GRPC_HOST=127.0.0.1", "GRPC_PORT="+port(kit.Address(t)), "DEBUG_HOST=127.0.0.1",
		"DEBUG_PORT="+port(admin), "RATELIMIT_BUDGET="+kit.RedisTimeout.String(), "RATELIMIT_DRAIN_DELAY=0s",
	)})
	kit.AwaitReady(t, service, lab.HTTPOK("http://"+web+"/healthcheck"))
	f.startConsole(admin)
	return f, web
}

func TestLookup_InDropInMode(t *testing.T) {
	t.Parallel()
	const rules = `{domain: shop, descriptors: [{key: tenant, rate_limit: {unit: year, requests_per_unit: 3}},
		{key: tenant, value: globex, rate_limit: {unit: year, requests_per_unit: 5}}]}`
	f, web := newDropInDesk(t, rules)
	ask := func(tenant string) int {
		code, _ := fetch(t, http.MethodPost, "http://"+web+"/json",
			`{"domain": "shop", "descriptors": [{"entries": [{"key": "tenant", "value": "`+tenant+`"}]}]}`)
		return code
	}
	exhaust := func(tenant string) {
		labtest.Eventually(t, tenant+" is denied", func() bool { return ask(tenant) == http.StatusTooManyRequests })
	}

	exhaust("globex")
	if page := f.looksUp("acme", "acme is within its limits"); strings.Contains(page, "globex") {
		t.Errorf("the look-up of acme shows the rule of globex:\n%s", page)
	}
	f.looksUp("globex", "globex is denied by tenant_globex", "Reset its usage")
	exhaust("acme")
	page := f.looksUp("acme", "acme is denied by tenant", "Reset its usage")
	if text := printed(page, "overrides:"); text != "" {
		t.Errorf("drop-in mode does not start with this file:\n%s", text)
	}
	f.runReset(page)
	labtest.Eventually(t, "the reset helps", func() bool { return ask("acme") == http.StatusOK })

	// Under a rule of its own, only the second key has the usage of the tenant.
	exhaust("acme")
	files, err := filepath.Glob(filepath.Join(f.dir, "*.yaml"))
	kit.Check(t, err)
	kit.Write(t, files[0], strings.NewReplacer("globex", "acme", ": 5", ": 2").Replace(rules))
	f.looksUp("acme", "acme is denied by tenant_acme")
}

func TestNames_ComeFromCSVOrAreSaidToFitNobody(t *testing.T) {
	t.Parallel()
	f := newDesk(t, `{domain: shop, policies: [{endpoint_id: api, sliding_window: {limit: 1, window: 24h}, `+perTenant+`}]}`,
		labtest.NewServer(t, lab.Config{}).URL())
	f.mustPass(1, 3, "/", `"x-tenant": "t-1001"`)
	const warning = "No line in the file of --names fits any of these clients"
	for text, want := range map[string]string{
		"t-1001,Acme\nt-1002,Globex\n": "Acme", "t-1001|Acme\n": warning, "# none\n": "The file of --names has no client",
	} {
		names := namesFile(t, text)
		got := ratelimit(t, "top", f.replicas[0].Admin, "--policies", f.dir, "--names", names)
		if !strings.Contains(got.out+got.errOut, want) || want == "Acme" && got.errOut != "" {
			t.Errorf("with %q, want %q in\n%s%s", text, want, got.out, got.errOut)
		}
		f.startConsole(f.replicas[0].Admin, "--names", names)
		f.shows("/", nil, want)
	}
}
