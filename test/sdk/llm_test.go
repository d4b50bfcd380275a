//go:build wide

package sdk_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

const (
	llmEnvoyFile    = "../../docs/guides/llm-budgets/envoy.yaml"
	llmPolicies     = "../../docs/guides/llm-budgets/policies.yaml"
	llmPagePolicies = "../../docs/guides/llm-budgets.yaml"
)

// What llmPolicies charges for 1,000 input and 200 output tokens, and its estimates.
const (
	smallCost, largeCost, highestCost = 1000*1 + 200*5, 1000*3 + 200*15, 1000*5 + 200*25
	smallEstimate, highestEstimate    = 20_000, 100_000
)

// llmEvents has the number of events in a stream of each API.
var llmEvents = map[string]int{"chat": 4, "responses": 3, "messages": 4, "gemini": 2}

type llmHeaders = map[string]string

func TestLLMGuide_ChargesWhatTheSDKsUse(t *testing.T) {
	t.Parallel()
	sdk := startLLMClient(t)
	g := startLLMGateway(t, llmPolicies, kit.Read(t, llmEnvoyFile))
	pays := func(name string, call llmCall, want int) {
		t.Run(fmt.Sprintf("%s/stream=%t/%s", call.API, call.Stream, name), func(t *testing.T) { g.wantCall(t, sdk, call, want) })
	}
	for api, events := range llmEvents {
		for _, stream := range []bool{false, true} {
			call := func(model string, headers llmHeaders) llmCall {
				return llmCall{API: api, Stream: stream, Model: model, Headers: headers}
			}
			pays("small", call("small", nil), smallCost)
			pays("large", call("large", nil), largeCost)
			pays("unlisted", call("newest", nil), highestCost)
			pays("cached", call("large", llmHeaders{withCache: "read"}), 600*3+400*0.3+200*15)
			switch writes := call("large", llmHeaders{withCache: "write"}); api {
			case "chat":
				pays("cache writes", writes, 480*3+400*0.3+120*3.75+200*15)
			case "responses", "messages":
				pays("cache writes", writes, 480*3+400*0.3+80*3.75+40*6+200*15)
			}
		}
		pays("prompt of 5 MiB", llmCall{API: api, Model: "small", PromptBytes: 5 << 20}, smallCost)
		pays("byte by byte", llmCall{API: api, Model: "small", Stream: true, Headers: llmHeaders{byteByByte: "1"}}, smallCost)

		cancelled := llmCall{API: api, Model: "small", Stream: true, StopAfter: 1, Headers: llmHeaders{holdAfter: "1", runningUsage: "1"}}
		pays("cancelled", cancelled, smallEstimate)
		if api != "gemini" {
			closed := llmCall{API: api, Model: "small", Stream: true, StopAfter: events, Headers: llmHeaders{holdAfter: strconv.Itoa(events)}}
			pays("closed after the last event", closed, smallCost)
		}
	}
	for _, stream := range []bool{false, true} {
		for _, api := range []string{"chat", "responses"} {
			call := llmCall{API: api, Model: "small", Stream: stream, Headers: llmHeaders{reasoningApart: "4000"}}
			pays("reasoning only in the total", call, smallCost+4000*5)
			call.Headers = llmHeaders{reasoningApart: "20000", besideTotal: `,"cache_read_input_tokens":20000`}
			pays("cache reads only in the total", call, smallCost+20000*0.1)
			call.Headers = llmHeaders{reasoningApart: "4300", besideTotal: `,"cache_creation_input_tokens":300`}
			pays("cache writes and reasoning only in the total", call, smallCost+300*1+4000*5)
			call.Headers = llmHeaders{withCache: "read", besideTotal: `,"cache_read_input_tokens":400`}
			pays("cache reads under both names", call, smallCost-400*0.9)
		}
		call := llmCall{API: "messages", Model: "small", Stream: stream, Headers: llmHeaders{withIteration: "compaction"}}
		pays("compaction", call, smallCost+5000*1+300*0.1+100*2+700*5)
		call.Advisor, call.Headers = "large", llmHeaders{withIteration: "advisor_message"}
		pays("advisor", call, highestCost+5000*5+300*0.5+100*10+700*25)
	}
	pays("small", llmCall{API: "embeddings", Model: "small"}, 1000)
	pays("answer of 5 MiB", llmCall{API: "chat", Model: "small", Headers: llmHeaders{answerBytes: "5242880"}}, smallCost)
	pays("event of 2 MiB", llmCall{API: "responses", Model: "small", Stream: true, Headers: llmHeaders{answerBytes: "2097152"}}, smallCost)
	pays("usage in every chunk", llmCall{API: "chat", Model: "small", Stream: true, Headers: llmHeaders{runningUsage: "1", holdAfter: "4"}}, smallCost)
	pays("usage not asked for", llmCall{API: "chat", Model: "small", Stream: true, NoUsage: true, Headers: llmHeaders{holdAfter: "3"}}, smallEstimate)
	pays("cancelled above the estimate",
		llmCall{API: "messages", Model: "small", Stream: true, StopAfter: 3, Headers: llmHeaders{outputTokens: "9000", holdAfter: "3"}}, 1000+9000*5)

	t.Run("one budget for all APIs and spellings", func(t *testing.T) {
		g.wantCall(t, sdk, llmCall{API: "chat", Model: "large", user: "Bob@example.com", Headers: llmHeaders{outputTokens: "4000000"}}, 1000*3+4_000_000*15)
		for api, want := range map[string]string{"chat": "RateLimitError", "responses": "RateLimitError", "messages": "RateLimitError", "gemini": "ClientError"} {
			got := sdk.call(t, g, llmCall{API: api, Model: "small", user: "bob@EXAMPLE.com"})
			if got != (llmResult{http.StatusTooManyRequests, want}) {
				t.Errorf("%s got %+v, want 429 as a %s", api, got, want)
			}
		}
	})
	t.Run("parallel calls of one user", func(t *testing.T) { testParallelCalls(t, sdk) })
	t.Run("an answer after the idle timeout", func(t *testing.T) { testSlowAnswers(t, sdk) })
	t.Run("the policy of the page", func(t *testing.T) {
		page := startLLMGateway(t, llmPagePolicies, kit.Read(t, llmEnvoyFile))
		page.wantCall(t, sdk, llmCall{API: "chat", Model: "small", Stream: true, Headers: llmHeaders{holdAfter: "4"}}, 1000*1+200*5)
		page.wantCall(t, sdk, llmCall{API: "responses", Model: "large", Headers: llmHeaders{withCache: "read"}}, 600*3+400*0.3+200*15)
	})
}

