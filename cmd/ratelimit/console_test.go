package main

import (
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const consolePolicies = `domain: shop
policies:
  - endpoint_id: ocr
    match: {path: /ocr}
    per: {plan: {header: x-plan, shared: true, if_missing: share}, tenant: {header: x-tenant}}
    limits: [{name: hourly, sliding_window: {limit: 20, window: 1h}}, {name: pace, token_bucket: {rate: 1/h, burst: 90}}]
    running: {limit: 3, for_at_most: 1min}
    fail_mode: fail_closed
  - endpoint_id: chat
    match: {path: /chat}
    per: {tenant: {header: x-tenant}}
    cost: {response_header: x-tokens, estimate: 500}
    sliding_window: {limit: 100000, window: 1h}
    fail_mode: fail_open
  - {endpoint_id: login, match: {path: /login}, per: {client: client_address}, sliding_window: {limit: 1, window: 1h}, block_for: 1h, fail_mode: fail_open}
overrides:
  - {policy: chat, when: {tenant: acme}, limits: {chat: 200000}}
  - {when: {tenant: abuser}, always: deny}
`

// fleet is replicas with one Redis, and their console.
type fleet struct {
	t        *testing.T
	dir, url string
	redis    string
	replicas []*service
	apis     []string
	console  *lab.Process
	sent     int
}

func newFleet(t *testing.T, replicas int, names string, redisFlags ...string) *fleet {
	t.Helper()
	f := &fleet{t: t, dir: filepath.Dir(policyFile(t, consolePolicies)), redis: labtest.NewServer(t, lab.Config{}).URL()}
	address := kit.Address(t)
	args := []string{"console", "--listen", address, "--policies", f.dir, "--redis", f.redis, "--names", namesFile(t, names)}
	args = append(args, redisFlags...)
	for range replicas {
		s, api := startAPI(t, append(redisFlags, "--policies", f.dir, "--redis", f.redis, "--top", "--no-bucket-cache")...)
		s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
		f.replicas, f.apis, args = append(f.replicas, s), append(f.apis, api), append(args, s.Admin)
	}
	f.url, f.console = "http://"+address, kit.Start(t, lab.Command{Path: os.Args[0], Args: args, Env: program()})
	kit.AwaitReady(t, f.console, lab.HTTPOK(f.url+"/healthz"))
	return f
}

// send makes n requests, each in the next replica, and ends those that are allowed. It returns how many were.
func (f *fleet) send(n int, path, tenant string, used int) (allowed int) {
	f.t.Helper()
	for range n {
		f.sent++
		api := "http://" + f.apis[f.sent%len(f.apis)]
		name, _ := json.Marshal(tenant)
		_, text := fetch(f.t, http.MethodPost, api+"/v1/check", fmt.Sprintf(`{"domain": "shop", "request": {"method": "GET",
			"url": %q, "headers": {"x-tenant": %s}, "client_address": "2001:db8::7"}}`, path, name))
		var verdict struct {
			Allowed bool
			Receipt string
		}
		kit.Check(f.t, json.Unmarshal([]byte(text), &verdict))
		if verdict.Allowed {
			allowed++
		}
		if verdict.Receipt != "" {
			body := fmt.Sprintf(`{"domain": "shop", "receipt": %q, "usage": %d}`, verdict.Receipt, used)
			if code, text := fetch(f.t, http.MethodPost, api+"/v1/finish", body); code != http.StatusNoContent {
				f.t.Fatalf("the end is answered %d: %s", code, text)
			}
		}
	}
	return allowed
}

var markup = regexp.MustCompile(`(?s)<style.*?</style>|<script.*?</script>|<[^>]*>`)

// shows waits until the words of a page have all texts, and returns its source. With a form, it posts that.
func (f *fleet) shows(path string, form url.Values, texts ...string) (source string) {
	f.t.Helper()
	var words string
	defer func() {
		if f.t.Failed() {
			f.t.Log(words)
		}
	}()
	labtest.Eventually(f.t, fmt.Sprintf("%s %v shows %q", path, form, texts), func() bool {
		if form == nil {
			_, source = fetch(f.t, http.MethodGet, f.url+path, "")
		} else {
			source = post(f.t, f.url+path, form)
		}
		words = strings.Join(strings.Fields(html.UnescapeString(markup.ReplaceAllString(source, " "))), " ")
		for _, text := range texts {
			if !strings.Contains(words, text) {
				return false
			}
		}
		return true
	})
	return source
}

func post(t *testing.T, address string, form url.Values) string {
	t.Helper()
	resp, err := http.PostForm(address, form)
	kit.Check(t, err)
	defer resp.Body.Close()
	var text strings.Builder
	_, err = io.Copy(&text, resp.Body)
	kit.Check(t, err)
	return text.String()
}

func TestConsole_AddsUpTrueNumbers(t *testing.T) {
	t.Parallel()
	const key = "sk-live-4f9a"
	f := newFleet(t, 3, "acme\n"+key+"\tGlobex <Inc>\n")
	f.send(25, "/ocr", "acme", 0)
	f.send(10, "/chat", "acme", 50) // Its estimates are far above those of the other client.
	f.send(2, "/chat", key, 400)
	f.send(3, "/free", "acme", 0)
	f.shows("/", nil, "Limits are enforced Nothing needs you.", "All 3 replicas", "40 in all", "12.5% 5 requests", "5 of 25", "acme ocr 5")
	f.shows("/policy?domain=shop&id=ocr", nil, "25 in all", "Usage 20 tokens", "5 by hourly")
	page := f.shows("/policy?domain=shop&id=chat", nil, "12 in all", "Usage 1,300 tokens", "Globex <Inc> 61.5% 800 acme 38.5% 500")

	link := regexp.MustCompile(`href="(lookup\?[^"]*bucket=[^"]*)">Globex`).FindStringSubmatch(page)[1]
	page += f.shows("/"+html.UnescapeString(link), nil, "Globex <Inc> is within its limits", "800 of 100,000")
	kit.WantNotLogged(t, f.console, key, "acme")
	for _, s := range f.replicas {
		kit.WantNotLogged(t, s.Process, key, "acme")
		if _, summary := s.get(t, "/summary"); strings.Contains(summary+page, key) || strings.Contains(summary, "acme") {
			t.Errorf("a key is on a page, or a name has left the pages:\n%s\n%s", summary, page)
		}
	}

	kit.Check(t, f.replicas[2].Kill())
	f.shows("/", nil, "No answer from 1 of 3 replicas", "2 of 3 replicas", "the totals are too low")
}

func TestConsole_IsNotGreenAfterARejectedEdit(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 1, "")
	kit.Write(t, filepath.Join(f.dir, "broken.yaml"), "domain: shop\npolicies: [{endpoint_id: x, <b>: 1}]\n")
	if page := f.shows("/", nil, "An edit of the policies was rejected since", "broken.yaml:2", "Correct the files.", "rejected_edit"); strings.Contains(page, "Nothing needs you") {
		t.Errorf("the page is green:\n%s", page)
	}
	if _, state := f.replicas[0].get(t, "/state"); !strings.Contains(state, `"kind": "rejected_edit"`) {
		t.Errorf("/state lacks the problem:\n%s", state)
	}
	kit.Check(t, os.Remove(filepath.Join(f.dir, "broken.yaml")))
	f.shows("/", nil, "Nothing needs you.")
}

