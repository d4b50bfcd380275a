// Package httpapi lets applications check requests and read usage with JSON over HTTP.
//
//	httpapi.go     routing and encoding
//	tokens.go      authentication
//	rejections.go  why calls are rejected, and how many
//	request.go     decodes bodies, and looks descriptors up
//	check.go       check, of descriptors or of a described request
//	finish.go      the end of a described request, by its receipt
//	operations.go  report, refund and release, which take descriptors
//	usage.go       usage, of descriptors or of a described request
//	openapi.yaml   the contract, against which the tests validate every request and response
//
// The values of a request are identities, so they travel only in its body, and no error quotes them.
package httpapi

import (
	"context"
	_ "embed" // for openapi.yaml
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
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

	// Invalid is told of each request that gets a 400, or is denied because it cannot be counted.
	Invalid func(error)
	// TokenFileFailed is told when TokenFile becomes unusable.
	TokenFileFailed func(error)
	// TokenIgnored is told when TokenFile gets a line that may be meant as a read-only token, but is none.
	TokenIgnored func(error)
	// Panicked is told of a panic, which the client sees as a 500.
	Panicked func(value any, stack []byte)
}

// Handler serves the API. It is safe for concurrent use.
type Handler struct {
	cfg             Config
	tokenFileBroken atomic.Bool
	ignoredLine     atomic.Int64 // that TokenIgnored was last told of
	rejections      map[rejection]*atomic.Uint64
	// unhandled has each net.Conn on which a request has begun that has not reached ServeHTTP.
	unhandled sync.Map
}

// New returns a Handler, or an error if the token file is unusable.
func New(cfg Config) (*Handler, error) {
	h := &Handler{cfg: cfg, rejections: map[rejection]*atomic.Uint64{}}
	if cfg.TokenFile != "" {
		if _, err := h.tokens(); err != nil {
			return nil, err
		}
	}
	for why := range rejectionCodes {
		h.rejections[why] = new(atomic.Uint64)
	}
	return h, nil
}

// operations has the operations by path. Each returns an error for an invalid request, and has charged nothing then.
var operations = map[string]func(*Handler, context.Context, *policy.Set, []byte) (response, error){
	"/v1/check":   (*Handler).check,
	"/v1/finish":  (*Handler).finish,
	"/v1/report":  (*Handler).report,
	"/v1/refund":  (*Handler).refund,
	"/v1/release": (*Handler).release,
	"/v1/usage":   (*Handler).usage,
}

type response struct {
	code       int
	retryAfter int64 // in seconds, 0 for none
	skipped    []int // the indexes of the descriptors that the call did not apply to
	rejection  rejection
	body       any // nil for none
}

// warn returns the response to a valid call that did not do all that it asked for. The client must not repeat it.
func warn(text string) response {
	return response{code: http.StatusOK, body: map[string]string{"warning": text}}
}

func (h *Handler) write(w http.ResponseWriter, r response) {
	if r.rejection != "" {
		h.rejections[r.rejection].Add(1)
	}
	if r.code == http.StatusServiceUnavailable {
		r.retryAfter = 1
	}
	if r.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.FormatInt(r.retryAfter, 10))
	}
	var skipped []string
	for _, i := range r.skipped {
		skipped = append(skipped, strconv.Itoa(i))
	}
	if skipped != nil {
		w.Header().Set("Skipped-Descriptors", strings.Join(skipped, ","))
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
			h.write(w, reject(panicked, "a bug in the rate limit service; see its log"))
		}
	}()
	h.unhandled.Delete(r.Context().Value(connKey{}))
	if r.Method == http.MethodGet && r.URL.Path == "/openapi.yaml" {
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(openAPI) // A client that hung up needs no answer.
		return
	}
	h.write(w, h.answer(w, r))
}

func (h *Handler) answer(w http.ResponseWriter, r *http.Request) response {
	operation, set := operations[r.URL.Path], h.cfg.Policies()
	switch granted, err := h.authorize(r); {
	case err != nil:
		return reject(unusableTokenFile, "the service cannot use its token file")
	case granted == noAccess:
		w.Header().Set("WWW-Authenticate", "Bearer")
		return reject(unauthorized, "send a valid token in the header Authorization: Bearer")
	case operation == nil:
		return reject(unknownPath, "unknown path: see /openapi.yaml")
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		return reject(wrongMethod, "the method must be POST")
	case granted == readAccess && r.URL.Path != "/v1/usage":
		return reject(readOnlyToken, "this token is read-only: call /v1/usage, or use a token without "+readOnlyMark)
	case r.Header.Get("Origin") != "":
		// Browsers send Origin with every POST. This stops both cross-site requests and DNS rebinding.
		return reject(fromBrowser, "requests with an Origin header are rejected: call from a backend")
	case set == nil:
		return reject(noPolicies, "no policies are loaded yet")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if errors.As(err, new(*http.MaxBytesError)) {
		return reject(tooLarge, fmt.Sprintf("the body is larger than %d bytes", maxBody))
	}
	if err != nil { // It can have the client's address.
		return h.rejectInvalid(r, errors.New("the body is incomplete"))
	}
	out, err := operation(h, r.Context(), set, body)
	if err != nil {
		return h.rejectInvalid(r, err)
	}
	return out
}

func (h *Handler) rejectInvalid(r *http.Request, err error) response {
	h.cfg.Invalid(fmt.Errorf("%s: %w", r.URL.Path, err))
	return reject(invalid, err.Error())
}
