package problems

import (
	"fmt"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

const (
	// graceAtStart leaves callers time to find a new replica.
	graceAtStart = 30 * time.Second
	// checksMissedAfter is how long after a proxy's last health check it counts as gone.
	checksMissedAfter = 10 * time.Second
)

const (
	someHandshakesFail = "some TLS handshakes fail"
	handshakesMayHarm  = "If those callers are proxies, their requests follow the fail mode. They can also be probes."
)

// Callers is what a replica knows of its callers, apart from their requests.
type Callers struct {
	// LastCheck is the time of Envoy's last health check, and LastSlowCheck of the last that found this replica slow.
	LastCheck     time.Time                   `json:"last_health_check,omitzero"`
	LastSlowCheck time.Time                   `json:"last_slow_health_check,omitzero"`
	Calls         intake.Timeouts             `json:"calls"`
	Checks        intake.Timeouts             `json:"health_checks"`
	Handshakes    *telemetry.FailedHandshakes `json:"failed_handshakes,omitempty"`
	Certificate   *Certificate                `json:"certificate,omitempty"`
	// HasRequests tells whether any has come since the start. Rejections are the reasons of the HTTP API that keep rising.
	HasRequests bool     `json:"has_requests"`
	Rejections  []string `json:"http_rejections,omitempty"`
}

// Certificate has the time in which the certificate of the service is valid.
type Certificate struct {
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	// Rejected says why newer files cannot be used.
	Rejected string `json:"rejected,omitempty"`
}

// hasNoCallers tells whether no request has come since the health checks have stopped. Callers that send no health
// checks show only by their traffic, so they get all the time that the history covers.
func hasNoCallers(s *Snapshot) bool {
	steps := int((s.since(s.Callers.LastCheck) - checksMissedAfter) / summary.Step)
	return steps > 0 && s.Quotas.Envoys == 0 && summary.Sum(s.Traffic.Total.Requests, steps) == 0
}

func (f *findings) addCallers(s *Snapshot) {
	c, isSilent := s.Callers, hasNoCallers(s)
	if h := c.Handshakes; h != nil {
		p := summary.Problem{
			Kind: "failed_handshakes", Severity: summary.Warning, Title: someHandshakesFail, Since: h.Since,
			Why: handshakesMayHarm, Details: []string{h.Error},
			Remedy: "Check the certificates and the CAs of both sides, and that both use TLS.", Page: problemsPage,
		}
		// After a quiet night, silence proves nothing about callers that send no health checks.
		if isSilent && (!c.LastCheck.IsZero() || s.Traffic.Steps < summary.TrendSteps) {
			p.Severity, p.Title = summary.Failure, "TLS handshakes fail, and no caller gets through"
			p.Why = "Envoy applies the fail modes, and no denylist."
		}
		f.add(p)
	}
	if isUnproven := !c.HasRequests && s.Quotas.Envoys == 0; isSilent || isUnproven {
		f.addNoCallers(s, isSilent)
	}
	f.addListed(summary.Problem{
		Kind: "rejected_calls", Severity: summary.Warning, Title: "the HTTP API keeps rejecting calls", Details: c.Rejections,
		Why:    "If an application sends them, it gets no decision: its requests fail, or it lets them pass.",
		Remedy: "Check its token, its TLS and its calls. Each answer says what is wrong.", Page: problemsPage,
	})
	if c.Calls.Exceeds(1) {
		p := summary.Problem{
			Kind: "late_answers", Severity: summary.Warning, Title: "answers reach the proxies after their timeout",
			Why: fmt.Sprintf("That was so for %d of %d sampled calls. Envoy applies the fail modes to them, and no denylist.",
				c.Calls.TimedOut, max(c.Calls.TimedOut, c.Calls.Watched)),
			Remedy: "Check the network and the CPU of both sides, or raise Envoy's timeout.", Page: problemsPage,
		}
		if c.Calls.Exceeds(10) {
			p.Severity = summary.Failure
		}
		f.add(p)
	}
	if c.Checks.Exceeds(1) || s.since(c.LastSlowCheck) < checksMissedAfter {
		f.add(summary.Problem{
			Kind: "avoided", Severity: summary.Warning, Title: "health checks are answered too late",
			Why:    "Those proxies prefer other replicas. If all are so slow, requests follow their fail mode.",
			Remedy: "Check the network and the CPU of both sides.", Page: "reference/outages.md#when-one-replica-fails",
		})
	}
	if c.Certificate != nil {
		f.addCertificate(*c.Certificate, s.Now)
	}
}

func (f *findings) addNoCallers(s *Snapshot, isSilent bool) {
	p := summary.Problem{
		Kind: "no_callers", Severity: summary.Warning, Title: "no proxy or application calls the service",
		Why:    "Either there is no traffic, or the callers cannot reach it.",
		Remedy: "Check that Envoy runs, has the filters, and can connect to the gRPC port.", Page: problemsPage,
	}
	if !isSilent {
		p.Title = "proxies are connected, but no request has come yet"
		p.Why = "Either there is no traffic, or they have only the cluster of the service, and not its filters."
	}
	if s.since(s.Started) > graceAtStart {
		f.add(p)
	}
}

func (f *findings) addCertificate(c Certificate, now time.Time) {
	const longestNotice = 30 * 24 * time.Hour
	p := summary.Problem{
		Kind: "certificate", Severity: summary.Warning, Page: "install/mtls.md",
		Why:    fmt.Sprintf("The certificate in use is valid until %s UTC.", c.NotAfter.Format(time.DateTime)),
		Remedy: "Renew --grpc-cert and --grpc-key. The service loads them again on its own.",
	}
	if c.Rejected != "" {
		p.Details = []string{c.Rejected}
	}
	switch left := c.NotAfter.Sub(now); {
	case left <= 0:
		p.Severity, p.Title, p.Since = summary.Failure, "the certificate of the service has expired", c.NotAfter
	case c.Rejected != "":
		p.Title = "new certificates cannot be used"
	case left < min(c.NotAfter.Sub(c.NotBefore)/10, longestNotice):
		p.Title = "the certificate of the service expires soon"
	default:
		return
	}
	f.add(p)
}
