//go:build wide

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const consolePolicies = `domain: mesh
policies:
  - {endpoint_id: pdftalk.ingest, match: {methods: [POST], path: /pdftalk/ingest}, per: &tenant {tenant: {header: x-tenant}}, fail_mode: fail_closed,
     sliding_window: {limit: 6, window: 10s}, running: {limit: 3, for_at_most: 10min}}
  - {endpoint_id: resumint.tailor, match: {methods: [POST], path: /resumint/tailor}, per: *tenant, fail_mode: fail_open,
     token_bucket: {rate: 9/s, burst: 10}, fallback_rate_per_process: 2/s}
  - {endpoint_id: chat, match: {methods: [POST], path: /chat}, per: *tenant, fail_mode: fail_closed,
     sliding_window: {limit: 2000000, window: 1h}, cost: {response_header: x-tokens, estimate: 2000}}
  - {endpoint_id: api, match: {path_prefix: /v1}, per: *tenant, fail_mode: fail_open, token_bucket: {rate: 100/s, burst: 200}}
  - {endpoint_id: search.strict, match: {path: /v1/search}, per: *tenant, fail_mode: fail_open, token_bucket: {rate: 10/s}, shadow: true}
`

// Three replicas get traffic, and a browser reads their console at a desk and on a phone.
func TestPage_ShowsThreeReplicas(t *testing.T) {
	url := startConsoleOfThree(t)
	b := newBrowser(t)
	run(b, chromedp.EmulateViewport(1280, 800))
	run(b, chromedp.Navigate(url))
	b.shows("Nothing needs you", "All 3 replicas", "globex")
	if end := run(b, chromedp.Evaluate[float64](`document.querySelector(".policies").getBoundingClientRect().bottom`)); end > 800 {
		t.Errorf("the policies end at pixel %v, below the first screen", end)
	}

	run(b, chromedp.Navigate(url+"/lookup"))
	run(b, chromedp.SendKeys(chromedp.CSS("[name=client]"), "acme\r"))
	b.shows("of 2,000,000", "This look-up has charged nothing")
	if at := run(b, chromedp.Evaluate[string]("location.href")); at != url+"/lookup" {
		t.Errorf("the address of the answer is %s", at)
	}

	for _, path := range []string{"/", "/policy?domain=mesh&id=pdftalk.ingest", "/lookup?client=globex"} {
		wide, light := b.look(url+path, 1280, "light")
		narrow, dark := b.look(url+path, 390, "dark")
		if wide > 0 || narrow > 0 || light == dark {
			t.Errorf("%s is %d pixels too wide at a desk and %d on a phone, and %s in light and %s in dark", path, wide, narrow, light, dark)
		}
	}
}

// look returns how much of a page is cut off at its sides, and its background.
func (b *browser) look(url string, width int64, scheme string) (overflow int, background string) {
	b.t.Helper()
	run(b, chromedp.EmulateViewport(width, 800))
	_, err := chromedp.Call(b.tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
	kit.Check(b.t, err)
	run(b, chromedp.Navigate(url))
	overflow = run(b, chromedp.Evaluate[int](
		`Math.max(...[...document.querySelectorAll("html, .panel")].map(e => e.scrollWidth - e.clientWidth))`))
	return overflow, run(b, chromedp.Evaluate[string]("getComputedStyle(document.body).backgroundColor"))
}

// startConsoleOfThree returns the URL of the console. The traffic goes on until the test ends.
func startConsoleOfThree(t *testing.T) string {
	t.Helper()
	dir, redis, address := t.TempDir(), labtest.NewServer(t, lab.Config{}).URL(), kit.Address(t)
	policies, names := filepath.Join(dir, "mesh.yaml"), filepath.Join(dir, "tenants.txt")
	kit.Write(t, policies, consolePolicies)
	kit.Write(t, names, "acme\nglobex\ninitech\nhooli\n")
	program, err := labtest.BuildService()
	kit.Check(t, err)
	args := []string{"console", "--listen", address, "--policies", policies, "--names", names, "--redis", redis}
	var apis []string
	for range 3 {
		api := kit.Address(t)
		s := labtest.NewService(t, lab.ServiceConfig{
			Flags: []string{"--policies", policies, "--redis", redis, "--top", "--http", api, "--budget", "5s"},
		})
		apis, args = append(apis, "http://"+api), append(args, s.Admin)
	}
	kit.AwaitReady(t, kit.Start(t, lab.Command{Path: program, Args: args}), lab.HTTPOK("http://"+address+"/healthz"))
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for i, tenant := range []string{"globex", "acme", "initech", "hooli"} {
		clients.Go(func() {
			paths := []string{"/pdftalk/ingest", "/resumint/tailor", "/chat", "/v1/search", "/v1/items", "/v1/items"}
			for random := rand.New(rand.NewPCG(uint64(i), 0)); t.Context().Err() == nil; {
				time.Sleep(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(70/(i+1))))
				callAPI(apis[random.IntN(len(apis))], paths[random.IntN(len(paths))], tenant)
			}
		})
	}
	return "http://" + address
}

// callAPI makes a request and ends it. The page shows whether that has worked.
func callAPI(api, path, tenant string) {
	var verdict struct{ Receipt string }
	post := func(operation, fields string) {
		if resp, err := http.Post(api+operation, "application/json", bytes.NewBufferString(`{"domain": "mesh", `+fields+"}")); err == nil {
			_ = json.NewDecoder(resp.Body).Decode(&verdict)
			resp.Body.Close()
		}
	}
	post("/v1/check", fmt.Sprintf(`"request": {"method": "POST", "url": %q, "headers": {"x-tenant": %q}}`, path, tenant))
	if verdict.Receipt != "" {
		post("/v1/finish", fmt.Sprintf(`"receipt": %q, "usage": 640`, verdict.Receipt))
	}
}
