//go:build wide

package sdk_test

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// withoutFilters is the header that selects a route on which the filters of the guide are off.
const withoutFilters = "x-without-filters"

// BenchmarkLLMGuide_DelayBesideUploads measures how long one user's short requests take while another user uploads
// five conversations of 5 MiB to the same worker of Envoy. Each iteration does so with the guide's filters and without.
// It fails if any request does.
//
//	go test -tags wide -run '^$' -bench DelayBesideUploads -benchtime 10x ./test/sdk
func BenchmarkLLMGuide_DelayBesideUploads(b *testing.B) {
	bench := startUploadBench(b)
	// What LuaJIT compiles depends on a worker's first requests. Simple ones would flatter the filter.
	var first timedRequests
	for range 20 {
		bench.send(&first, bench.uploader, agentHistory(5000), true)
	}
	first.wantSuccess(b, "the first conversations")

	upload := agentHistory(5 << 20)
	var with, without uploadResults
	for b.Loop() {
		bench.round(&with, upload, true)
		bench.round(&without, upload, false)
	}
	b.ReportMetric(0, "ns/op")
	with.report(b, "with")
	without.report(b, "without")
}

// agentHistory returns a chat request of at least size bytes, in which an agent reads source files with a tool.
func agentHistory(size int) string {
	code := strings.Repeat("def price(model):\n    return PRICES[\"%s\" % model]  # in dollars for a million tokens\n", 4)
	var body strings.Builder
	body.WriteString(`{"model":"large","messages":[{"role":"user","content":"Where are the prices?"}`)
	for i := 0; body.Len() < size; i++ {
		fmt.Fprintf(&body, `,{"role":"assistant","content":null,"tool_calls":[{"id":"c%d","type":"function",`+
			`"function":{"name":"read","arguments":%q}}]},{"role":"tool","tool_call_id":"c%[1]d","content":%[3]q}`,
			i, fmt.Sprintf(`{"path": "src/%d.py", "line": %[1]d}`, i), code[:80+i*37%200])
	}
	return body.String() + "]}"
}

// uploadBench is an Envoy with one worker, the guide's files and the default timeout of generate.
type uploadBench struct {
	url             string
	client          *http.Client
	uploader, other string // JWTs
}

func startUploadBench(b *testing.B) *uploadBench {
	const bareRoute = `
              - {match: {prefix: /, headers: [{name: ` + withoutFilters + `}]}, route: {cluster: backend, timeout: 0s}}`
	dir, admin, edge := b.TempDir(), kit.Address(b), kit.Address(b)
	issuer := kit.Issuer(b, dir)
	// Every request without the filters pays the estimate, which would soon spend the guide's budget.
	policies := kit.TempFile(b, "policies.yaml",
		strings.Replace(kit.Read(b, llmPolicies), "limit: 50000000,", "limit: 4000000000,", 1))
	service := kit.Service(b, kit.Address(b), policies, kit.Redis(b))
	backend := kit.Backend(b, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // Parsing it would take CPU time from Envoy.
		w.Header().Set("content-type", "application/json")
		fmt.Fprint(w, `{"usage":{"prompt_tokens":10,"completion_tokens":10,"total_tokens":20}}`)
	}))
	config := strings.NewReplacer(
		"port_value: 9901", "port_value: "+kit.Port(admin),
		"port_value: 10000", "port_value: "+kit.Port(edge),
		"port_value: 7001", "port_value: "+kit.Port(backend),
		standin.KeySetFile, strconv.Quote(filepath.Join(dir, standin.KeySetFile)),
	).Replace(strings.Replace(kit.Read(b, llmEnvoyFile), " routes:", " routes:"+bareRoute, 1))
	kit.Envoy(b, admin, kit.Output(b, kit.Binary(b), "generate", "envoy", "--policies", policies,
		"--service", service.GRPC, "--into", kit.TempFile(b, "base.yaml", config)))

	jwt := func(user string) string {
		token, err := issuer.Sign(map[string]any{"email": user})
		kit.Check(b, err)
		return token
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}, Timeout: 2 * time.Minute}
	b.Cleanup(client.CloseIdleConnections)
	return &uploadBench{
		url: "http://" + edge + "/v1/chat/completions", client: client,
		uploader: jwt("ann@example.com"), other: jwt("bob@example.com"),
	}
}

// round sends five uploads at once, and a short request every 20 ms until they have ended. A short request does not
// wait for the one before it, or a long stall would count only once.
func (u *uploadBench) round(results *uploadResults, upload string, hasFilters bool) {
	const short = `{"model":"large","messages":[{"role":"user","content":"Hello"}]}`
	var uploads, others sync.WaitGroup
	defer others.Wait()
	for range 5 {
		uploads.Go(func() { u.send(&results.uploads, u.uploader, upload, hasFilters) })
	}
	ended := make(chan struct{})
	others.Go(func() {
		uploads.Wait()
		close(ended)
	})
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		others.Go(func() { u.send(&results.others, u.other, short, hasFilters) })
		select {
		case <-ended:
			return
		case <-ticker.C:
		}
	}
}

func (u *uploadBench) send(results *timedRequests, jwt, body string, hasFilters bool) {
	began := time.Now()
	err := u.post(jwt, body, hasFilters)
	results.add(time.Since(began), err)
}

func (u *uploadBench) post(jwt, body string, hasFilters bool) error {
	request, err := http.NewRequest(http.MethodPost, u.url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("authorization", "Bearer "+jwt)
	request.Header.Set("content-type", "application/json")
	if !hasFilters {
		request.Header.Set(withoutFilters, "1")
	}
	response, err := u.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	return nil
}

// uploadResults has the requests of both users on one route.
type uploadResults struct{ uploads, others timedRequests }

func (r *uploadResults) report(b *testing.B, route string) {
	median, worst := r.others.medianAndWorst()
	upload, _ := r.uploads.medianAndWorst()
	b.ReportMetric(median.Seconds()*1000, "median-ms-"+route)
	b.ReportMetric(worst.Seconds()*1000, "worst-ms-"+route)
	// A benchmark that fails shows only its log.
	b.Logf("%s the filters: %d short requests, median %v, worst %v; the median upload takes %v",
		route, len(r.others.delays), median, worst, upload)
	r.others.wantSuccess(b, "the short requests "+route+" the filters")
	r.uploads.wantSuccess(b, "the uploads "+route+" the filters")
}

// timedRequests collects the results of requests. Only add is safe for concurrent use.
type timedRequests struct {
	mu       sync.Mutex
	delays   []time.Duration
	failures []error
}

func (r *timedRequests) add(delay time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delays = append(r.delays, delay)
	if err != nil {
		r.failures = append(r.failures, err)
	}
}

func (r *timedRequests) medianAndWorst() (median, worst time.Duration) {
	slices.Sort(r.delays)
	return r.delays[len(r.delays)/2], r.delays[len(r.delays)-1]
}

func (r *timedRequests) wantSuccess(b *testing.B, what string) {
	b.Helper()
	if len(r.failures) > 0 {
		b.Errorf("of %s, %d of %d have failed, the first with %v", what, len(r.failures), len(r.delays), r.failures[0])
	}
}
