package telemetry

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

// WatchProblems exports the problems as the pages show them. Series has the kind and the severity of each that is
// exported, from the start.
func WatchProblems(reg prometheus.Registerer, series []summary.Problem, find func() []summary.Problem) {
	reg.MustRegister(collector(func(emit emit) {
		found := find()
		for _, s := range series {
			emit(problems, oneIf(has(found, s.Kind, s.Severity)), s.Kind, string(s.Severity))
		}
	}))
}

// ConsoleMetrics returns /metrics of `ratelimit console`. The replicas export their own problems.
func ConsoleMetrics(series []summary.Problem, find func() []summary.Problem) http.Handler {
	reg := prometheus.NewRegistry()
	WatchProblems(reg, series, find)
	return promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
}

func has(all []summary.Problem, kind string, severity summary.Severity) bool {
	return slices.ContainsFunc(all, func(p summary.Problem) bool { return p.Kind == kind && p.Severity == severity })
}

// LogProblems logs when a problem begins, changes its severity, and ends. It returns when ctx ends.
func LogProblems(ctx context.Context, log zerolog.Logger, find func() []summary.Problem) {
	var before []summary.Problem
	for {
		select {
		case <-time.After(summary.Step):
		case <-ctx.Done():
			return
		}
		now := find()
		for _, p := range now {
			if !has(before, p.Kind, p.Severity) {
				logProblem(log, p)
			}
		}
		for _, p := range before {
			if !has(now, p.Kind, summary.Failure) && !has(now, p.Kind, summary.Warning) {
				log.Info().Str("kind", p.Kind).Msg("a problem has ended")
			}
		}
		before = now
	}
}

func logProblem(log zerolog.Logger, p summary.Problem) {
	level := zerolog.ErrorLevel
	if p.Severity == summary.Warning {
		level = zerolog.WarnLevel
	}
	log.WithLevel(level).Str("kind", p.Kind).Str("problem", p.Title).Str("why", p.Why).Strs("details", p.Details).
		Str("remedy", p.Remedy).Msg("a problem has begun")
}
