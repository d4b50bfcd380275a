package server

import (
	"errors"
	"net/http"
	"net/http/pprof" //nolint:gosec // Nothing serves http.DefaultServeMux.
	"sync"
	"time"
)

// startPprof serves profiles until stop is called. It does nothing without Config.Pprof.
func (s *Server) startPprof() (stop func(), err error) {
	if s.cfg.Pprof == "" {
		return func() {}, nil
	}
	l, err := s.cfg.listen("--pprof", s.cfg.Pprof)
	if err != nil {
		return nil, err
	}
	s.log.Info().Stringer("pprof", l.Addr()).Msg("profiling is enabled")
	// Package pprof extends the write timeout by the duration of a profile.
	server := &http.Server{Handler: s.pprofHandler(), ReadHeaderTimeout: 5 * time.Second, WriteTimeout: time.Minute}
	var worker sync.WaitGroup
	worker.Go(func() {
		if err := server.Serve(keepNewest(l, 16)); !errors.Is(err, http.ErrServerClosed) {
			s.log.Error().Err(err).Msg("the listener of --pprof failed")
		}
	})
	return func() { server.Close(); worker.Wait() }, nil
}

// pprofHandler serves only profiles that consist of call stacks and counts. It omits the command line, and the text
// formats, because a goroutine dump shows the values of arguments.
func (s *Server) pprofHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	for _, name := range [...]string{"heap", "allocs", "goroutine"} {
		mux.Handle("GET /debug/pprof/"+name, pprof.Handler(name))
	}
	return s.onlyOwnNames(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern == "" || r.FormValue("debug") != "" {
			answer(w, http.StatusNotFound, "Use go tool pprof with /debug/pprof/profile, heap, allocs or goroutine.")
			return
		}
		mux.ServeHTTP(w, r)
	})
}
