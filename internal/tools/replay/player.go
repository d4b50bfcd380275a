package replay

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/tools/accesslog"
	"github.com/honestlimit/ratelimit/internal/tools/proxymodel"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// player sends the requests of a log through a proxy. It implements proxymodel.Request for the current one.
type player struct {
	*describer
	proxy  *proxymodel.Proxy
	note   func(evaluator.Outcome)
	logged *accesslog.Request
}

// newPlayer returns a player that passes the outcomes of the policies to note.
func newPlayer(ctx context.Context, set *policy.Set, cfg *Config, note func(evaluator.Outcome)) *player {
	domain := set.Domain(cfg.Domain)
	proxy := proxymodel.New(ctx, proxymodel.Config{
		Set: set, Domain: domain, Start: time.Unix(0, 0), RetriesTakeTime: true,
	})
	return &player{describer: newDescriber(domain, Attributes(*cfg)), proxy: proxy, note: note}
}

// play tells whether a request is allowed.
func (p *player) play(ctx context.Context, logged *accesslog.Request) bool {
	p.logged = logged
	return logged.Fate == accesslog.Unrouted || p.proxy.Send(ctx, time.UnixMicro(logged.Start), p)
}

func (p *player) Describe(r *match.Request) (skipped map[string]bool) {
	p.describeStart(r, p.logged)
	return p.skipped(r, p.logged.Format)
}

func (p *player) IsRejected() bool                { return p.logged.Fate == accesslog.Rejected }
func (p *player) NoteOutcome(o evaluator.Outcome) { p.note(o) }
func (p *player) NoteVerdict(*evaluator.Verdict)  {}

func (p *player) Response() proxymodel.Response {
	logged := p.logged
	if logged.Fate == accesslog.Limited {
		// The log has the denial of other policies in place of a response. With these values, no status and no usage count.
		return proxymodel.Response{Status: http.StatusOK, Details: proxymodel.ByLimit}
	}
	r := proxymodel.Response{
		Status: logged.Status, Details: logged.Details, Duration: logged.Duration, Entries: p.responseEntries(logged),
	}
	if logged.Fate == accesslog.Served {
		r.IsReached, r.Details = true, cmp.Or(r.Details, proxymodel.ByBackend)
	}
	return r
}
