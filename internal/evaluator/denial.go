package evaluator

import (
	"math/rand/v2"
	"time"

	"github.com/honestlimit/ratelimit/internal/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Denial is what the client of a request over a limit gets.
type Denial struct {
	denial.Response
	// Wait is Decision.RetryAfter with the jitter.
	Wait time.Duration
}

// Response returns that of the policy, with what its overrides change.
func (r *Rule) Response() denial.Response {
	response := r.Policy.Denial
	response.Body, response.ContentType = r.Policy.Body, r.Policy.ContentType
	return response.With(r.response)
}

// describeDenial fills e.Denial from the policy that has denied the request, if one has.
func (e *Evaluation) describeDenial() {
	if e.Decision.Answer() != failure.OverLimit {
		return
	}
	e.Denial = Denial{Response: e.governing.Response(), Wait: e.Decision.RetryAfter}
	if e.Denial.Wait > 0 && e.Denial.Jitter > 0 {
		e.Denial.Wait += rand.N(e.Denial.Jitter)
	}
	// All keys share a fallback rate, so its denial says nothing about this client's plan or rights.
	op := e.plan.Operations[e.Decision.Governing]
	if e.Decision.Reason == failure.EmergencyLocalLimit && op.Endpoint.Fallback.Period > 0 {
		e.Denial.Status, e.Denial.Headers = 0, nil
	}
}
