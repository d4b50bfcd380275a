package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// usage reads every limit of a request or of descriptors. It takes the body of a check.
func (h *Handler) usage(ctx context.Context, set *policy.Set, body []byte) (response, error) {
	var r checkRequest
	if err := r.decode(body, "read"); err != nil {
		return response{}, err
	}
	if err := h.requireDomain(set, &r); err != nil {
		return response{}, err
	}
	if r.Request != nil {
		covered, err := cover(set, r.Domain, r.Request)
		if err != nil {
			return response{}, err
		}
		found, cause := h.cfg.Usage.ReadCovered(ctx, covered)
		return h.usageResponse([]usage.Descriptor{found}, cause), nil
	}
	if err := (&request{Domain: r.Domain, Descriptors: r.Descriptors}).lookUp(set); err != nil {
		return response{}, err
	}
	matches := make([][]evaluator.Rule, len(r.Descriptors))
	for i := range r.Descriptors {
		matches[i] = r.Descriptors[i].matches
	}
	return h.usageResponse(h.cfg.Usage.Read(ctx, matches...)), nil
}

// cover validates a request, and returns the policies that cover it.
func cover(set *policy.Set, domain string, r *httpRequest) ([]evaluator.Coverage, error) {
	if domain == "" {
		return nil, errDomain
	}
	description, err := r.describe()
	switch {
	case err != nil:
		return nil, fmt.Errorf("request.%w", err)
	case description.HasSeveralHosts():
		return nil, errors.New("the request is denied: it has several hosts")
	case set.Domain(domain) == nil:
		return nil, nil
	}
	var e evaluator.Evaluation
	e.Request.Describe(description)
	covered, err := e.Cover(set.Domain(domain))
	if err != nil {
		return nil, fmt.Errorf("the request is denied: %w", err)
	}
	return covered, nil
}

func (h *Handler) usageResponse(all []usage.Descriptor, cause failure.Cause) response {
	if cause == failure.CauseOverload {
		return reject(tooManyReads, "too many reads of usage are waiting: send fewer concurrently")
	}
	if cause != failure.CauseNone {
		return reject(storeUnavailable, "Redis is unavailable: "+cause.String())
	}
	for _, d := range all {
		for i := range d.Policies {
			d.Policies[i].Shadow = d.Policies[i].Shadow || h.cfg.Evaluator.Shadow
		}
	}
	return response{code: http.StatusOK, body: map[string]any{"descriptors": all}}
}
