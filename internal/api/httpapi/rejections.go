package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
)

// rejection is why a call gets an error instead of an answer. It is the label of a metric.
type rejection string

const (
	failedHandshake   rejection = "tls"
	malformedHTTP     rejection = "malformed"
	unusableTokenFile rejection = "token_file"
	unauthorized      rejection = "unauthorized"
	readOnlyToken     rejection = "read_only"
	unknownPath       rejection = "path"
	wrongMethod       rejection = "method"
	fromBrowser       rejection = "origin"
	noPolicies        rejection = "no_policies"
	tooLarge          rejection = "too_large"
	invalid           rejection = "invalid"
	tooManyReads      rejection = "too_many_reads"
	storeUnavailable  rejection = "redis"
	panicked          rejection = "panic"
)

// rejectionCodes has the status of each rejection. Package http answers the first two by itself.
var rejectionCodes = map[rejection]int{
	failedHandshake:   http.StatusBadRequest,
	malformedHTTP:     http.StatusBadRequest,
	unusableTokenFile: http.StatusServiceUnavailable,
	unauthorized:      http.StatusUnauthorized,
	readOnlyToken:     http.StatusForbidden,
	unknownPath:       http.StatusNotFound,
	wrongMethod:       http.StatusMethodNotAllowed,
	fromBrowser:       http.StatusForbidden,
	noPolicies:        http.StatusServiceUnavailable,
	tooLarge:          http.StatusRequestEntityTooLarge,
	invalid:           http.StatusBadRequest,
	tooManyReads:      http.StatusServiceUnavailable,
	storeUnavailable:  http.StatusServiceUnavailable,
	panicked:          http.StatusInternalServerError,
}

// reject returns the response to a call that is rejected. The text must not quote the request.
func reject(why rejection, text string) response {
	return response{code: rejectionCodes[why], rejection: why, body: map[string]string{"error": text}}
}

// Rejections returns how many calls were rejected, for each of a fixed set of reasons.
func (h *Handler) Rejections() map[string]uint64 {
	counts := map[string]uint64{}
	for why, count := range h.rejections {
		counts[string(why)] = count.Load()
	}
	return counts
}

// connKey is the context key of a request's net.Conn.
type connKey struct{}

// Watch also counts the calls that a server rejects before they reach h: failed TLS handshakes, malformed requests, and
// headers that are too large or too slow. It must be called before the server starts.
func (h *Handler) Watch(server *http.Server) {
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c)
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateActive {
			h.unhandled.Store(c, true)
			return
		}
		if _, isUnhandled := h.unhandled.LoadAndDelete(c); isUnhandled {
			h.rejections[malformedHTTP].Add(1)
		} else if state == http.StateClosed && hasFailedHandshake(c) {
			h.rejections[failedHandshake].Add(1)
		}
	}
}

// hasFailedHandshake is false for a client that has left without a word, like a TCP health check.
func hasFailedHandshake(closed net.Conn) bool {
	secure, ok := closed.(*tls.Conn)
	if !ok {
		return false
	}
	err := secure.Handshake() // This only repeats the result of the first call.
	return err != nil && !errors.Is(err, io.EOF)
}
