package server

import (
	"bytes"
	"cmp"
	"crypto/rand"
	_ "embed"
	"fmt"
	"html/template"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/chart"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/telemetry"
	"github.com/honestlimit/ratelimit/internal/top"
)

//go:embed status.gohtml
var statusSource string

var statusTemplate = sync.OnceValues(func() (*template.Template, error) { return chart.Parse(statusSource, nil) })

// maxRows is how many endpoints of a domain the status page shows. /policies has all.
const maxRows = 100

// The page shows topRows buckets of the topLists largest lists of each kind. /top has all.
const topLists, topRows = 6, 5

// statusPage is what the page at / of the admin port shows.
type statusPage struct {
	Nonce     string // allows the page's own style and script, and nothing else
	Now       time.Time
	Host      string
	Version   string
	State     statePage
	Decisions chart.Decisions
	Faults    []string // of the newest policy files, without those of teams
	Domains   []domainRows
	Question  question
	Top       *top.Report // nil without Config.Top
	MoreTop   int         // lists that are left out
}

// Ago is how long ago t was.
func (p statusPage) Ago(t time.Time) time.Duration { return p.Now.Sub(t).Round(time.Second) }

// Clock is the time of day of t, with the date unless that is today.
func (p statusPage) Clock(t time.Time) string {
	return strings.TrimPrefix(t.UTC().Format(time.DateTime), p.Now.Format(time.DateOnly)+" ") + " UTC"
}

// Int converts a count for the template function grouped.
func (statusPage) Int(n int64) int { return int(n) }

// Share is n as a percentage of total. It never rounds to none or to all.
func (statusPage) Share(n, total int64) string {
	switch percent := 100 * float64(n) / float64(max(total, n, 1)); {
	case percent > 0 && percent < 1:
		return "<1%"
	case percent > 99 && percent < 100:
		return ">99%"
	default:
		return fmt.Sprintf("%.0f%%", percent)
	}
}

// Unmatched tells whether descriptors have matched no policy within the last minute.
func (p statusPage) Unmatched() bool {
	last := p.State.Requests.LastUnmatched
	return len(last) > 0 && p.Ago(last[0].Last) < time.Minute
}

// Docs is the address of the documentation.
func (statusPage) Docs() string { return telemetry.Docs }

// InvalidTeams returns the teams whose newest files were rejected.
func (p statusPage) InvalidTeams() []telemetry.Team {
	return slices.DeleteFunc(slices.Clone(p.State.Teams), telemetry.Team.IsValid)
}

type domainRows struct {
	domainPage
	Rows []endpointRow
	More int // endpoints that are left out
}

type endpointRow struct {
	describe.PolicyText
	LastMinute telemetry.Counts
}

// showTop answers with the top lists of this replica.
func (s *Server) showTop(w http.ResponseWriter, _ *http.Request) {
	if s.top == nil {
		answer(w, http.StatusNotFound, "Top consumers are not tracked. Start the service with --top.")
		return
	}
	answerJSON(w, s.top.Report(time.Now(), top.MaxBuckets))
}

// showStatus answers with the status page.
func (s *Server) showStatus(w http.ResponseWriter, r *http.Request) {
	t, err := statusTemplate()
	var out bytes.Buffer
	data := s.status(newQuestion(r.URL.Query()))
	if err == nil {
		err = t.Execute(&out, data)
	}
	if err != nil {
		s.log.Error().Err(err).Msg("the status page cannot be shown")
		answer(w, http.StatusInternalServerError, "The page cannot be shown. /state and /policies have the same facts.")
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", fmt.Sprintf("default-src 'none'; style-src 'nonce-%s'; script-src 'nonce-%[1]s'; "+
		"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'", data.Nonce))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer") // the address may have a request or a descriptor in it
	h.Set("Cache-Control", "no-store")
	_, _ = out.WriteTo(w) // a client that hung up needs no answer
}

func (s *Server) status(q question) statusPage {
	recent, policies := s.history.Recent(), s.policiesPage()
	host, _ := os.Hostname() // without it the page says less
	p := statusPage{
		Nonce: rand.Text(), Now: time.Now().UTC(), Host: host, Version: s.cfg.Build.Version, State: s.statePage(recent),
		Decisions: timeline(recent), Faults: telemetry.PlatformFaults(policies.Status), Question: q,
	}
	if s.top != nil {
		p.Top = new(s.top.Report(p.Now, topRows))
		shown := largestLists(p.Top.Lists)
		p.Top.Lists, p.MoreTop = shown, len(p.Top.Lists)-len(shown)
	}
	if q.Descriptor+q.Request != "" {
		p.Question.Answer = s.explain(q)
	}
	for _, d := range policies.Domains {
		rows := domainRows{domainPage: d}
		for _, text := range d.Policies {
			rows.Rows = append(rows.Rows, endpointRow{text, recent.LastMinute(d.Name, text.EndpointID)})
		}
		if rows.More = max(0, len(rows.Rows)-maxRows); rows.More > 0 { // show the busiest
			slices.SortStableFunc(rows.Rows, func(a, b endpointRow) int {
				return cmp.Compare(b.LastMinute.Total, a.LastMinute.Total)
			})
			rows.Rows = rows.Rows[:maxRows]
		}
		p.Domains = append(p.Domains, rows)
	}
	return p
}

// largestLists returns the lists for the page: denials first, and the largest of each kind first.
func largestLists(lists []top.List) (shown []top.List) {
	for _, kind := range [...]top.Kind{top.Denied, top.ShadowDenied, top.Charged} {
		same := slices.DeleteFunc(slices.Clone(lists), func(l top.List) bool { return l.Kind != kind })
		slices.SortStableFunc(same, func(a, b top.List) int { return cmp.Compare(b.Total, a.Total) })
		shown = append(shown, same[:min(len(same), topLists)]...)
	}
	return shown
}

// timeline returns the decisions of the last 15 minutes, or of fewer after a start.
func timeline(recent telemetry.Recent) chart.Decisions {
	const step = telemetry.HistoryStep
	d := chart.Decisions{Step: step, Length: max(time.Duration(len(recent.Steps))*step, time.Minute)}
	d.Start = cmp.Or(recent.Ended, time.Now()).Add(-d.Length)
	for i, reasons := range recent.Steps {
		d.Bars = append(d.Bars, chart.Bar{At: d.Length - time.Duration(len(recent.Steps)-i)*step, Reasons: reasons})
	}
	return d
}
