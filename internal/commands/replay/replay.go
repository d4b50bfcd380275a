package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/metrics"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/commands/proxymodel"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Config says what to replay.
type Config struct {
	// Set must have the Domain. Old can be nil, for no comparison, and can lack it.
	Set, Old *policy.Set
	Domain   string
	// MaxKeys bounds the keys of all policies together. Default 1,000,000.
	MaxKeys int
	// MemoryLimit is that of the process in bytes, or 0. Run fails before it needs that much.
	MemoryLimit int64
}

func (c *Config) oldDomain() *policy.Domain {
	if c.Old == nil {
		return nil
	}
	return c.Old.Domain(c.Domain)
}

// Requests has the requests of logs, in the order in which they began, with the values of Attributes.
type Requests interface {
	// Next returns io.EOF after the last one.
	Next() (*accesslog.Request, error)
}

// replay is the state of Run.
type replay struct {
	enforced *player
	old      *player // nil without old policies
	// unlimited lets all requests run, for the demand. It is nil if the calls of enforced are the same.
	unlimited *player
	demand    demand
	tally     tally
	compares  bool
	// matched has the policies that unlimited has applied.
	matched map[*policy.Policy]bool
}

// Run decides all requests.
func Run(ctx context.Context, cfg Config, requests Requests) (*Report, error) {
	r, most := newReplay(ctx, &cfg), cmp.Or(cfg.MaxKeys, 1_000_000)
	for ctx.Err() == nil {
		logged, err := requests.Next()
		if errors.Is(err, io.EOF) {
			return r.report(), nil
		}
		if err != nil {
			return nil, err
		}
		if r.play(ctx, logged); len(r.tally.keys) > most {
			return nil, fmt.Errorf("the policies have more than %d keys by %s, and each takes about 1 kB: "+
				"replay a shorter log or fewer policies, or raise --max-keys",
				most, time.UnixMicro(logged.Start).UTC().Format(time.RFC3339))
		}
		if r.tally.totals.Requests%256 == 0 && isAlmostFull(cfg.MemoryLimit) {
			return nil, fmt.Errorf("the policies have %d keys by %s, and more do not fit into the memory limit of %d MiB: "+
				"replay a shorter log or fewer policies, or allow more memory",
				len(r.tally.keys), r.tally.totals.To.Format(time.RFC3339), cfg.MemoryLimit>>20)
		}
	}
	return nil, ctx.Err()
}

// isAlmostFull tells whether the data in use take 80 % of a memory limit. The rest is for garbage and for the
// report. It measures, because the size of a key depends on its values and its limits.
func isAlmostFull(memoryLimit int64) bool {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return memoryLimit > 0 && int64(live[0].Value.Uint64()) > memoryLimit/5*4
}

func newReplay(ctx context.Context, cfg *Config) *replay {
	r := &replay{tally: newTally(), compares: cfg.Old != nil, matched: map[*policy.Policy]bool{}}
	r.enforced = newPlayer(ctx, cfg.Set, cfg, r.tally.noteNew)
	r.demand = demand{player: r.enforced, next: r.enforced.proxy.Evaluator.Executor, buckets: map[string]*bucket{}}
	if hasLaterCalls := evaluator.ExpectsEnds(cfg.Set) || r.enforced.proxy.HasEarlyStage(); hasLaterCalls {
		r.unlimited = newPlayer(ctx, cfg.Set, cfg, func(o evaluator.Outcome) { r.matched[o.Policy] = true })
		r.demand.player, r.demand.next = r.unlimited, nil
	}
	r.demand.player.proxy.Evaluator.Executor = &r.demand
	if cfg.oldDomain() != nil {
		r.old = newPlayer(ctx, cfg.Old, cfg, r.tally.noteOld)
	}
	return r
}

func (r *replay) play(ctx context.Context, logged *accesslog.Request) {
	t := &r.tally
	t.begin(logged)
	isAllowed := r.enforced.play(ctx, logged)
	wasAllowed := isAllowed
	if r.compares {
		wasAllowed = r.old == nil || r.old.play(ctx, logged)
	}
	t.finish(isAllowed, wasAllowed)
	if r.unlimited != nil {
		r.unlimited.play(ctx, logged)
	}
}

func (r *replay) report() *Report {
	report := r.tally.report(r.enforced.domain)
	limits, missing := r.demand.limits(), r.enforced.missing
	for i := range report.Policies {
		p := &report.Policies[i]
		p.Limits, p.Missing = limits[p.EndpointID], append([]string{}, missing[p.EndpointID]...)
		p.MayCoverUnjudged = r.enforced.mayCover[p.EndpointID]
		written := r.enforced.domain.Policy(p.EndpointID)
		p.IsUnreached = p.Requests == 0 && written != nil && r.matched[written]
		if written != nil && written.Spec == nil && p.Requests == 0 {
			p.Missing = append(p.Missing, Descriptor)
		}
	}
	if r.old != nil {
		report.OldMissing = r.old.missing
	}
	return report
}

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
	return logged.Result == accesslog.Unrouted || p.proxy.Send(ctx, time.UnixMicro(logged.Start), p)
}

func (p *player) Describe(r *match.Request) (skipped map[string]bool) {
	p.describeStart(r, p.logged)
	return p.skipped(r, p.logged.Format)
}

func (p *player) IsRejected() bool                { return p.logged.Result == accesslog.Rejected }
func (p *player) NoteOutcome(o evaluator.Outcome) { p.note(o) }
func (p *player) NoteVerdict(*evaluator.Verdict)  {}

func (p *player) Response() proxymodel.Response {
	logged := p.logged
	if logged.Result == accesslog.Limited {
		// The log has the denial of other policies in place of a response. With these values, no status and no usage count.
		return proxymodel.Response{Status: http.StatusOK, Details: proxymodel.ByLimit}
	}
	r := proxymodel.Response{
		Status: logged.Status, Details: logged.Details, Duration: logged.Duration, Entries: p.responseEntries(logged),
	}
	if logged.Result == accesslog.Served {
		r.IsReached, r.Details = true, cmp.Or(r.Details, proxymodel.ByBackend)
	}
	return r
}
