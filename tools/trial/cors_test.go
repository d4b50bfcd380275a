//go:build wide

package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// call is a request to the API. Want has its result with the service, without Redis, and without the service.
type call struct {
	path       string
	isSignedIn bool
	pages      string
	want       [3]string
}

const denied = "429 with retry-after"

func always(result string) [3]string { return [3]string{result, result, result} }

var callsOfGuides = map[string][]call{
	"per-user": slices.Concat(
		slices.Repeat([]call{{path: "/api", isSignedIn: true, want: always("200")}}, 6),
		slices.Repeat([]call{{path: "/api", want: always("200")}}, 2),
		[]call{{path: "/api", want: always(denied)}},
	),
	"pdftalk-and-resumint": {
		{path: "/resumint", isSignedIn: true, want: always("200")},
		{path: "/pdftalk", isSignedIn: true, pages: "20", want: [3]string{"200", "503", "503"}},
		{path: "/pdftalk", isSignedIn: true, pages: "20", want: [3]string{denied, "503", "503"}},
	},
}

var states = [3]string{"healthy", "without Redis", "without the service"}

func TestCORS_APageGetsWhatAPlainClientGets(t *testing.T) {
	origin, page := openPage(t)
	for guide, calls := range callsOfGuides {
		for state, name := range states {
			for client, send := range map[string]sender{"plain": sendPlainly, "page": page} {
				t.Run(guide+"/"+name+"/"+client, func(t *testing.T) {
					api := startAPI(t, guide, state, origin)
					for i, c := range calls {
						if got := send(t, api.url+c.path, api.headers(c)); got != c.want[state] {
							t.Errorf("call %d, of %s, gets %s, want %s", i+1, c.path, got, c.want[state])
						}
					}
				})
			}
		}
	}
}

func TestCORS_WithoutTheFilterAPageCannotReadADenial(t *testing.T) {
	_, page := openPage(t)
	api := startAPI(t, "per-user", 0, "")
	var got, want []string
	for _, c := range callsOfGuides["per-user"] {
		got, want = append(got, page(t, api.url+c.path, api.headers(c))), append(want, c.want[0])
	}
	if want[len(want)-1] = "network error"; !slices.Equal(got, want) {
		t.Errorf("the page gets %q, want %q", got, want)
	}
}

// sender makes a PUT request, which needs a preflight in a browser, and returns its result.
type sender func(t *testing.T, url string, headers map[string]string) string

func sendPlainly(t *testing.T, url string, headers map[string]string) string {
	var lines []string
	for name, value := range headers {
		lines = append(lines, name+": "+value)
	}
	host, path, _ := strings.Cut(strings.TrimPrefix(url, "http://"), "/")
	reply := kit.Client{URL: "http://" + host}.Send(t, "PUT /"+path, lines...)
	if reply.Status == http.StatusTooManyRequests && reply.Header.Get("Retry-After") != "" {
		return denied
	}
	return fmt.Sprint(reply.Status)
}

// openPage shows an empty page in a browser, and returns its origin and a sender that runs in it.
func openPage(t *testing.T) (origin string, send sender) {
	origin = "http://" + kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html></html>") }))
	b := newBrowser(t, "Failed to load resource", "blocked by CORS policy")
	run(b, chromedp.Navigate(origin))
	calls := 0
	return origin, func(t *testing.T, url string, headers map[string]string) string {
		text, err := json.Marshal(headers)
		kit.Check(t, err)
		calls++ // A browser remembers the preflight for a URL.
		return run(&browser{t, b.tab}, chromedp.Evaluate[string](fmt.Sprintf(`(() => {
			const r = new XMLHttpRequest()
			r.open("PUT", "%s/%d", false)
			Object.entries(%s).forEach(header => r.setRequestHeader(...header))
			try { r.send() } catch { return "network error" }
			return r.status == 429 && r.getResponseHeader("retry-after") > 0 ? %q : String(r.status)
		})()`, url, calls, text, denied)))
	}
}

// api is the Envoy of Getting started, with the policies of a guide, in front of a backend that answers CORS itself.
type api struct{ url, jwt string }

func (a api) headers(c call) map[string]string {
	headers := map[string]string{"content-type": "application/json"}
	if c.isSignedIn {
		headers["authorization"] = "Bearer " + a.jwt
	}
	if c.pages != "" {
		headers["x-pages"] = c.pages
	}
	return headers
}

// startAPI pastes the blocks for CORS unless origin is empty. State is an index of states.
func startAPI(t *testing.T, guide string, state int, origin string) api {
	dir, admin, edge, grpc := t.TempDir(), kit.Address(t), kit.Address(t), kit.Address(t)
	jwt, err := kit.Issuer(t, dir).Token("acme", time.Hour)
	kit.Check(t, err)
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Access-Control-Allow-Origin", "*")
		w.Header().Set("Access-Control-Allow-Methods", "PUT")
		w.Header().Set("Access-Control-Allow-Headers", "authorization,content-type,x-pages")
	}))
	config := paste(excerpt.StartingEnvoy.Text(t), "http_filters:", "", excerpt.JWTFilter.Text(t))
	if origin != "" {
		config = paste(config, "http_filters:", "", excerpt.CORSFilter.Text(t))
		config = paste(config, "route_config:", "  ", excerpt.CORSPolicy.Text(t))
	}
	config = "admin: {address: {socket_address: " + kit.SocketAddress(admin) + "}}\n" + strings.NewReplacer(
		"port_value: 10000", "port_value: "+kit.Port(edge), "port_value: 8080", "port_value: "+kit.Port(backend),
		"jwks.json", filepath.Join(dir, standin.KeySetFile),
		"https://app.example", origin, "allow_headers: ", "allow_headers: x-pages,",
	).Replace(config)

	policies, redis := filepath.Join(kit.Root(t), "docs", "guides", guide+".yaml"), kit.Redis(t)
	service := kit.Service(t, grpc, policies, redis)
	kit.AwaitPage(t, service.Admin, "/readyz?startup", "ready")
	kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), policies, grpc, config))
	kit.AwaitPage(t, admin, "/stats", "cluster.ratelimit_generated.membership_healthy: 1")
	switch states[state] {
	case "without Redis":
		redis.Kill()
	case "without the service":
		kit.Check(t, service.Kill())
	}
	return api{"http://" + edge, jwt}
}

// paste inserts a block after the line of a key, with that line's indentation and some more.
func paste(config, key, more, block string) string {
	before, after, _ := strings.Cut(config, key)
	margin := "\n" + before[strings.LastIndexByte(before, '\n')+1:] + more
	return before + key + margin + strings.ReplaceAll(strings.TrimSpace(block), "\n", margin) + after
}
