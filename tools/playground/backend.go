package playground

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/tools/standin"
)

// usedTokens is the usage that every LLM response reports.
const usedTokens = 300

// newBackend returns the server behind Envoy. It speaks HTTP/2 without TLS too, as gRPC needs.
func newBackend(issuer *standin.Issuer) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("/jwt", issueJWT(issuer))
	mux.HandleFunc("/login", login)
	mux.HandleFunc("/v1/chat", chat)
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

func login(w http.ResponseWriter, r *http.Request) {
	if r.PostFormValue("password") != "secret" {
		http.Error(w, "wrong password", http.StatusUnauthorized)
		return
	}
	fmt.Fprintln(w, "welcome")
}

// chat reports its usage in a JSON body, or with ?stream in the last event of a stream. Like real APIs, it names a
// charset and compresses JSON on request, either of which can hide the usage from Envoy.
func chat(w http.ResponseWriter, r *http.Request) {
	usage := fmt.Sprintf(`{"usage":{"total_tokens":%d}}`, usedTokens)
	w.Header().Set("content-type", "application/json; charset=utf-8")
	switch {
	case r.URL.Query().Has("stream"):
		w.Header().Set("content-type", "text/event-stream; charset=utf-8")
		for _, event := range []string{`{"text":"Hello","usage":null}`, usage, "[DONE]"} {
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
	w.Header().Set("x-tokens", fmt.Sprint(usedTokens))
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
