// Package standin plays two parts of a deployment that trials and tests need but do not try: the services behind Envoy,
// and the identity provider whose tokens Envoy verifies.
package standin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// The services that a Backend can be.
const (
	PDFTalk  = "pdftalk"
	Resumint = "resumint"
)

// maxWork is the longest time that a request can take.
const maxWork = time.Minute

// maxBody is how much of a request's body is read, in bytes.
const maxBody = 10 << 20

// Calls is what a Backend has seen since it was made.
type Calls struct {
	// Requests is how many requests came.
	Requests int64
	// Tenant and PageHeader are x-tenant and x-pages of the last one.
	Tenant, PageHeader string
}

// Backend answers as the service would after its work, and counts the requests that reached it: a denied one never
// does. It is safe for concurrent use.
type Backend struct {
	name string

	mu    sync.Mutex
	calls Calls
}

// NewBackend returns the stand-in for PDFTalk or Resumint.
func NewBackend(name string) *Backend { return &Backend{name: name} }

// Calls is a copy of what b has counted.
func (b *Backend) Calls() Calls {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.calls
}

// ServeHTTP implements http.Handler. A request to /ingest?takes=3s is answered after that time.
func (b *Backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, maxBody))
	pages := r.Header.Get("x-pages")
	b.mu.Lock()
	b.calls = Calls{Requests: b.calls.Requests + 1, Tenant: r.Header.Get("x-tenant"), PageHeader: pages}
	b.mu.Unlock()
	if takes, err := time.ParseDuration(r.URL.Query().Get("takes")); err == nil {
		select {
		case <-time.After(min(takes, maxWork)):
		case <-r.Context().Done():
			return
		}
	}
	result := "tailored the résumé"
	if b.name == PDFTalk {
		number, _ := strconv.Atoi(pages)
		result = fmt.Sprintf("read %d page(s)", number)
	}
	w.Header().Set("content-type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]string{"service": b.name, "result": result}) // the caller may have gone
}
