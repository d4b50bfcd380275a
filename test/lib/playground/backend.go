package playground

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// Every LLM response reports this usage. The cached tokens are a part of the input.
const inputTokens, cachedTokens, outputTokens = 100, 40, 200

// NewBackend returns the server behind Envoy. It speaks HTTP/2 without TLS too, as gRPC needs.
func NewBackend(issuer *standin.Issuer) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("/busy", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "the provider is busy", http.StatusTooManyRequests)
	})
	mux.HandleFunc("/jwt", issueJWT(issuer))
	mux.HandleFunc("/login", login)
	mux.HandleFunc("/mcp", jsonRPC)
	mux.HandleFunc("/upload", upload)
	mux.HandleFunc("/upload/", upload)
	mux.HandleFunc("/v1/chat/completions", chat)
	mux.HandleFunc("/v1/embeddings", embeddings)
	mux.HandleFunc("/shop.Orders/", grpcMethod)

	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{Handler: mux, Protocols: protocols, ReadHeaderTimeout: time.Minute}
}

// issueJWT signs the claims in the body of the request.
func issueJWT(issuer *standin.Issuer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var claims map[string]any
		if err := json.NewDecoder(r.Body).Decode(&claims); err != nil {
			http.Error(w, `send the claims as a JSON object, like {"sub":"alice"}`, http.StatusBadRequest)
			return
		}
		text, err := issuer.Sign(claims)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, text)
	}
}

// login checks the header that names the account for the policies, as the guide demands of a backend.
func login(w http.ResponseWriter, r *http.Request) {
	if !slices.Equal(r.Header.Values("x-account"), []string{r.PostFormValue("user")}) {
		http.Error(w, "x-account must be the same as user", http.StatusBadRequest)
		return
	}
	if r.PostFormValue("password") != "secret" {
		http.Error(w, "wrong password", http.StatusUnauthorized)
		return
	}
	fmt.Fprintln(w, "welcome")
}

// jsonRPC answers every call with an empty result.
func jsonRPC(w http.ResponseWriter, r *http.Request) {
	var request struct {
		ID json.RawMessage `json:"id"`
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || request.ID == nil {
		http.Error(w, "send a JSON-RPC request with an id", http.StatusBadRequest)
		return
	}
	w.Header().Set("content-type", "application/json")
	fmt.Fprintf(w, `{"jsonrpc":"2.0","id":%s,"result":{}}`+"\n", request.ID)
}

// upload reads the whole body before it answers.
func upload(w http.ResponseWriter, r *http.Request) {
	size, _ := io.Copy(io.Discard, r.Body) // After an error, the client has gone.
	fmt.Fprintln(w, "got", size, "bytes")
}

// chat reports its usage in a JSON body, or with include_usage in an event of a stream. Like real APIs, it names a
// charset and compresses JSON on request, either of which can hide the usage from Envoy.
func chat(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Stream  bool `json:"stream"`
		Options struct {
			IncludeUsage bool `json:"include_usage"`
		} `json:"stream_options"`
	}
	_ = json.NewDecoder(r.Body).Decode(&request) // A request needs no body.
	usage := fmt.Sprintf(
		`{"usage":{"prompt_tokens":%d,"prompt_tokens_details":{"cached_tokens":%d},"completion_tokens":%d}}`,
		inputTokens, cachedTokens, outputTokens)
	w.Header().Set("content-type", "application/json; charset=utf-8")
	switch {
	case request.Stream:
		w.Header().Set("content-type", "text/event-stream; charset=utf-8")
		events := []string{`{"text":"Hello","usage":null}`}
		if request.Options.IncludeUsage {
			events = append(events, usage)
		}
		for _, event := range append(events, "[DONE]") {
			fmt.Fprintf(w, "data: %s\n\n", event)
			_ = http.NewResponseController(w).Flush() // The client may have gone.
		}
	case strings.Contains(r.Header.Get("accept-encoding"), "gzip"):
		w.Header().Set("content-encoding", "gzip")
		body := gzip.NewWriter(w)
		defer body.Close()
		fmt.Fprintln(body, usage)
	default:
		fmt.Fprintln(w, usage)
	}
}

// embeddings reports its usage in a header.
func embeddings(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("x-tokens", fmt.Sprint(inputTokens+outputTokens))
	fmt.Fprintln(w, "ok")
}

// grpcMethod ignores the request, and answers with an empty message and the status OK.
func grpcMethod(w http.ResponseWriter, _ *http.Request) {
	const messagePrefix = 5 // bytes: the compression flag and the length
	w.Header().Set("content-type", "application/grpc")
	w.Header().Set(http.TrailerPrefix+"grpc-status", "0")
	w.Write(make([]byte, messagePrefix))
	_ = http.NewResponseController(w).Flush() // With a content-length, curl would not wait for the trailer.
}
