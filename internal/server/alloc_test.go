//go:build !race

package server

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"
	"google.golang.org/grpc/peer"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestObserve_AllocatesNothingForACurrentProxy(t *testing.T) {
	const policies = "{domain: mesh, policies: [{endpoint_id: a, match: {path: /a}, always: deny}]}"
	file := filepath.Join(t.TempDir(), "policies.yaml")
	if err := os.WriteFile(file, []byte(policies), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := New(Config{Policies: file, Log: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	domain := s.Current().Domain("mesh")
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}})
	e := &evaluator.Evaluation{Request: match.Request{Generated: manifest.Hash(domain)}}
	if n := testing.AllocsPerRun(100, func() { s.observe(ctx, domain, e) }); n > 0 {
		t.Errorf("a call allocates %v times", n)
	}
	e.Request.Generated = "older"
	if s.observe(ctx, domain, e); len(s.proxies.Status().Stale) != 1 {
		t.Error("calls are not observed at all")
	}
}
