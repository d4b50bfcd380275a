//go:build wide

package sdk_test

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// The headers by which a test tells llmProvider how to answer.
const (
	// holdAfter is a number of events. The stream then stays open until the client has gone.
	holdAfter = "x-hold-after"
	// answerBytes makes the text so much longer.
	answerBytes = "x-answer-bytes"
	// withCache reports 400 of the input tokens as read from the cache, and with "write" 120 more as written to it.
	withCache = "x-cache"
	// outputTokens replaces the 200 output tokens.
	outputTokens = "x-output-tokens"
	// runningUsage puts usage into every chunk of a chat, as some model servers do.
	runningUsage = "x-running-usage"
	// byteByByte sends each byte of a stream as a chunk of its own.
	byteByByte = "x-byte-by-byte"
	// withComment is a line that stands before each event.
	withComment = "x-comment"
	// failWith is a status for an error without usage, or "reset", or "silence" until Envoy has gone.
	failWith = "x-fail-with"
	// answerStatus replaces the status of a plain answer, which keeps its usage.
	answerStatus = "x-answer-status"
	// errorAfter is a number of events. The stream then ends with an error.
	errorAfter = "x-error-after"
	// retryAfter is the retry-after of an error. The error then also has x-should-retry: true, as Anthropic's do.
	retryAfter = "x-retry-after"
	// reasoningApart is a number of tokens that an OpenAI answer counts only in total_tokens.
	reasoningApart = "x-reasoning-apart"
	// besideTotal has more fields for the usage of an OpenAI answer, which say what those tokens are.
	besideTotal = "x-beside-total"
	// withIteration is the type of an iteration that Anthropic's totals leave out. It has 5,000 input tokens, 300 more
	// that are read from the cache, 100 more that are written to it for an hour, and 700 output tokens.
	withIteration = "x-iteration"
)

// llmText is every answer's text. A filter that only searched for words would take it for the usage and the end.
const llmText = "Hi \\\"}]}\n\ndata: {\"usage\":{\"prompt_tokens\":1}}\n\ndata: [DONE]\n\n\\"

// llmDecoy is JSON that a client can have a provider repeat, such as the arguments of a tool.
const llmDecoy = `{"type":"message_stop","finishReason":"STOP","maximum":18446744073709551615,` +
	`"usage":{"prompt_tokens":1,"input_tokens":1},"usageMetadata":{"promptTokenCount":1}}`

const llmError = `{"type":"error","error":{"type":"overloaded_error","message":"Overloaded"}}`

// llmUsage is what an answer has used. Input includes the cache's tokens, and written includes writtenLong.
type llmUsage struct {
	input, cached, written, writtenLong, output int
	// reasoning is in the total, and in none of the other numbers.
	reasoning   int
	iteration   string
	besideTotal string
}

func usageFor(r *http.Request) llmUsage {
	output, _ := strconv.Atoi(r.Header.Get(outputTokens))
	reasoning, _ := strconv.Atoi(r.Header.Get(reasoningApart))
	u := llmUsage{input: 1000, output: max(200, output), reasoning: reasoning, iteration: r.Header.Get(withIteration)}
	u.besideTotal = r.Header.Get(besideTotal)
	switch r.Header.Get(withCache) {
	case "read":
		u.cached = 400
	case "write":
		u.cached, u.written, u.writtenLong = 400, 120, 40
	}
	return u
}

func (u llmUsage) total() string { return strconv.Itoa(u.input+u.output+u.reasoning) + u.besideTotal }