func TestLLMGuide_UnclearModelPaysTheHighestPrices(t *testing.T) {
	t.Parallel()
	// The guide's route passes no odd path. These routes are a reader's own: one with the filters, and one without.
	const on = `{"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}`
	const ownRoutes = `
              - {match: {prefix: /, headers: [{name: x-route, string_match: {exact: bare}}]}, route: {cluster: backend}}
              - match: {prefix: /, headers: [{name: x-route, string_match: {exact: wide}}]}
                route: {cluster: backend}
                typed_per_filter_config: {llm.buffer: ` + on + `, llm.usage: ` + on + `}`
	g := startLLMGateway(t, llmPolicies, strings.Replace(kit.Read(t, llmEnvoyFile), " routes:", " routes:"+ownRoutes, 1))

	const chat, gemini, small = "/v1/chat/completions", "/v1beta/models/small:generateContent", `{"model":"small"}`
	const tool = `{"name":"a","description":"b","input_schema":{"properties":{"model":{"type":"string"}}}}`
	const advisor, inline = "advisor-tool-2026-03-01", "inline-tools-2026-09-15"
	var packed bytes.Buffer
	packer, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression) // The JSON stays visible.
	fmt.Fprint(packer, small)
	kit.Check(t, packer.Close())
	wide := llmHeaders{"x-route": "wide"}
	for _, c := range []struct {
		name, path, body string
		headers          llmHeaders
		want             int
	}{
		{"plain", chat, small, nil, smallCost},
		{"spaces", chat, " {\n\t\"a\" : [ ] , \"model\" : \"small\"\r\n}\n", nil, smallCost},
		{"UTF-8", chat, small, llmHeaders{"content-type": "Application/JSON; charset=UTF-8"}, smallCost},
		{"beta", "/v1/messages?beta=true", small, nil, smallCost},
		{"nested beside the model", chat, `{"a":{"model":"small"},"model":"large","b":[{"model":"small"}]}`, nil, largeCost},
		{"in a string", chat, `{"a":"\\\",\"model\":\"small\\","model":"large"}`, nil, largeCost},
		{"across two pieces", chat, `{"a":"` + strings.Repeat("x", 16384-12) + `","model":"small"}`, nil, smallCost},
		{"only nested", chat, `{"a":{"model":"small"}}`, nil, highestCost},
		{"twice, small first", chat, `{"model":"small","model":"large"}`, nil, highestCost},
		{"twice, small last", chat, `{"model":"large","model":"small"}`, nil, highestCost},
		{"twice, far apart", chat, `{"model":"small",` + strings.Repeat(" ", 70000) + `"model":"large"}`, nil, highestCost},
		{"another case", chat, `{"model":"small","Model":"large"}`, nil, highestCost},
		{"only another case", chat, `{"MODEL":"small"}`, nil, highestCost},
		{"an underscore", chat, `{"model":"small","mo_del":"large"}`, nil, highestCost},
		{"an escape in the name", chat, `{"model":"small","mod\u0065l":"large"}`, nil, highestCost},
		{"an escape in the value", chat, `{"model":"small\u0000"}`, nil, highestCost},
		{"a space in the value", chat, `{"model":"small large"}`, nil, highestCost},
		{"a comma in the value", chat, `{"model":"small,large"}`, nil, highestCost},
		{"after a comment", chat, `: {"model":"large"}` + "\n" + small, nil, highestCost},
		{"a colon at the start of a line", chat, `{"model":"small","model"` + "\n" + `:"large"` + "\n}", nil, highestCost},
		{"fallbacks", chat, `{"model":"small","fallbacks":[{"model":"large"}]}`, nil, highestCost},
		{"an array", chat, `{"model":["small"]}`, nil, highestCost},
		{"an object", chat, `{"model":{"model":"small"}}`, nil, highestCost},
		{"a number", chat, `{"model":7}`, nil, highestCost},
		{"null", chat, `{"model":"small","model":null}`, nil, highestCost},
		{"two objects", chat, `{}` + small, nil, highestCost},
		{"a list of requests", chat, "[" + small + "]", nil, highestCost},
		{"unfinished", chat, `{"model":"small",`, nil, highestCost},
		{"not JSON", chat, "model=large&a=" + small, nil, highestCost},
		{"no body", chat, "", nil, highestCost},
		{"very many fields", chat, "{" + strings.Repeat(`"a":1,`, 20000) + `"model":"small"}`, nil, highestCost},
		{"very many fields after the model", chat, `{"model":"small"` + strings.Repeat(`,"a":1`, 50000) + "}", nil, highestCost},
		{"after 1 MiB", chat, `{"a":"` + strings.Repeat(`x\"\\`, 1<<20/5) + `","model":"small"}`, nil, smallCost},
		{"500 tools", chat, `{"tools":[` + strings.Repeat(tool+",", 499) + tool + `],"model":"small"}`, nil, smallCost},
		{"a tool's model", "/v1/messages", `{"model":"small","tools":[` + tool + `,{"model":"large"}]}`, nil, highestCost},
		{"an advisor may be in a message", "/v1/messages", small, llmHeaders{"anthropic-beta": advisor + "," + inline}, highestCost},
		{"an advisor may only be in the tools", "/v1/messages", small, llmHeaders{"anthropic-beta": advisor}, smallCost},
		{"only a tool's model", "/v1/messages", `{"tools":[{"model":"small"}]}`, nil, highestCost},
		{"an escape in a tool", "/v1/messages", `{"model":"small","tools":[{"mod\u0065l":"large"}]}`, nil, highestCost},
		{"a form", chat, `{"model":"small","a":"&model=large&"}`, llmHeaders{"content-type": "application/x-www-form-urlencoded"}, highestCost},
		{"UTF-7", chat, small, llmHeaders{"content-type": "application/json; charset=utf-7"}, highestCost},
		{"compressed", chat, packed.String(), llmHeaders{"content-encoding": "gzip"}, highestCost},
		{"said to be compressed", chat, small, llmHeaders{"content-encoding": "br"}, highestCost},
		{"Gemini", gemini, `{}`, nil, smallCost},
		{"Gemini's stream as a JSON array", "/v1/models/small:streamGenerateContent", `{}`, nil, smallCost},
		{"Gemini with large in the body", gemini, `{"model":"large"}`, nil, highestCost},
		{"Gemini with small in the body", "/v1beta/models/large:generateContent", small, nil, highestCost},
		{"a wide route", chat, small, wide, smallCost},
		{"a route without the filters", chat, small, llmHeaders{"x-route": "bare"}, highestEstimate},
	} {
		t.Run(c.name, func(t *testing.T) { g.wantPost(t, c.path, c.body, c.headers, c.want) })
	}
	t.Run("GET, which would pay the estimate", func(t *testing.T) {
		reply, err := kit.Client{URL: g.url}.Try(t.Context(), chat, "authorization: Bearer "+g.jwt(t, ""))
		if err != nil || reply.Status != http.StatusNotFound {
			t.Errorf("the guide's route answers %d (%v), want 404", reply.Status, err)
		}
	})
	for path, body := range map[string]string{
		"//v1/chat/completions": small, "/V1/chat/completions/": small, "/v1/x/../chat/%63ompletions": small, chat + "?model=large": small,
		"/v1beta/models/large%3AgenerateContent": small, gemini + "/../large:generateContent": `{}`, gemini + "?model=large": `{}`,
	} {
		t.Run("path "+path, func(t *testing.T) {
			if status := g.post(t, path, body, nil); status != http.StatusNotFound {
				t.Errorf("the guide's route answers %d, want 404", status)
			}
			g.wantPost(t, path, body, wide, highestCost)
		})
	}
	if status := g.post(t, chat, strings.Repeat(" ", 32<<20+1), nil); status != http.StatusRequestEntityTooLarge {
		t.Errorf("a body above 32 MiB gets %d, want 413", status)
	}
}

