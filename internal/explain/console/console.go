// Package console renders the pages that show the service: on the admin port for one replica, and in `ratelimit
// console` for all. The pages change nothing, and need neither JavaScript nor anything from outside.
//
//	console.go   the routes, and what all pages have
//	overview.go  the first page, and that of a policy
//	chart.go     their drawings
//	format.go    numbers and times as text
//	question.go  the forms of a look-up (typed.go reads their fields)
//	client.go    the descriptors that the keys of a client give
//	trial.go     has the evaluator decide them, or a request, without charging
//	lookup.go    the answer (recent.go adds earlier denials)
//	verdict.go   its headline, also during an outage
//	rows.go      each limit with its usage
//	remedies.go  the text to copy that lets a client through (policyfiles.go knows where it goes)
//	names.go     the names of clients (namesfile.go reads them, and nameslist.go holds them)
//	cache.go     spares the replicas
//	host.go      which host names the pages are served for
//
// refresh.js updates a page with Idiomorph by Big Sky Software. The folder idiomorph has two unchanged files of its npm
// package: the script and its licence.
package console

import (
	"bytes"
	"context"
	"crypto/rand"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Routes are the patterns that the handler serves.
var Routes = [...]string{"GET /{$}", "GET /policy", "GET /lookup", "POST /lookup"}

// Config says where the pages get their data.
type Config struct {
	// IsReplica is true on the admin port.
	IsReplica bool
	Read      func(context.Context, summary.Query) *summary.Service
	// Policies returns nil if there are none. Look-ups and names need them.
	Policies func() *policy.Set
	// Files are those of Policies. Without them, a look-up offers no override.
	Files PolicyFiles
	// Usage and Names can be nil. The store of Usage must be a dry run, because look-ups send it real charges.
	Usage *usage.Reader
	Names *Names
	// Keyspace is the one that Usage reads, in the words of summary.Store.
	Keyspace string
	// KeyPrefix is the key prefix of that keyspace.
	KeyPrefix string
}

//go:embed *.gohtml style.css refresh.js lookup.js
var files embed.FS

//go:embed idiomorph/idiomorph.min.js
var idiomorph template.JS

var templates = sync.OnceValues(func() (*template.Template, error) {
	return template.New("").Funcs(functions).ParseFS(files, "*")
})

// page is what every page shows around its own data.
type page struct {
	*summary.Service
	Nonce     string // allows the page's own style and script, and nothing else
	Now       time.Time
	Title     string
	IsReplica bool
	HasNames  bool
	// NamesWarning is Names.Warning. Only the pages that list clients call it.
	NamesWarning func(*top.Report) string
}

// Clock is the time of day of t, with the date unless that is today.
func (p page) Clock(t time.Time) string {
	if t = t.UTC(); t.Format(time.DateOnly) != p.Now.Format(time.DateOnly) {
		return t.Format(time.DateTime) + " UTC"
	}
	return t.Format(time.TimeOnly) + " UTC"
}

// IsSilent tells whether no replica answers.
func (p page) IsSilent() bool { return len(p.Members) > 0 && p.Counted == 0 }

// IsWithoutRedis tells whether policies follow their fail mode.
func (p page) IsWithoutRedis() bool { return p.Store.Severity == summary.Failure }

type handler struct{ Config }

// New returns the handler of Routes.
func New(cfg Config) http.Handler {
	h, mux := &handler{cfg}, http.NewServeMux()
	for i, show := range [len(Routes)]http.HandlerFunc{h.showOverview, h.showPolicy, h.showLookup, h.showLookup} {
		mux.HandleFunc(Routes[i], show)
	}
	mux.HandleFunc("GET /state", h.showProblems) // The admin port has its own, with more fields.
	return http.NewCrossOriginProtection().Handler(mux)
}

func (h *handler) newPage(r *http.Request, q summary.Query) page {
	return page{
		Service: h.Read(r.Context(), q), Nonce: rand.Text(), Now: time.Now().UTC(), IsReplica: h.IsReplica,
		HasNames: h.Names != nil, NamesWarning: h.namesWarning,
	}
}

func (h *handler) namesWarning(r *top.Report) string {
	set := h.Policies()
	if h.Files.errors() != "" && len(set.Domains()) == 0 {
		return "The console can show names as soon as the errors in the policy files are corrected."
	}
	return h.Names.Warning(set, r)
}

func render(w http.ResponseWriter, r *http.Request, code int, name, nonce string, data any) {
	var out bytes.Buffer
	t, err := templates()
	if err == nil {
		err = t.ExecuteTemplate(&out, name, data)
	}
	if err != nil {
		http.Error(w, "The page cannot be shown: "+err.Error(), http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", fmt.Sprintf("default-src 'none'; style-src 'nonce-%s'; script-src 'nonce-%[1]s'; "+
		"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'", nonce))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin") // With no-referrer, a browser hides the origin of the form.
	h.Set("Cache-Control", "no-store")
	if r.Method == http.MethodPost { // A browser goes back to the answer to a form only if it may keep that.
		h.Set("Cache-Control", "private, no-cache")
	}
	w.WriteHeader(code)
	_, _ = out.WriteTo(w) // A client that has hung up needs no answer.
}
