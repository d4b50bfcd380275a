package server

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A replica can work perfectly, and still limit nothing. So it is without problems only if there is evidence that
// callers arrive, take its answers and send their keys, and that Redis keeps what it gets.

const (
	// graceAtStart leaves callers time to find a new replica.
	graceAtStart = 30 * time.Second
	// checksMissedAfter is how long after a proxy's last health check it counts as gone.
	checksMissedAfter = 10 * time.Second
	// recentSteps is the time in which traffic must show something, so that single requests do not.
	recentSteps = summary.MinuteSteps / 2
	// lossShownFor is long enough for an alert that Prometheus evaluates twice a minute.
	lossShownFor = 90 * time.Second
)

const problemsPage = "operate/problems.md"

// callers is what a replica knows of its callers, apart from their requests.
type callers struct {
	// LastCheck is the time of Envoy's last health check, and LastSlowCheck of the last that found this replica slow.
	LastCheck     time.Time                   `json:"last_health_check,omitzero"`
	LastSlowCheck time.Time                   `json:"last_slow_health_check,omitzero"`
	Calls         intake.Lateness             `json:"calls"`
	Checks        intake.Lateness             `json:"health_checks"`
	Handshakes    *telemetry.FailedHandshakes `json:"failed_handshakes,omitempty"`
	Certificate   *certificateState           `json:"certificate,omitempty"`
	// HasRequests tells whether any has come since the start. Rejections are the reasons of the HTTP API that keep rising.
	HasRequests bool     `json:"has_requests"`
	Rejections  []string `json:"http_rejections,omitempty"`
}

func (s *Server) callers() callers {
	c := callers{
		LastCheck:     *cmp.Or(s.checks.last.Load(), &time.Time{}),
		LastSlowCheck: *cmp.Or(s.checks.lastSlow.Load(), &time.Time{}),
		Calls:         s.calls.LateCalls(), Checks: s.calls.LateChecks(), Handshakes: s.handshakes.Failing(),
		HasRequests: s.requests.Any(),
	}
	if s.rejections != nil {
		c.Rejections = s.rejections.Lasting()
	}
	if s.certificates != nil {
		c.Certificate = new(s.certificates.state())
	}
	return c
}

// hasNoCallers tells whether no request has come since the health checks have stopped. Callers that send no health
// checks show only by their traffic, so they get all the time that the history covers.
func hasNoCallers(page *statePage, recent telemetry.Recent) bool {
	steps := int((time.Since(page.Callers.LastCheck) - checksMissedAfter) / summary.Step)
	return steps > 0 && page.Quotas.Envoys == 0 && summary.Sum(recent.Trend("", "").Requests, steps) == 0
}

func (f *findings) addCallers(page *statePage, recent telemetry.Recent) {
	c, isSilent := page.Callers, hasNoCallers(page, recent)
	if h := c.Handshakes; h != nil {
		p := summary.Problem{
			Kind: "failed_handshakes", Severity: summary.Warning, Title: "some TLS handshakes fail", Since: h.Since,
			Why: "If those callers are proxies, their requests follow the fail mode.", Details: []string{h.Error},
			Remedy: "Check the certificates and the CAs of both sides, and that both use TLS.", Page: problemsPage,
		}
		// After a quiet night, silence proves nothing about callers that send no health checks.
		if isSilent && (!c.LastCheck.IsZero() || recent.Steps < summary.TrendSteps) {
			p.Severity, p.Title = summary.Failure, "TLS handshakes fail, and no caller gets through"
			p.Why = "Envoy applies the fail modes, and no denylist."
		}
		f.add(p)
	}
	if isUnproven := !c.HasRequests && page.Quotas.Envoys == 0; isSilent || isUnproven {
		f.addNoCallers(page, isSilent)
	}
	f.addListed(summary.Problem{
		Kind: "rejected_calls", Severity: summary.Warning, Title: "the HTTP API keeps rejecting calls", Details: c.Rejections,
		Why:    "If an application sends them, its requests are not limited, or fail.",
		Remedy: "Check its token, its TLS and its calls. Each answer says what is wrong.", Page: problemsPage,
	})
	if c.Calls.Exceeds(1) {
		p := summary.Problem{
			Kind: "late_answers", Severity: summary.Warning, Title: "answers reach the proxies after their timeout",
			Why: fmt.Sprintf("That was so for %d of %d sampled calls. Envoy applies the fail modes to them, and no denylist.",
				c.Calls.Late, max(c.Calls.Late, c.Calls.Watched)),
			Remedy: "Check the network and the CPU of both sides, or raise Envoy's timeout.", Page: problemsPage,
		}
		if c.Calls.Exceeds(10) {
			p.Severity = summary.Failure
		}
		f.add(p)
	}
	if c.Checks.Exceeds(1) || time.Since(c.LastSlowCheck) < checksMissedAfter {
		f.add(summary.Problem{
			Kind: "avoided", Severity: summary.Warning, Title: "health checks are answered too late",
			Why:    "Those proxies prefer other replicas. If all are so slow, requests follow their fail mode.",
			Remedy: "Check the network and the CPU of both sides.", Page: "operate/sick-replica.md",
		})
	}
	if c.Certificate != nil {
		f.addCertificate(*c.Certificate)
	}
}