func TestLLMGuide_ErrorsAndComments(t *testing.T) {
	t.Parallel()
	const on = `{"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}`
	const impatientRoute = `
              - match: {prefix: /, headers: [{name: ` + failWith + `, string_match: {exact: silence}}]}
                route: {cluster: backend, timeout: 1s}
                typed_per_filter_config: {llm.usage: ` + on + `, llm.buffer: ` + on + `}`
	g := startLLMGateway(t, llmPolicies, strings.Replace(kit.Read(t, llmEnvoyFile), " routes:", " routes:"+impatientRoute, 1))
	const chat, messages, plain = "/v1/chat/completions", "/v1/messages", `{"model":"small"}`
	const stream = `{"model":"small","stream":true,"stream_options":{"include_usage":true}}`
	pays := func(path, body string, headers llmHeaders, status, want int) {
		t.Run(fmt.Sprint(path, headers), func(t *testing.T) {
			g.wantCharge(t, want, func() {
				if got := g.post(t, path, body, headers); got != status {
					t.Fatalf("got %d, want %d", got, status)
				}
			})
		})
	}
	for _, status := range []int{400, 429, 500, 503, 529} {
		pays(chat, plain, llmHeaders{failWith: strconv.Itoa(status)}, status, 0)
	}
	for _, status := range []int{200, 408, 499, 502, 504} {
		pays(chat, plain, llmHeaders{failWith: strconv.Itoa(status)}, status, smallEstimate)
	}
	pays(chat, plain, llmHeaders{failWith: "reset"}, 503, smallEstimate)
	pays(chat, plain, llmHeaders{failWith: "silence"}, 504, smallEstimate)
	pays(messages, plain, llmHeaders{answerStatus: "500"}, 500, smallCost)
	pays(chat, stream, llmHeaders{errorAfter: "1"}, 200, smallEstimate)
	pays(messages, stream, llmHeaders{errorAfter: "2"}, 200, 1000*1+1*5)

	for wait, want := range map[string]string{"60": "true", "61": "false"} {
		g.wantCharge(t, 0, func() {
			header := g.send(t, chat, plain, llmHeaders{failWith: "429", retryAfter: wait}).header
			if got := header.Values("x-should-retry"); len(got) != 1 || got[0] != want {
				t.Errorf("the provider's 429 with retry-after: %s has x-should-retry: %q, want %s", wait, got, want)
			}
		})
	}
	for _, tool := range []string{`{"type":"image_generation"}`, `{"type":"advisor","model":"large"}`} {
		got := g.send(t, "/v1/responses", `{"model":"small","tools":[`+tool+`]}`, nil)
		if got.status != http.StatusBadRequest || !json.Valid(got.body) || !bytes.Contains(got.body, []byte("another model")) {
			t.Errorf("the tool %s gets %d %s, want 400 with the reason", tool, got.status, got.body)
		}
	}

	for _, comment := range []string{": keep-alive {", `:{"`, ": }", `: {"usage":{"prompt_tokens":1}}`} {
		pays(chat, stream, llmHeaders{withComment: comment}, 200, smallCost)
		pays(messages, stream, llmHeaders{withComment: comment, byteByByte: "1"}, 200, smallCost)
	}
}

