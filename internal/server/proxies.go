package server

import (
	"context"
	"net"
	"net/netip"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// trackProxies makes the parts that tell which proxies are stale.
func (s *Server) trackProxies() {
	s.proxies = proxies.NewTracker(func() *policy.Set { return s.policies.Current() })
	s.proxyLog = telemetry.NewProxyLog(s.log, s.proxies.Status)
	telemetry.WatchProxies(s.registry, s.proxies.Status)
	s.background = append(s.background, s.proxyLog.Run)
}

// observe is told of each RLS call that was decided.
func (s *Server) observe(ctx context.Context, domain *policy.Domain, e *evaluator.Evaluation) {
	s.proxies.Called(peerAddress(ctx), domain, e)
	s.count(domain, e)
	if e.NeedsRepeat { // The generated filters repeat a call whose answer has this header. Other callers ignore it.
		_ = grpc.SetHeader(ctx, metadata.Pairs("x-envoy-ratelimited", "true")) // It fails if the caller has gone.
	}
}

// count counts a call of RLS or of the HTTP API.
func (s *Server) count(domain *policy.Domain, e *evaluator.Evaluation) {
	s.budgets.Count(e.Ends)
	s.keys.Count(e.SentKeys)
	s.keys.CountDenied(e)
	s.requests.Count(domain, e)
	s.denials.Count(domain, &e.Verdict)
}

// peerAddress returns the IP address of a gRPC client, and the zero value for a Unix socket. Envoy's health checks and
// calls use different connections, so only this is the same for both.
func peerAddress(ctx context.Context) netip.Addr {
	if p, ok := peer.FromContext(ctx); ok {
		if tcp, ok := p.Addr.(*net.TCPAddr); ok {
			return tcp.AddrPort().Addr().Unmap()
		}
	}
	return netip.Addr{}
}
