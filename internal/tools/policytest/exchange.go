package policytest

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/tools/proxymodel"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// exchange is one repetition of a request, with its reply. It implements proxymodel.Request.
type exchange struct {
	*reply
	request *request
}

// sendTo returns the reply of a proxy. The clock does not move.
func (r *request) sendTo(ctx context.Context, p *proxymodel.Proxy) *reply {
	got := &reply{isRedisDown: p.IsRedisDown()}
	if p.Send(ctx, p.Now(), exchange{got, r}) {
		got.response, got.details = r.answer()
	}
	return got
}

// answer returns the response to a request that no policy denies, and its response code details.
func (r *request) answer() (response, string) {
	if r.authStatus != 0 {
		return response{status: r.authStatus}, proxymodel.ByAuthentication
	}
	return r.response, proxymodel.ByBackend
}

func (x exchange) Describe(r *match.Request) (skipped map[string]bool) {
	described := x.request.Description
	if r.Stage == match.Early {
		described.Claims, described.Metadata = nil, nil // The filters that set them have not run yet.
	}
	r.Describe(&described)
	return nil
}

func (x exchange) IsRejected() bool { return x.request.authStatus != 0 }

func (x exchange) Response() proxymodel.Response {
	answer, details := x.request.answer()
	r := proxymodel.Response{
		Status: answer.status, Details: details, IsReached: !x.IsRejected(), Duration: x.request.duration,
	}
	add := func(source match.Source, field, value string) {
		r.Entries = append(r.Entries, policy.Entry{Key: match.Attribute{Source: source, Field: field}.Key(), Value: value})
	}
	for name := range answer.header {
		add(match.ResponseHeader, strings.ToLower(name), joined(answer.header, name))
	}
	for field, value := range answer.metadata {
		add(match.ResponseMetadata, field, fmt.Sprint(value))
	}
	return r
}

// joined returns the values of a header as Envoy reads them.
func joined(h http.Header, name string) string { return strings.Join(h.Values(name), ",") }