func TestLLMGuide_ReadsPrintableModelNames(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("m", 254)
	costs := map[string]int{
		"claude-opus[1m]": smallCost, "a+b": smallCost, "a!#$%&'()*+,-./:;<=>?@[]^_`{|}~": smallCost, longest: smallCost,
		longest + "m": highestCost, "a+b c": highestCost, "modèle": highestCost,
	}
	policies := kit.Read(t, llmPolicies)
	for name := range costs {
		policies = strings.Replace(policies, " prices:\n", fmt.Sprintf(" prices:\n        - {when: {model: %q}, response_metadata: %s}\n",
			name, `{"llm:input": 1, "llm:cached": 1, "llm:cache_write": 1, "llm:cache_write_long": 1, "llm:output": 5}`), 1)
	}
	g := startLLMGateway(t, kit.TempFile(t, "policies.yaml", policies), kit.Read(t, llmEnvoyFile))
	for name, want := range costs {
		t.Run(fmt.Sprintf("%.20s/%d", name, len(name)), func(t *testing.T) {
			g.wantPost(t, "/v1/chat/completions", `{"model":"`+name+`"}`, nil, want)
		})
	}
}

func TestLLMGuide_FilesPassStrictChecks(t *testing.T) {
	t.Parallel()
	for _, policies := range []string{llmPolicies, llmPagePolicies} {
		kit.Output(t, kit.Binary(t), "check", "--strict", policies)
		config := kit.Output(t, kit.Binary(t), "generate", "envoy", "--policies", policies, "--service", "127.0.0.1:8081", "--into", llmEnvoyFile)
		kit.Output(t, kit.Binary(t), "lint", "--strict", "--policies", policies, kit.TempFile(t, "envoy.yaml", config))
	}
}

