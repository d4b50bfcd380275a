package server

import (
	"net/http"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

const (
	// startupWait is how long a new replica waits for Redis to accept or reject it, after the time that its first attempt
	// to connect may take. A failed attempt does not end the wait: a new pod's network can refuse connections at first.
	startupWait = 5 * time.Second
	// proofTimeout is how long one probe waits for Redis. Kubernetes gives a probe one second.
	proofTimeout = 500 * time.Millisecond
)

// showReadiness answers /readyz. It does not depend on Redis, because the service is made to answer without it. With
// ?startup it also fails until the startup check has passed, so that a rolling update with wrong credentials stalls.
func (s *Server) showReadiness(w http.ResponseWriter, r *http.Request) {
	problem := ""
	switch {
	case !s.ready.Load():
		problem = "draining, or without policies yet"
	case r.URL.Query().Has("startup"):
		problem = s.checkStartup()
	}
	if problem != "" {
		answer(w, http.StatusServiceUnavailable, problem)
		return
	}
	answer(w, http.StatusOK, "ready")
}

// startup is the state of the startup check.
type startup struct {
	began time.Time // when the store began to connect

	mu        sync.Mutex
	hasPassed bool          // It never fails again then.
	rejection failure.Cause // stays until Redis has made a charge, even if Redis becomes unavailable meanwhile
}

// checkStartup returns why the replica has not started yet, or nothing if it has. It has started when Redis has
// accepted it, or has been unavailable for startupWait.
func (s *Server) checkStartup() (problem string) {
	state := &s.startup
	state.mu.Lock()
	hasPassed := state.hasPassed
	state.mu.Unlock()
	if hasPassed || s.store.memory != nil {
		return ""
	}
	hasCharged := s.store.canCharge()
	rejection, isConnected := s.store.findRejection(hasCharged)

	state.mu.Lock()
	defer state.mu.Unlock()
	switch {
	case state.hasPassed: // by another probe
		return ""
	case rejection.Cause != failure.CauseNone && rejection.Cause != state.rejection:
		state.rejection = rejection.Cause
		s.log.Error().Stringer("cause", rejection.Cause).Str("error", rejection.Text).Str("why", rejection.Cause.Meaning()).
			Msg("the startup check fails until the credentials for Redis work")
	case rejection.Cause == failure.CauseNone && hasCharged:
		state.rejection = failure.CauseNone
	}
	isAccepted := hasCharged && isConnected
	switch {
	case state.rejection != failure.CauseNone:
		return "the credentials for Redis do not work: " + state.rejection.Meaning()
	case !isAccepted && time.Since(state.began) < 2*s.cfg.Store.Budget+startupWait:
		return "waiting for Redis to accept the credentials"
	default:
		state.hasPassed = true
		return ""
	}
}

// canCharge makes a charge. Opening a connection writes nothing, so it does not find every missing permission.
func (s Store) canCharge() bool {
	proof := redisstore.NewProof(time.Now().Add(proofTimeout))
	s.Submit(proof)
	select {
	case <-proof.Done():
		return proof.Cause() == failure.CauseNone
	case <-time.After(proofTimeout):
		return false
	}
}

// findRejection returns the error of a server that rejects this replica, if there is one, and whether all servers are
// connected. After a charge, the errors of connected servers are out of date.
func (s Store) findRejection(hasCharged bool) (rejection redisstore.LastError, isConnected bool) {
	var page statePage
	s.state(&page)
	isConnected = true
	for _, server := range page.Servers() {
		isConnected = isConnected && server.Store.Connected > 0
		works := hasCharged && server.Store.Connected > 0
		if cause := server.Store.LastError.Rejection(); cause != failure.CauseNone && !works {
			rejection = redisstore.LastError{Cause: cause, Text: server.Store.LastError.Text}
		}
	}
	return rejection, isConnected
}