func (f *findings) addNoCallers(page *statePage, isSilent bool) {
	p := summary.Problem{
		Kind: summary.NoCallers, Severity: summary.Warning, Title: "no proxy or application calls the service",
		Why:    "Either there is no traffic, or the callers cannot reach it.",
		Remedy: "Check that Envoy runs, has the filters, and can connect to the gRPC port.", Page: problemsPage,
	}
	if !isSilent {
		p.Title = "proxies are connected, but no request has come yet"
		p.Why = "Either there is no traffic, or they have only the cluster of the service, and not its filters."
	}
	if time.Since(page.Replica.Started) > graceAtStart {
		f.add(p)
	}
}

func (f *findings) addCertificate(c certificateState) {
	const longestNotice = 30 * 24 * time.Hour
	p := summary.Problem{
		Kind: "certificate", Severity: summary.Warning, Page: "install/envoy.md#mtls",
		Why:    fmt.Sprintf("The certificate in use is valid until %s UTC.", c.NotAfter.Format(time.DateTime)),
		Remedy: "Renew --grpc-cert and --grpc-key. The service loads them again on its own.",
	}
	if c.Rejected != "" {
		p.Details = []string{c.Rejected}
	}
	switch left := time.Until(c.NotAfter); {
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

// addDomains adds the domains whose policies with match have nothing to match.
func (f *findings) addDomains(page *statePage) {
	f.addListed(summary.Problem{
		Kind: "proxies_gone", Severity: summary.Warning, Title: "all proxies of a domain have stopped calling",
		Why:     "Either they were stopped, or they are cut off, and apply the fail modes and no denylist.",
		Details: page.Proxies.Gone, Page: problemsPage,
		Remedy: "Check their network, DNS and TLS. If they are gone for good, remove the policies of the domain.",
	})
	f.addListed(summary.Problem{
		Kind: "undescribed_requests", Severity: summary.Warning, Title: "the callers of a domain describe no requests",
		Why:     "They send only descriptors, so policies with match or per limit nothing.",
		Details: page.Proxies.Undescribed, Page: problemsPage,
		Remedy: "Run ratelimit generate for the domain and apply its output, or give those policies a descriptor.",
	})
}

func (f *findings) addMissingKeys(keys []telemetry.MissingKey) {
	p := summary.Problem{
		Kind: "missing_keys", Severity: summary.Warning, Title: "requests lack a key of their policy",
		Why:    "Either only anonymous clients call, or the key does not arrive.",
		Remedy: "Check its spelling in per, and the filter that should provide it.", Page: problemsPage,
	}
	for _, k := range keys {
		result := map[match.IfMissing]string{
			match.MissingShare: "they share one bucket", match.MissingSkip: "the policy does not apply to them",
		}[k.IfMissing]
		which := "all"
		if k.HasArrived {
			which = "the last"
		}
		p.Details = append(p.Details, fmt.Sprintf("%s in %s: %s requests had no %s, so %s",
			k.EndpointID, k.Domain, which, k.Source, cmp.Or(result, "they are denied")))
	}
	f.addListed(p)
}

// addUndecided adds the requests that no policy decides. Some are normal, so it warns only if they are nearly all.
func (f *findings) addUndecided(page *statePage, recent telemetry.Recent, set *policy.Set) {
	const recently, leastRequests = time.Duration(recentSteps) * summary.Step, 5
	trend := recent.Trend("", "")
	requests, denied := summary.Sum(trend.Requests, recentSteps), summary.Sum(trend.Denied, recentSteps)
	checks, _, _ := recent.Checks(recentSteps)
	unmatched := summary.Problem{
		Kind: "unmatched", Severity: summary.Notice, Title: "some descriptors match no policy",
		Why:    "Their requests are not limited. Often a key or the domain is misspelt.",
		Remedy: "Compare them with the policies: ratelimit explain says what differs.", Page: problemsPage,
	}
	for _, u := range page.Requests.LastUnmatched {
		if time.Since(u.Last) < time.Duration(summary.TrendSteps)*summary.Step {
			unmatched.Details = append(unmatched.Details, u.Domain+": "+strings.Join(u.Keys, ", "))
		}
		isUnknownDomain := set != nil && set.Domain(u.Domain) == nil
		if time.Since(u.Last) < recently && (isUnknownDomain || checks == 0 && requests >= leastRequests) {
			unmatched.Severity = summary.Warning
		}
	}
	f.addListed(unmatched)

	i := slices.IndexFunc(page.Denials, func(d telemetry.DenialCount) bool {
		return d.For == denial.InvalidRequest && time.Since(d.Last) < recently
	})
	if i >= 0 && requests >= leastRequests && 10*denied > 9*requests {
		f.add(summary.Problem{
			Kind: "invalid_requests", Severity: summary.Warning, Title: "nearly all requests are denied, and some are invalid",
			Why: "Either a client sends them, or a proxy is misconfigured.", Details: []string{page.Denials[i].Detail},
			Remedy: "Run ratelimit lint on the configuration of the proxy.", Page: problemsPage,
		})
	}
}

// addInspections adds what Redis has lost without an error, and what cannot be checked.
func (f *findings) addInspections(page *statePage) {
	evictions := summary.Problem{
		Kind: "redis_evictions", Severity: summary.Notice, Title: "Redis has evicted keys earlier",
		Why:    "An evicted bucket starts full, so its client can exceed the limit. The keys may be of other applications.",
		Remedy: "Raise maxmemory, or give the policies fewer keys or shorter windows.", Page: "operate/sizing.md#eviction",
	}
	lost := summary.Problem{
		Kind: "redis_lost_data", Severity: summary.Notice, Title: "Redis has lost its data earlier",
		Why:    "It was flushed, replaced, or restarted without its data. Buckets start full, and blocks have ended.",
		Remedy: "If that was not intended, find the cause, and give Redis persistence or a replica.", Page: problemsPage,
	}
	unchecked := summary.Problem{
		Kind: "unchecked", Severity: summary.Notice, Title: "some things cannot be checked in Redis",
		Remedy: "If the error is about permissions, give the ACL user +info, +get and +set.", Page: problemsPage,
	}
	for _, server := range page.Servers() {
		in, name := server.Store.Inspection, server.Address+": "
		if !in.EvictedAt.IsZero() {
			evictions.Details = append(evictions.Details, fmt.Sprintf("%s%s keys, the last at %s UTC",
				name, chart.Grouped(int(in.EvictedKeys)), in.EvictedAt.Format(time.DateTime)))
		}
		if time.Since(in.EvictedAt) < lossShownFor {
			evictions.Severity, evictions.Title = summary.Warning, "Redis is full, and evicts keys"
		}
		if !in.LostAt.IsZero() {
			lost.Details = append(lost.Details, name+"noticed at "+in.LostAt.Format(time.DateTime)+" UTC")
		}
		if time.Since(in.LostAt) < lossShownFor {
			lost.Severity, lost.Title = summary.Warning, "Redis has lost its data"
		}
		if in.NoInfo != "" {
			unchecked.Details = append(unchecked.Details, name+"whether it evicts keys: "+in.NoInfo)
		}
		if in.NoID != "" && server.Store.Connected > 0 {
			unchecked.Details = append(unchecked.Details,
				name+"whether it loses data, and is the same for all replicas: "+in.NoID)
		}
	}
	f.addListed(evictions)
	f.addListed(lost)
	f.addListed(unchecked)
}