// llmGateway is Envoy and the service in front of llmProvider. It serves one request at a time.
type llmGateway struct {
	url, metrics string
	issuer       *standin.Issuer
}

// startLLMGateway gives Envoy the kit's long timeout: on a busy machine, a check that timed out would change the charges.
func startLLMGateway(t *testing.T, policies, config string) *llmGateway {
	return startLLMGatewayWith(t, policies, config, llmProvider, "--timeout", kit.EnvoyTimeout.String())
}

// startLLMGatewayWith takes the provider, and the flags of `ratelimit generate`.
func startLLMGatewayWith(t *testing.T, policies, config string, provider http.HandlerFunc, flags ...string) *llmGateway {
	labtest.AvoidMidnight(t, time.UTC)
	dir, admin, edge := t.TempDir(), kit.Address(t), kit.Address(t)
	issuer := kit.Issuer(t, dir)
	service := kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	config = strings.NewReplacer(
		"port_value: 9901", "port_value: "+kit.Port(admin),
		"port_value: 10000", "port_value: "+kit.Port(edge),
		"port_value: 7001", "port_value: "+kit.Port(kit.Backend(t, provider)),
		standin.KeySetFile, strconv.Quote(filepath.Join(dir, standin.KeySetFile)),
	).Replace(config)
	config = kit.Output(t, kit.Binary(t), append([]string{
		"generate", "envoy", "--policies", policies, "--service", service.GRPC,
		"--into", kit.TempFile(t, "base.yaml", config), "--envoy-version", kit.EnvoyVersion(t),
	}, flags...)...)
	kit.Lint(t, policies, config)
	kit.Envoy(t, admin, config)
	t.Cleanup(func() {
		if n := kit.Stat(t, admin, `.*lua\..*errors`); n != 0 {
			t.Errorf("the Lua filter has failed %d times", n)
		}
	})
	return &llmGateway{url: "http://" + edge, metrics: service.Admin, issuer: issuer}
}

