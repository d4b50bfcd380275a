package kit_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

func TestThirdRequestIsDenied(t *testing.T) {
	policies := kit.TempFile(t, "policies.yaml", `domain: shop
policies:
- {endpoint_id: all, per: {user: {header: x-user}}, sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}`)
	service := kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	admin, edge := kit.Address(t), kit.Address(t)
	base := kit.Bootstrap(admin, edge, kit.Backend(t, standin.NewBackend(standin.PDFTalk)))
	kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), policies, service.GRPC, base))

	kit.Client{URL: "http://" + edge}.Want(t, "200 1, 200 0, 429", "/", "x-user: ada")
	if got := kit.Metrics(t, service.Admin).Sum("ratelimit_decisions_total", `answer="over_limit"`); got != 1 {
		t.Errorf("%v denials were counted, want 1", got)
	}
}

func TestPackageComment_ShowsATestThatRuns(t *testing.T) {
	_, shown, _ := strings.Cut(kit.Read(t, "kit.go"), "This is a whole test:\n//\n")
	shown, _, _ = strings.Cut(shown, "//\n// ")
	shown = strings.NewReplacer("//\t", "", "//\n", "\n").Replace(shown)
	if shown == "" || !strings.Contains(kit.Read(t, "kit_test.go"), shown) {
		t.Errorf("kit_test.go lacks the test of the package comment:\n%s", shown)
	}
}

func TestLengthenTimeouts_ChangesTheCallTheConnectionAndTheHealthCheck(t *testing.T) {
	config := kit.LengthenTimeouts(kit.Read(t, kit.Root(t)+"/envoy/envoy.yaml"), kit.EnvoyTimeout)
	for _, want := range []string{"&timeout 30s", "connect_timeout: 30s", "- timeout: 30s", "unhealthy_interval: 0.25s"} {
		if !strings.Contains(config, want) {
			t.Errorf("envoy.yaml with long timeouts has no %q", want)
		}
	}
}

func TestClient_SendsTheMethodAndEveryHeader(t *testing.T) {
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Write([]byte(strings.Join(append([]string{r.Method, r.Host, r.RequestURI}, r.Header["X-User"]...), " ")))
	}))
	got := kit.Client{URL: "http://" + backend}.Send(t, "PUT /a?b", "host: shop.test", "x-user: ada", "x-user: bob").Body
	if want := "PUT shop.test /a?b ada bob"; got != want {
		t.Errorf("the backend got %q, want %q", got, want)
	}
}

// errorCounter counts the errors of a test in place of failing it.
type errorCounter struct {
	testing.TB
	errors int
}

func (c *errorCounter) Errorf(string, ...any) { c.errors++ }

func TestWant_FailsOnAnyOtherReply(t *testing.T) {
	for replies, want := range map[string]int{"200": 0, "200, 200": 0, "429, 200": 1, "200, 429": 1, "200 1": 1} {
		counter := &errorCounter{TB: t}
		kit.Want(counter, replies, "a request", func() string { return "200" })
		if counter.errors != want {
			t.Errorf("%q: %d errors for replies that are all 200, want %d", replies, counter.errors, want)
		}
	}
}
