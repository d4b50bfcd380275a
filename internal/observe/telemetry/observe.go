package telemetry

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// This file counts what happens. Every series exists from the start, so that the first event is visible.

// StoreHooks returns the hooks that count, time and log what a Redis store does.
func (e *Events) StoreHooks() redisstore.Hooks {
	var (
		roundTrip     = storeRoundTripSeconds.histogramVec(e.reg).WithLabelValues()
		batch         = storeBatchCalls.histogramVec(e.reg).WithLabelValues()
		dialing       = storeDialSeconds.histogramVec(e.reg).WithLabelValues()
		masterChanges = storeMasterChangesTotal.counterVec(e.reg).WithLabelValues()
		errors        = storeErrorsTotal.counterVec(e.reg)
		dropped       = storeDroppedTotal.counterVec(e.reg)
		dials         = storeDialsTotal.counterVec(e.reg)
		scriptReloads = storeScriptReloadsTotal.counterVec(e.reg)
	)
	for _, c := range failure.Causes() {
		switch {
		case c == failure.CauseDial, c == failure.CauseNotConnected: // before any round trip
		case c == failure.CauseIOTimeout, c.Outcome() == failure.ConnectionError, c.Outcome() == failure.NoScript:
			errors.WithLabelValues(c.String())
		}
	}
	dropped.WithLabelValues(failure.CauseQueueFull.String())
	dropped.WithLabelValues(failure.CauseDropped.String())
	dials.WithLabelValues(failure.CauseNone.String())
	scriptReloads.WithLabelValues(failure.CauseNone.String())
	return redisstore.Hooks{
		RoundTrip: func(took time.Duration, calls int, c failure.Cause) {
			roundTrip.Observe(took.Seconds())
			batch.Observe(float64(calls))
			if c != failure.CauseNone {
				errors.WithLabelValues(c.String()).Inc()
			}
		},
		Dropped: func(c failure.Cause, calls int) { dropped.WithLabelValues(c.String()).Add(float64(calls)) },
		Dialed: func(took time.Duration, c failure.Cause) {
			dials.WithLabelValues(c.String()).Inc()
			if c == failure.CauseNone {
				dialing.Observe(took.Seconds())
			}
		},
		MasterChanged: func(from, to string) {
			masterChanges.Inc()
			e.log.Warn().Str("from", from).Str("to", to).Msg("another master decides")
		},
		ScriptLoaded: func(c failure.Cause) { scriptReloads.WithLabelValues(c.String()).Inc() },
		Panicked:     e.Panicked,
	}
}

// Transitions returns a function that counts and logs the transitions of circuit breakers
// (failure.BreakerConfig.OnTransition).
func (e *Events) Transitions() func(failure.Transition) {
	total := breakerTransitionsTotal.counterVec(e.reg)
	for _, states := range [...][2]failure.State{
		{failure.Closed, failure.Open},
		{failure.Open, failure.Closed},
		{failure.Open, failure.HalfOpen},
		{failure.HalfOpen, failure.Open},
		{failure.HalfOpen, failure.Closed},
	} {
		total.WithLabelValues(states[0].String(), states[1].String())
	}
	return func(t failure.Transition) {
		total.WithLabelValues(t.From.String(), t.To.String()).Inc()
		e.moved(t)
	}
}

// lastCode is the highest gRPC status code.
const lastCode = codes.Unauthenticated

// RPCs counts the gRPC calls that a server answers. It must be the first interceptor, to see what the caller sees.
type RPCs struct {
	byCode [lastCode + 1]prometheus.Counter
}

// NewRPCs returns a counter of calls.
func NewRPCs(reg prometheus.Registerer) *RPCs {
	r := &RPCs{}
	total := rpcsTotal.counterVec(reg)
	for c := range r.byCode {
		r.byCode[c] = total.WithLabelValues(codes.Code(c).String())
	}
	return r
}

// Unary counts one call by the code of its answer.
func (r *RPCs) Unary(
	ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	resp, err := handler(ctx, req)
	code := status.Code(err)
	if code > lastCode {
		code = codes.Unknown
	}
	r.byCode[code].Inc()
	return resp, err
}