func TestConsole_LooksUpAClient(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 1, "globex\tGlobex\racme\tAcme Inc\rsk-1\tInitech\r")
	f.send(21, "/ocr", "acme", 0)
	f.send(1, "/chat", "acme", 70)
	f.send(2, "/login", "acme", 0)
	for _, c := range []struct {
		form  url.Values
		texts []string
	}{
		{url.Values{"client": {"acme"}}, []string{
			"acme is denied by ocr", "20 of 20", "20 of 90", "0 of 3", "70 of 200,000", "By the override at", "mesh.yaml:17",
			"Not checked: login, because the key client is missing",
		}},
		{url.Values{"client": {"plan=pro tenant=globex"}}, []string{"is within its limits", "0 of 20", "no usage under this exact spelling"}},
		{url.Values{"client": {"2001:db8::99"}}, []string{"is denied by login", "is blocked for another 60 min", "endpoint_id=login client=2001:db8::99"}},
		{url.Values{"client": {"2001:db8::99/128"}}, []string{"is denied by login"}},
		{url.Values{"client": {"2001:db8::/48"}}, []string{"login", "Not checked: the buckets of the addresses in 2001:db8::/48"}},
		{url.Values{"client": {"Acme Inc"}}, []string{"Acme Inc is denied by ocr", "Replace VALUE"}},
		{url.Values{"client": {"acme plan=pro"}}, []string{"acme plan=pro is denied by ocr"}},
		{url.Values{"client": {"tenant=acme, plan=pro"}}, []string{"This cannot be looked up"}},
		{url.Values{"client": {"tenant=Initech"}}, []string{"This cannot be looked up"}},
		{url.Values{"client": {"abuser"}}, []string{"It is on a denylist.", "Edit the override at", "mesh.yaml:18"}},
		{url.Values{"client": {"tennant=acme"}}, []string{"No policy applies", "Add tenant=VALUE"}},
		{url.Values{"request": {"GET /ocr"}, "headers": {"x-tenant: acme"}}, []string{"This request is denied by ocr", "20 of 20"}},
		{url.Values{"request": {"GET /ocr"}}, []string{"This request is denied by ocr", "it has no header x-tenant"}},
	} {
		f.shows("/lookup", c.form, c.texts...)
	}
	if allowed := f.send(21, "/ocr", "globex", 0); allowed != 20 {
		t.Errorf("after its look-up, a client is allowed %d requests, want 20", allowed)
	}
}

