package model

import (
	"bufio"
	"context"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	reader "github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/explain/console"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Ahead of each request of a history, the console looks one like it up, and a replica then gets that very request.
func TestLookup_AgreesWithTheNextRequest(t *testing.T) {
	redis := newClockedRedis(t)
	writes := countWrites(t, redis.address)
	answers := map[bool]int{}
	search(t, *steps/2, func(h history) run {
		var pages http.Handler
		var wrong error
		r := setup{redis: redis, beforeStart: func(ctx context.Context, svc *service, k call) {
			if pages == nil {
				pages = newConsole(ctx, svc, redis)
			}
			k, form := asQuestion(k)
			if wrong != nil || form == nil {
				return
			}
			before := writes()
			verdict := lookUp(ctx, pages, form)
			synctest.Wait()
			if writes() != before {
				wrong = fmt.Errorf("the look-up of %v has written to Redis", form)
				return
			}
			got := svc.send(ctx, k, answer{})
			synctest.Wait()
			answers[got.allowed]++
			saysAllowed := verdict == "This request is within its limits" || strings.HasPrefix(verdict, "No policy applies")
			if saysDenied := strings.HasPrefix(verdict, "This request is denied"); saysAllowed != got.allowed || saysDenied == got.allowed {
				wrong = fmt.Errorf("at %v, the look-up of %v says %q, but the answer is %+v", time.Now().UTC(), form, verdict, got)
			}
		}}.play(t, h, false)
		if wrong != nil {
			r.err = wrong
		}
		return r
	})
	t.Logf("%d requests were allowed, and %d denied", answers[true], answers[false])
	if all := answers[true] + answers[false]; min(answers[true], answers[false]) <= all/10 {
		t.Error("nearly all answers are the same, so this test cannot find much")
	}
}

// newConsole returns the pages for the policies and the Redis of a service.
func newConsole(ctx context.Context, svc *service, redis *clockedRedis) http.Handler {
	const rarely = 10_000 * day
	store := redisstore.New(redis, must(failure.NewBreaker(failure.BreakerConfig{})), redisstore.Config{
		Connections: 1, DryRun: true,
		Timing: redisstore.Timing{CheckInterval: rarely, LookupInterval: rarely, ProofInterval: rarely},
	})
	go store.Run(ctx) // The bubble waits for its end.
	return console.New(console.Config{
		Policies: svc.Current, Usage: &reader.Reader{Store: oneByOne{store}, Timeout: time.Second},
		Read: func(context.Context, summary.Query) *summary.Service { return new(summary.Service) },
	})
}

// oneByOne keeps calls from sharing a round trip, which clockedConn cannot read.
type oneByOne struct{ failure.Store }

func (s oneByOne) Submit(c *failure.Call) {
	s.Store.Submit(c)
	synctest.Wait()
}

var headline = regexp.MustCompile(`<h1>(.*?)</h1>`)

func lookUp(ctx context.Context, pages http.Handler, form url.Values) (verdict string) {
	page := httptest.NewRecorder()
	pages.ServeHTTP(page, httptest.NewRequestWithContext(ctx, http.MethodGet, "/lookup?"+form.Encode(), nil))
	if found := headline.FindStringSubmatch(page.Body.String()); found != nil {
		return html.UnescapeString(found[1])
	}
	return page.Body.String()
}

// asQuestion returns a call like k that the form of the look-up can describe, and that form. The form is nil if the
// request has a value that only Envoy would reject or shorten.
func asQuestion(k call) (call, url.Values) {
	if k.http == nil {
		first := item{action: request, amount: 1, entries: k.items[0].entries}
		lines := each(first.entries, func(e entry) string { return e.key + "=" + e.value })
		return call{replica: k.replica, items: []item{first}}, url.Values{"descriptor": {strings.Join(lines, "\n")}}
	}
	r := *k.http
	r.removed, r.unsent = source{}, source{}
	fields, target := map[string][]string{}, r.path
	if r.asksForMethod {
		fields["headers"] = []string{"access-control-request-method: POST"}
	}
	// The form gives a claim with dots both at the top and nested.
	r = r.with(nestedClaim, r.values[dottedClaim]...)
	for _, s := range append([]source{pagesHeader}, sources...) {
		values := r.values[s]
		switch {
		case r.isTooLong(s):
			return k, nil
		case len(values) == 0 || s == nestedClaim:
		case s.kind == fromHeader:
			fields["headers"] = append(fields["headers"], each(values, func(v string) string { return s.name + ": " + v })...)
		case s.kind == fromQuery:
			target += "?q=" + strings.Join(values, "&%71=")
		case s.kind == fromCookie:
			fields["headers"] = append(fields["headers"], "cookie: sid="+strings.Join(values, "; sid="))
		case s.kind == fromClaim && len(values) > 1:
			fields["claims"] = []string{s.name + "=" + listOf(each(values, quoted))}
		case s.kind == fromClaim:
			fields["claims"] = []string{s.name + "=" + values[0]}
		case s.kind == fromMetadata:
			fields["metadata"] = []string{s.name + "=" + values[0]}
		default:
			fields["mtls_identity"] = values
		}
	}
	r.method = strings.ToUpper(r.method)
	form := url.Values{"request": {r.method + " http://" + r.host + target}, "client_address": {r.client}}
	for name, lines := range fields {
		form.Set(name, strings.Join(lines, "\n"))
	}
	return call{replica: k.replica, stage: late, http: &r}, form
}

// countWrites returns a function that tells how many changes Redis has made. Its connection has no deadlines, so that
// it works in a bubble.
func countWrites(t *testing.T, address string) func() string {
	network := "tcp"
	if path, isSocket := strings.CutPrefix(address, "unix:"); isSocket || strings.HasPrefix(address, "/") {
		network, address = "unix", path
	}
	conn := must(net.Dial(network, address))
	t.Cleanup(func() { conn.Close() })
	replies := bufio.NewReader(conn)
	return func() string {
		must(fmt.Fprint(conn, "INFO persistence\r\n"))
		for {
			if line := must(replies.ReadString('\n')); strings.HasPrefix(line, "rdb_changes_since_last_save:") {
				return line
			}
		}
	}
}