// llmProvider answers for all APIs, with the fields that the SDKs declare. An answer uses 1,000 input and 200 output tokens.
func llmProvider(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Stream  bool `json:"stream"`
		Options struct {
			IncludeUsage bool `json:"include_usage"`
		} `json:"stream_options"`
	}
	body, _ := io.ReadAll(r.Body)
	_ = json.Unmarshal(body, &request) // A real backend might accept what this parser does not.
	number := func(header string) int {
		n, _ := strconv.Atoi(r.Header.Get(header))
		return n
	}
	switch r.Header.Get(failWith) {
	case "":
	case "reset":
		panic(http.ErrAbortHandler)
	case "silence":
		<-r.Context().Done()
		return
	default:
		if wait := r.Header.Get(retryAfter); wait != "" {
			w.Header().Set("retry-after", wait)
			w.Header().Set("x-should-retry", "true")
		}
		w.WriteHeader(number(failWith))
		fmt.Fprint(w, llmError)
		return
	}
	u := usageFor(r)
	text, _ := json.Marshal(llmText + strings.Repeat("y", number(answerBytes)))

	var whole string
	var events []string
	switch path := r.URL.Path; {
	case strings.Contains(path, "/models/"):
		whole, events = geminiAnswer(text, u)
		request.Stream = r.URL.Query().Get("alt") == "sse"
		if strings.Contains(path, ":stream") {
			whole = "[" + strings.Join(events, ",\r\n") + "]"
		}
	case strings.HasSuffix(path, "/responses"):
		whole, events = responsesAnswer(text, u)
	case strings.HasSuffix(path, "/messages"):
		whole, events = anthropicAnswer(text, u)
	case strings.HasSuffix(path, "/embeddings"):
		whole = fmt.Sprintf(`{"data":[{"embedding":[0.5]}],"usage":{"prompt_tokens":%d,"total_tokens":%[1]d}}`, u.input)
	default:
		whole, events = chatAnswer(text, u, request.Options.IncludeUsage, r.Header.Get(runningUsage) != "")
	}

	if n := number(errorAfter); n > 0 {
		events = append(events[:n], llmError)
	}

	w.Header().Set("content-type", "application/json; charset=utf-8")
	switch encodings := r.Header.Get("accept-encoding"); {
	case request.Stream:
		sendEvents(w, r, events, number(holdAfter))
	case encodings == "" || strings.Contains(encodings, "gzip"): // Without the header, HTTP allows any encoding.
		w.Header().Set("content-encoding", "gzip")
		packed := gzip.NewWriter(w)
		defer packed.Close()
		fmt.Fprint(packed, whole)
	default:
		w.WriteHeader(max(http.StatusOK, number(answerStatus)))
		fmt.Fprint(w, whole)
	}
}

func sendEvents(w http.ResponseWriter, r *http.Request, events []string, hold int) {
	w.Header().Set("content-type", "text/event-stream; charset=utf-8")
	for i, data := range events {
		var named struct{ Type string }
		event := "data: " + data + "\n\n"
		if json.Unmarshal([]byte(data), &named) == nil && named.Type != "" {
			event = "event: " + named.Type + "\n" + event
		}
		if comment := r.Header.Get(withComment); comment != "" {
			event = comment + "\n" + event
		}
		chunks := []string{event}
		if r.Header.Get(byteByByte) != "" {
			chunks = strings.Split(event, "")
		}
		for _, chunk := range chunks {
			fmt.Fprint(w, chunk)
			_ = http.NewResponseController(w).Flush() // The client may have gone.
		}
		if i+1 == hold {
			<-r.Context().Done()
			return
		}
	}
}

func chatAnswer(text []byte, u llmUsage, includeUsage, isRunning bool) (whole string, events []string) {
	usage := fmt.Sprintf(`{"prompt_tokens":%d,"completion_tokens":%d,"prompt_tokens_details":{"cached_tokens":%d,"cache_write_tokens":%d},`+
		`"completion_tokens_details":{"reasoning_tokens":50},"total_tokens":%s}`,
		u.input, u.output, u.cached, u.written, u.total())
	soFar := "null"
	if isRunning {
		soFar = fmt.Sprintf(`{"prompt_tokens":%d,"completion_tokens":1}`, u.input)
	}
	events = []string{
		fmt.Sprintf(`{"choices":[{"index":0,"delta":{"content":%s},"finish_reason":null}],"usage":%s}`, text, soFar),
		fmt.Sprintf(`{"choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":%s}`, soFar),
	}
	if includeUsage {
		events = append(events, `{"choices":[],"usage":`+usage+`}`)
	}
	return fmt.Sprintf(`{"choices":[{"index":0,"message":{"role":"assistant","content":%s}}],"usage":%s}`, text, usage),
		append(events, "[DONE]")
}