func TestConsole_ReadsNoUsageFromAnotherKeyspace(t *testing.T) {
	t.Parallel()
	f, address := newFleet(t, 1, ""), kit.Address(t)
	args := []string{"console", "--listen", address, "--policies", f.dir, "--redis", f.redis + "/3", f.replicas[0].Admin}
	f.url = "http://" + address
	kit.AwaitReady(t, kit.Start(t, lab.Command{Path: os.Args[0], Args: args, Env: program()}), lab.HTTPOK(f.url+"/healthz"))
	f.shows("/lookup", url.Values{"client": {"acme"}}, "The usage is not known", "The replicas use database 0")
}

func TestConsole_SaysInItsVerdictThatItHasOtherPolicies(t *testing.T) {
	t.Parallel()
	f, address, own := newFleet(t, 1, ""), kit.Address(t), filepath.Dir(policyFile(t, consolePolicies))
	raise, form := filepath.Join(own, "zz.yaml"), url.Values{"client": {"acme"}}
	kit.Write(t, raise, "overrides: [{policy: ocr, when: {tenant: acme}, limits: {hourly: 50}}]")
	args := []string{"console", "--listen", address, "--policies", own, "--redis", f.redis, f.replicas[0].Admin}
	f.url = "http://" + address
	kit.AwaitReady(t, kit.Start(t, lab.Command{Path: os.Args[0], Args: args, Env: program()}), lab.HTTPOK(f.url+"/healthz"))
	f.send(21, "/ocr", "acme", 0)
	f.shows("/lookup", form, "By the console's policies: acme is within its limits", "The replicas have other policies")
	kit.Check(t, os.Remove(raise))
	if page := f.shows("/lookup", form, "acme is denied by ocr"); strings.Contains(page, "other policies") {
		t.Errorf("the policies are equal, but the page is:\n%s", page)
	}
}

// The remedies are copied as they stand, for a name that YAML, a shell and HTML would each misread.
func TestConsole_RemediesWork(t *testing.T) {
	t.Parallel()
	const tenant = `o'brien:{"$(false)"}#<i>*`
	f := newFleet(t, 1, "", "--redis-key-prefix=it's:")
	f.send(21, "/ocr", tenant, 0)
	form := url.Values{"client": {tenant}}
	texts := regexp.MustCompile(`(?s)<pre tabindex="0">\n(.*?)</pre>`).FindAllStringSubmatch(f.shows("/lookup", form, "is denied by ocr"), -1)
	kit.Write(t, filepath.Join(f.dir, "zz-incident.yaml"), html.UnescapeString(texts[0][1]))
	f.shows("/lookup", form, "is within its limits", "20 of 40", "20 of 180", "0 of 6", "zz-incident.yaml:4, until")

	shell := exec.CommandContext(t.Context(), "sh", "-c", `ratelimit() { "$program" "$@"; }; `+html.UnescapeString(texts[1][1]))
	shell.Env = append(program(), "program="+os.Args[0], "policies="+f.dir, "redis="+f.redis)
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	f.shows("/lookup", form, "0 of 40")
}
