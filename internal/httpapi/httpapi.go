// Package httpapi lets applications check requests and read usage with JSON over HTTP.
//
//	httpapi.go     routing, authentication and encoding
//	request.go     the request body, which all operations share
//	operations.go  check, report, refund, release and usage
//	openapi.yaml   the contract, against which the tests validate every response
//
// Descriptor values are identities, so they travel only in request bodies, and no error quotes a request.
package httpapi

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	_ "embed" // for openapi.yaml
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

//go:embed openapi.yaml
var openAPI []byte

// Config has what a Handler needs. Only TokenFile is optional.
type Config struct {
	// Policies returns the active policies, or nil while there are none.
	Policies  func() *policy.Set
	Evaluator evaluator.Evaluator
	Usage     usage.Reader
	// TokenFile has the accepted bearer tokens, one on each line. Default: no authentication.
	TokenFile string

	// Invalid is told of each request that gets a 400.
	Invalid func(error)
	// TokenFileFailed is told when TokenFile becomes unusable.
	TokenFileFailed func(error)
	// Panicked is told of a panic, which the client sees as a 500.
	Panicked func(value any, stack []byte)
}

// Handler serves the API. It is safe for concurrent use.
type Handler struct {
	cfg             Config
	tokenFileBroken atomic.Bool
}

// New returns a Handler, or an error if the token file is unusable.
func New(cfg Config) (*Handler, error) {
	if cfg.TokenFile != "" {
		if _, err := readTokens(cfg.TokenFile); err != nil {
			return nil, err
		}
	}
	return &Handler{cfg: cfg}, nil
}

// operations has the operations by path. Each returns an error for an invalid request, and has charged nothing then.
var operations = map[string]func(*Handler, context.Context, *request) (response, error){
	"/v1/check":   (*Handler).check,
	"/v1/report":  (*Handler).report,
	"/v1/refund":  (*Handler).refund,
	"/v1/release": (*Handler).release,
	"/v1/usage":   (*Handler).usage,
}

type response struct {
	code       int
	retryAfter int64 // in seconds, 0 for none
	body       any   // nil for none
}

func errorResponse(code int, text string) response {
	return response{code: code, body: map[string]string{"error": text}}
}

func (r response) write(w http.ResponseWriter) {
	if r.code == http.StatusServiceUnavailable {
		r.retryAfter = 1
	}
	if r.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.FormatInt(r.retryAfter, 10))
	}
	if r.body == nil {
		w.WriteHeader(r.code)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(r.code)
	_ = json.NewEncoder(w).Encode(r.body) // A client that hung up needs no answer.
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer func() {
		if value := recover(); value != nil {
			h.cfg.Panicked(value, debug.Stack())
			errorResponse(http.StatusInternalServerError, "a bug in the rate limit service; see its log").write(w)
		}
	}()
	if r.Method == http.MethodGet && r.URL.Path == "/openapi.yaml" {
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(openAPI) // A client that hung up needs no answer.
		return
	}
	h.answer(w, r).write(w)
}

func (h *Handler) answer(w http.ResponseWriter, r *http.Request) response {
	operation, set := operations[r.URL.Path], h.cfg.Policies()
	switch authorized, err := h.authorize(r); {
	case err != nil:
		return errorResponse(http.StatusServiceUnavailable, "the service cannot use its token file")
	case !authorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
		return errorResponse(http.StatusUnauthorized, "send a valid token in the header Authorization: Bearer")
	case operation == nil:
		return errorResponse(http.StatusNotFound, "unknown path: see /openapi.yaml")
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		return errorResponse(http.StatusMethodNotAllowed, "the method must be POST")
	case r.Header.Get("Origin") != "":
		// Browsers send Origin with every POST. This stops both cross-site requests and DNS rebinding.
		return errorResponse(http.StatusForbidden, "requests with an Origin header are rejected: call from a backend")
	case set == nil:
		return errorResponse(http.StatusServiceUnavailable, "no policies are loaded yet")
	}
	var out response
	in, err := readRequest(http.MaxBytesReader(w, r.Body, maxBody), set)
	if err == nil {
		out, err = operation(h, r.Context(), in)
	}
	switch {
	case errors.Is(err, errTooLarge):
		return errorResponse(http.StatusRequestEntityTooLarge, err.Error())
	case err != nil:
		h.cfg.Invalid(fmt.Errorf("%s: %w", r.URL.Path, err))
		return errorResponse(http.StatusBadRequest, err.Error())
	}
	return out
}

// authorize checks the bearer token. It reads the file each time, so a removed token stops working immediately.
func (h *Handler) authorize(r *http.Request) (bool, error) {
	if h.cfg.TokenFile == "" {
		return true, nil
	}
	tokens, err := readTokens(h.cfg.TokenFile)
	if wasBroken := h.tokenFileBroken.Swap(err != nil); err != nil {
		if !wasBroken {
			h.cfg.TokenFileFailed(err)
		}
		return false, err
	}
	scheme, sent, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	// Hashes have equal lengths, so the comparison does not reveal the length of a token either.
	got, equal := sha256.Sum256([]byte(strings.TrimSpace(sent))), 0
	for _, token := range tokens {
		want := sha256.Sum256([]byte(token))
		equal |= subtle.ConstantTimeCompare(got[:], want[:])
	}
	return equal == 1 && strings.EqualFold(scheme, "Bearer"), nil
}

func readTokens(path string) (tokens []string, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		if token := strings.TrimSpace(line); token != "" && token[0] != '#' {
			tokens = append(tokens, token)
		}
	}
	if tokens == nil {
		return nil, fmt.Errorf("%s holds no token", path)
	}
	return tokens, nil
}