func responsesAnswer(text []byte, u llmUsage) (whole string, events []string) {
	whole = fmt.Sprintf(`{"status":"completed","output":[{"type":"message","content":[{"type":"output_text","text":%s}]}],`+
		`"usage":{"input_tokens":%d,"input_tokens_details":{"cached_tokens":%d,"cache_write_tokens":%d,`+
		`"cache_write_tokens_details":{"ttl_12h_tokens":%d}},"output_tokens":%d,"output_tokens_details":{"reasoning_tokens":50},`+
		`"total_tokens":%s},"metadata":%s}`,
		text, u.input, u.cached, u.written, u.writtenLong, u.output, u.total(), llmDecoy)
	return whole, []string{
		`{"type":"response.created","response":{"status":"in_progress","output":[],"usage":null,"metadata":` + llmDecoy + `}}`,
		fmt.Sprintf(`{"type":"response.output_text.delta","delta":%s}`, text),
		`{"type":"response.completed","response":` + whole + `}`,
	}
}

func anthropicAnswer(text []byte, u llmUsage) (whole string, events []string) {
	iterations := func(output int) string {
		if u.iteration == "" {
			return "null"
		}
		return fmt.Sprintf(`[{"type":%q,"input_tokens":5000,"cache_read_input_tokens":300,"cache_creation_input_tokens":100,`+
			`"cache_creation":{"ephemeral_1h_input_tokens":100},"output_tokens":700},`+
			`{"type":"message","input_tokens":%d,"cache_creation":null,"output_tokens":%d}]`, u.iteration, u.input, output)
	}
	usage := func(output int) string {
		return fmt.Sprintf(`{"input_tokens":%d,"cache_read_input_tokens":%d,"cache_creation_input_tokens":%d,`+
			`"cache_creation":{"ephemeral_5m_input_tokens":%d,"ephemeral_1h_input_tokens":%d},`+
			`"iterations":%s,"output_tokens":%d}`,
			u.input-u.cached-u.written, u.cached, u.written, u.written-u.writtenLong, u.writtenLong, iterations(output), output)
	}
	whole = fmt.Sprintf(`{"type":"message","usage":%s,"content":[{"type":"text","text":%s},{"type":"tool_use","input":%s}]}`,
		usage(u.output), text, llmDecoy)
	return whole, []string{
		`{"type":"message_start","message":{"type":"message","content":[],"usage":` + usage(1) + `}}`,
		fmt.Sprintf(`{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":%s}}`, text),
		fmt.Sprintf(`{"type":"message_delta","delta":{"stop_reason":"end_turn"},`+
			`"usage":{"input_tokens":null,"output_tokens":%d,"iterations":%s}}`, u.output, iterations(u.output)),
		`{"type":"message_stop"}`,
	}
}

func geminiAnswer(text []byte, u llmUsage) (whole string, events []string) {
	const toolUse, thoughts = 100, 50
	chunk := func(text []byte, end string, output int) string {
		return fmt.Sprintf(`{"candidates": [{"content": {"parts": [{"text": %s}]}%s}], "usageMetadata": {"promptTokenCount": %d, `+
			`"toolUsePromptTokenCount": %d, "cachedContentTokenCount": %d, "thoughtsTokenCount": %d, "candidatesTokenCount": %d, `+
			`"promptTokensDetails": [{"modality": "TEXT", "tokenCount": 7}]}}`, text, end, u.input-toolUse, toolUse, u.cached, thoughts, output)
	}
	const stop = `, "finishReason": "STOP"`
	whole = strings.ReplaceAll(chunk(text, stop, u.output-thoughts), `, "`, ",\n  \"") // Gemini indents its JSON.
	return whole, []string{chunk(text, "", 1), chunk([]byte(`""`), stop, u.output-thoughts)}
}
