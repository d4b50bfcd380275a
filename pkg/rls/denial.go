package rls

import (
	"cmp"
	"strconv"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// This file has what an answer with OVER_LIMIT tells the client.

// Headers that a denied request's response gets.
const (
	// headerDecision carries the reason.
	headerDecision = "x-ratelimit-decision"
	// headerRetryAfter says when to try again, in seconds.
	headerRetryAfter = "retry-after"
)

// appendDenial appends the headers and the body of a denied request.
func (r *request) appendDenial(b []byte, d failure.Decision, reply *evaluator.Denial) []byte {
	b = appendHeader(b, responseHeaders, headerDecision, d.Reason.String())
	if reply.Wait > 0 {
		b = appendHeader(b, responseHeaders, headerRetryAfter, strconv.FormatInt(ceilSeconds(reply.Wait), 10))
	}
	for _, h := range reply.Headers {
		b = appendHeader(b, responseHeaders, h.Name, h.Value)
	}
	described := &r.evaluation.Request
	isWeb := denial.IsGRPCWeb(described.ContentType())
	if d.Answer() != failure.OverLimit || !isWeb && !denial.IsGRPC(described.ContentType()) {
		return appendBody(b, reply)
	}
	// Only a generated filter is known to give a gRPC call RESOURCE_EXHAUSTED, and to tell it from gRPC-Web.
	isKnown, code := described.Stage.IsGenerated() && !isWeb, denial.CodeOf(reply.Status)
	if !isKnown || code != denial.ResourceExhausted {
		b = appendHeader(b, responseHeaders, "grpc-status", strconv.FormatUint(uint64(code), 10))
	}
	if isKnown {
		b = appendBody(b, reply)
	} else if reply.Body != "" { // Envoy's grpc_web filter replaces the status of a reply that has a body.
		b = appendHeader(b, responseHeaders, "grpc-message", denial.Message(reply.Body))
	}
	return appendRetryAdvice(b, d, reply)
}

func appendBody(b []byte, reply *evaluator.Denial) []byte {
	if reply.Body == "" {
		return b
	}
	return appendText(appendHeader(b, responseHeaders, "content-type", reply.ContentType), responseBody, reply.Body)
}

// appendDenialMetadata appends the cause of a denial for the access log, and its status for the reply mappers.
func appendDenialMetadata(b []byte, reply *evaluator.Denial) []byte {
	if reply.For != "" {
		b = appendTextField(b, denial.MetadataKind, string(reply.For))
	}
	if reply.HasOwnStatus() {
		b = appendTextField(b, denial.MetadataStatus, strconv.Itoa(reply.Status))
	}
	return b
}

// appendRetryAdvice appends whether and when to retry a gRPC call.
func appendRetryAdvice(b []byte, d failure.Decision, reply *evaluator.Denial) []byte {
	isFinal := d.Cause == failure.CauseBlocked || d.Cause == failure.CauseCostAboveMax || d.Cause == failure.CauseInvalid
	if isFinal || d.RetryAfter > denial.LongWait {
		return appendHeader(b, responseHeaders, denial.PushbackHeader, denial.NoRetry)
	}
	// A concurrency limit has no known wait, so without jitter there is no pushback and clients use their own backoff.
	// It still gets a RetryInfo of one second, because OpenTelemetry's exporters drop their batch without one.
	if reply.Wait > 0 {
		b = appendHeader(b, responseHeaders, denial.PushbackHeader, denial.Pushback(reply.Wait))
	}
	details := denial.Details(denial.CodeOf(reply.Status), reply.Body, cmp.Or(reply.Wait, time.Second))
	return appendHeader(b, responseHeaders, denial.DetailsHeader, details)
}
