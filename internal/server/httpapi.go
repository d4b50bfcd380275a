package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/httpapi"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// newAPI makes the server of the HTTP API, if that is on. It decides by the same guard as RLS.
func (s *Server) newAPI() error {
	if s.cfg.HTTP == "" {
		return nil
	}
	reader, err := s.newUsageReader()
	if err != nil {
		return err
	}
	handler, err := httpapi.New(httpapi.Config{
		Policies: s.Current,
		Evaluator: evaluator.Evaluator{
			Executor: s.guard, Unmatched: s.server.CountUnmatched, Shadow: s.cfg.Shadow, ShowShadow: s.cfg.DropIn != nil,
			Observe: func(_ context.Context, d *policy.Domain, e *evaluator.Evaluation) {
				s.proxies.Decided(d, e)
				s.count(d, e)
			},
		},
		Usage:     reader,
		TokenFile: s.cfg.HTTPTokenFile, Invalid: s.server.CountInvalid, Panicked: s.events.Panicked,
		TokenFileFailed: func(err error) {
			s.log.Error().Err(err).Msg("the HTTP API answers 503 until its token file is usable")
		},
		TokenIgnored: func(err error) { s.log.Warn().Err(err).Msg("the HTTP API ignores a line of its token file") },
	})
	if err != nil {
		return fmt.Errorf("--http-token-file: %w", err)
	}
	s.api = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !s.ready.Load() { // While this replica drains, clients reconnect and so reach another.
				w.Header().Set("Connection", "close")
			}
			handler.ServeHTTP(w, r)
		}),
		ReadHeaderTimeout: handshakeTimeout,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          log.New(io.Discard, "", 0), // It would log the client's address for each failed handshake.
	}
	handler.Watch(s.api)
	telemetry.WatchHTTPAPI(s.registry, handler.Rejections)
	s.rejections = telemetry.NewRejections(handler.Rejections)
	// With HTTP/1.1 only, the bound on connections is also one on concurrent requests.
	s.api.TLSConfig, err = s.tlsConfig("http/1.1")
	return err
}

// newUsageReader gives reads of usage a connection and a circuit breaker of their own. So no decision waits behind them
// for a connection, and their timeouts do not keep decisions from Redis.
func (s *Server) newUsageReader() (usage.Reader, error) {
	store := s.store
	if cfg := s.cfg.Store; len(cfg.Redis.URL.Addresses) > 0 { // A store in memory has to be shared.
		cfg.Connections, cfg.NoCache, cfg.Inspect = 1, true, false
		own, background, err := openQuietStore(cfg)
		if err != nil {
			return usage.Reader{}, fmt.Errorf("--redis: %w", err)
		}
		store, s.background = own, append(s.background, background...)
	}
	// Waiting reads leave half of the API's connections to checks.
	throttle := usage.NewThrottle(s.cfg.apiConnections() / 2)
	return usage.Reader{Store: store.Store, Breaker: store.breaker, Timeout: s.cfg.Store.Budget, Throttle: throttle}, nil
}

// apiConnections is how many connections the HTTP API may have open.
func (c *Config) apiConnections() int {
	if c.HTTP == "" {
		return 0
	}
	return min(maxFiles()/8, 1024)
}

// startAPI serves the HTTP API, if that is on, until stop is called. An error of the listener is sent to failed.
func (s *Server) startAPI(failed chan<- error) (stop func(), err error) {
	if s.api == nil {
		return func() {}, nil
	}
	l, err := s.cfg.listen("--http", s.cfg.HTTP)
	if err != nil {
		return nil, err
	}
	l = limitHTTP(s.api, l, s.cfg.apiConnections(), apiPatience)
	if s.api.TLSConfig != nil {
		l = tls.NewListener(l, s.api.TLSConfig)
	}
	s.log.Info().Stringer("http", l.Addr()).Msg("serving the HTTP API")
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := s.api.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			failed <- fmt.Errorf("--http: %w", err)
		}
	}()
	return func() { s.api.Close(); <-done }, nil
}

// drainAPI lets the requests in flight finish, and cuts them off when ctx ends.
func (s *Server) drainAPI(ctx context.Context) {
	if s.api != nil && s.api.Shutdown(ctx) != nil {
		s.api.Close()
	}
}