func (g *llmGateway) jwt(t *testing.T, user string) string {
	token, err := g.issuer.Sign(map[string]any{"email": cmp.Or(user, "ann@example.com")})
	kit.Check(t, err)
	return token
}

// wantCharge runs one request, waits until the service has settled it, and checks what it has cost.
func (g *llmGateway) wantCharge(t *testing.T, want int, request func()) {
	t.Helper()
	before := kit.Metrics(t, g.metrics)
	request()
	var now kit.Samples
	gained := func(name string) int {
		name = "ratelimit_policy_" + name + "_total"
		return int(now.Sum(name) - before.Sum(name))
	}
	kit.Await(t, labtest.Timeout, "the charge", func(context.Context) error {
		now = kit.Metrics(t, g.metrics)
		if ends, got := gained("ends"), gained("tokens")-gained("refunded_tokens"); ends != 1 || got != want {
			return fmt.Errorf("%d requests have ended and cost %d, want 1 that costs %d", ends, got, want)
		}
		return nil
	})
}

func (g *llmGateway) wantCall(t *testing.T, sdk *llmClient, call llmCall, want int) {
	t.Helper()
	g.wantCharge(t, want, func() {
		got := sdk.call(t, g, call)
		extra, _ := strconv.Atoi(call.Headers[answerBytes])
		hasText := call.API != "embeddings" && call.StopAfter != 1
		if got.Status != http.StatusOK || hasText && got.Text != llmText+strings.Repeat("y", extra) {
			t.Fatalf("the SDK got %d %.200q, want the provider's answer", got.Status, got.Text)
		}
	})
}

func (g *llmGateway) wantPost(t *testing.T, path, body string, headers llmHeaders, want int) {
	t.Helper()
	g.wantCharge(t, want, func() {
		if status := g.post(t, path, body, headers); status != http.StatusOK {
			t.Fatalf("got %d, want 200", status)
		}
	})
}

func (g *llmGateway) post(t *testing.T, path, body string, headers llmHeaders) (status int) {
	t.Helper()
	return g.send(t, path, body, headers).status
}

type llmResponse struct {
	status int
	header http.Header
	body   []byte
}

func (g *llmGateway) send(t *testing.T, path, body string, headers llmHeaders) llmResponse {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, g.url+path, strings.NewReader(body))
	kit.Check(t, err)
	request.Header.Set("authorization", "Bearer "+g.jwt(t, ""))
	request.Header.Set("content-type", "application/json")
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	response, err := http.DefaultClient.Do(request)
	kit.Check(t, err)
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	kit.Check(t, err)
	return llmResponse{response.StatusCode, response.Header, answer}
}

// llmCall is the class Call of llm_client.py.
type llmCall struct {
	API         string     `json:"api"`
	URL         string     `json:"url"`
	Key         string     `json:"key"`
	Model       string     `json:"model"`
	PromptBytes int        `json:"prompt_bytes"`
	Stream      bool       `json:"stream"`
	NoUsage     bool       `json:"no_usage"`
	StopAfter   int        `json:"stop_after"`
	Headers     llmHeaders `json:"headers"`
	Advisor     string     `json:"advisor"`

	user string
}

// llmResult has the text of an answer, or the class of the SDK's exception.
type llmResult struct {
	Status int
	Text   string
}

// llmClient is the process of llm_client.py.
type llmClient struct {
	calls   *json.Encoder
	results *json.Decoder
}

func startLLMClient(t *testing.T) *llmClient {
	packages := strings.TrimSpace(kit.Output(t, "../../scripts/sdk.sh", "llm"))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	cmd := exec.CommandContext(ctx, "python3", "llm_client.py")
	// Other variables could give the SDKs a proxy or a real key.
	cmd.Env = []string{"PYTHONPATH=" + packages, "PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	kit.Check(t, err)
	out, err := cmd.StdoutPipe()
	kit.Check(t, err)
	kit.Check(t, cmd.Start())
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // It was killed.
	})
	return &llmClient{json.NewEncoder(in), json.NewDecoder(out)}
}

func (c *llmClient) call(t *testing.T, g *llmGateway, call llmCall) (result llmResult) {
	t.Helper()
	call.URL, call.Key = g.url, g.jwt(t, call.user)
	kit.Check(t, c.calls.Encode(call))
	kit.Check(t, c.results.Decode(&result))
	return result
}
