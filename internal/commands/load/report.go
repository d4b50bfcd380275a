package load

import (
	"cmp"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Schema is the version of the JSON form of a Report. Fields are added under the same number, never renamed.
const Schema = 1

// Report is what came back. The JSON names carry the units, and are stable.
type Report struct {
	Schema int    `json:"schema"`
	Target string `json:"target"`
	Domain string `json:"domain"`
	// Loop is closed or open.
	Loop        string `json:"loop"`
	Connections int    `json:"connections"`
	Streams     int    `json:"streams_per_connection"`
	Keys        int    `json:"keys"`
	Dist        string `json:"dist"`
	Seed        uint64 `json:"seed"`

	// OfferedPerSecond is the rate of an open loop that was asked for.
	OfferedPerSecond float64 `json:"offered_requests_per_second"`
	// NotOffered is the number of requests that an open loop could not send: they were due while the backlog was full.
	NotOffered int64 `json:"not_offered_requests"`
	// SendDelayP99 and SendDelayMax are how much later than due requests of an open loop were sent. Latency includes it.
	SendDelayP99 float64 `json:"send_delay_p99_seconds"`
	SendDelayMax float64 `json:"send_delay_max_seconds"`

	// All is the whole run but the warm-up.
	All Phase `json:"all"`
	// ConnectionsOpened counts the sockets opened over the run, ConnectionsFailed the attempts that came to nothing.
	ConnectionsOpened int64 `json:"connections_opened"`
	ConnectionsFailed int64 `json:"connections_failed"`
	// CPU is about the processes of Config.PIDs. It is empty where the system has no /proc.
	CPU []CPU `json:"cpu"`
	// Generator is the process that sent the load. If it uses all the processor time that is left, the figures are
	// about it and not about the service. Nil where the system has no /proc.
	Generator *CPU `json:"generator_cpu"`
	// Fault is nil if none began.
	Fault *FaultReport `json:"fault"`
	// Overshoot is nil if Config states no limit.
	Overshoot *Overshoot `json:"overshoot"`
}

// report sums up a run that is over.
func (r *runner) report() Report {
	out := Report{
		Schema: Schema, Target: r.cfg.Target, Domain: r.cfg.Domain, Loop: "closed",
		Connections: r.cfg.Connections, Streams: r.cfg.Streams,
		Keys: r.cfg.Keys, Dist: r.cfg.Dist.String(), Seed: r.cfg.Seed,
		OfferedPerSecond: r.cfg.Rate, NotOffered: r.notOffered,
		ConnectionsOpened: r.target.opened.Load(), ConnectionsFailed: r.target.refused.Load(),
	}
	all, sum := newShard(r.cfg), newTally()
	for _, s := range r.shards {
		all.merge(s)
	}
	for p := range all.tallies {
		sum.merge(&all.tallies[p])
	}
	if r.cfg.Rate > 0 {
		out.Loop = "open"
		out.SendDelayP99 = time.Duration(all.delays.ValueAtPercentile(99)).Seconds()
		out.SendDelayMax = time.Duration(all.delays.Max()).Seconds()
	}
	// Figures by second are for the time until the run was over or was stopped. If the number of requests ended it, it
	// was over with the last answer.
	end := r.endedAt
	if r.cfg.Requests > 0 && r.left.Load() <= 0 {
		end = max(end, all.lastAnswer)
	}
	out.All = newPhase("all", &sum, max(0, end-r.cfg.Warmup))
	out.CPU = r.meter.list(out.All.Requests)
	if asked := len(r.cfg.PIDs); asked < len(out.CPU) { // the last one is this process
		out.CPU, out.Generator = out.CPU[:asked], &out.CPU[asked]
	}
	out.Fault = r.faultReport(all, end)
	out.Overshoot = r.overshoot(all.lastAdmitted.Seconds())
	return out
}

// Answer is a kind of answer and how often it came.
type Answer struct {
	// Answer is OK, OVER_LIMIT, error, or unanswered for a request that was given up at the end of the run.
	Answer string `json:"answer"`
	// Reason is the decision that the answer's dynamic metadata name; without one the overall code, or of an error
	// the gRPC code.
	Reason string `json:"reason"`
	// Requests is how many were answered so.
	Requests int64 `json:"requests"`
}

// compareAnswers puts the most frequent first.
func compareAnswers(a, b Answer) int {
	return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Answer, b.Answer), cmp.Compare(a.Reason, b.Reason))
}

// Phase is what came back in a part of the run. A request is in the fault if any moment of its life was.
type Phase struct {
	// Name is before, during or after, the fault; all for the whole run.
	Name string `json:"name"`
	// Seconds is how long the phase lasted.
	Seconds float64 `json:"seconds"`
	// Requests is the number of requests that ended, RequestsPerSecond the same for each second of the phase.
	Requests          int64   `json:"requests"`
	RequestsPerSecond float64 `json:"requests_per_second"`
	// Admitted, OverLimit, Errors and Unanswered add up to Requests.
	Admitted   int64 `json:"admitted_requests"`
	OverLimit  int64 `json:"over_limit_requests"`
	Errors     int64 `json:"error_requests"`
	Unanswered int64 `json:"unanswered_requests"`
	// Degraded is the number of those admitted and over limit that the service answered without its store.
	Degraded int64 `json:"degraded_requests"`
	// Unmatched is the number of those admitted that no policy governs, and that were not limited.
	Unmatched int64 `json:"unmatched_requests"`
	// Answers tells them apart, the most frequent first.
	Answers []Answer `json:"answers"`
	Latency Latency  `json:"latency"`
}

func newPhase(name string, t *tally, length time.Duration) Phase {
	p := Phase{
		Name:       name,
		Seconds:    length.Seconds(),
		Admitted:   t.count(admitted),
		OverLimit:  t.count(overLimit),
		Errors:     t.count(failed),
		Unanswered: t.count(unanswered),
		Degraded:   t.degraded,
		Unmatched:  t.unmatched,
		Answers:    t.list(),
		Latency:    newLatency(t.latency, t.worst),
	}
	p.Requests = p.Admitted + p.OverLimit + p.Errors + p.Unanswered
	p.RequestsPerSecond = ratio(float64(p.Requests), p.Seconds)
	return p
}

// FaultReport is what the fault did.
type FaultReport struct {
	// Began and Ended are when, counted from the end of the warm-up. A fault is ended with the run at the latest.
	Began float64 `json:"began_seconds"`
	Ended float64 `json:"ended_seconds"`
	// Phases are before, during and after the fault.
	Phases []Phase `json:"phases"`
	// Recovered tells that an ordinary answer came after the fault: neither an error nor given without the store.
	Recovered bool `json:"recovered"`
	// Recovery is the time from the end of the fault to the first ordinary answer.
	Recovery float64 `json:"recovery_seconds"`
	// Settled is the time from the end of the fault to the last answer that was not ordinary; 0 if none came.
	Settled float64 `json:"settled_seconds"`
	// Connections opened during and after the fault: reconnects.
	ReconnectsDuring int64 `json:"reconnects_during"`
	ReconnectsAfter  int64 `json:"reconnects_after"`
}

// faultReport is nil if the fault did not begin.
func (r *runner) faultReport(all *shard, end time.Duration) *FaultReport {
	began, ended := r.fault.begin.Load(), r.fault.end.Load()
	if began == never {
		return nil
	}
	warmup := r.cfg.Warmup
	from, to := time.Duration(began), time.Duration(ended)
	f := &FaultReport{
		Began:            (from - warmup).Seconds(),
		Ended:            (to - warmup).Seconds(),
		ReconnectsDuring: r.dialsDuring - r.dialsBefore,
		ReconnectsAfter:  r.target.opened.Load() - r.dialsDuring,
	}
	lengths := [phases]time.Duration{from - warmup, min(to, end) - from, max(0, end-to)}
	for p := range all.tallies {
		f.Phases = append(f.Phases, newPhase(phase(p).String(), &all.tallies[p], max(0, lengths[p])))
	}
	if first := all.firstOrdinary; first > 0 {
		f.Recovered, f.Recovery = true, (first - to).Seconds()
	}
	if last := all.lastUnordinary; last > 0 {
		f.Settled = (last - to).Seconds()
	}
	return f
}

// Latency is how long requests took, from when they were due to when they ended, whatever the answer was. It is
// exact to three digits, and to 1 us.
type Latency struct {
	Mean float64 `json:"mean_seconds"`
	P50  float64 `json:"p50_seconds"`
	P90  float64 `json:"p90_seconds"`
	P99  float64 `json:"p99_seconds"`
	P999 float64 `json:"p999_seconds"`
	// P9999 is the 99.99th percentile.
	P9999 float64 `json:"p9999_seconds"`
	Max   float64 `json:"max_seconds"`
	// Distribution counts the requests up to bounds of 1, 2 and 5 of each power of ten, from the bound below the
	// fastest to the one above the slowest request.
	Distribution []Bucket `json:"distribution"`
}

// Bucket is one step of a cumulative distribution.
type Bucket struct {
	UpTo     float64 `json:"up_to_seconds"`
	Requests int64   `json:"requests"`
}

func newLatency(h *hdrhistogram.Histogram, worst time.Duration) Latency {
	at := func(percentile float64) float64 {
		return min(time.Duration(h.ValueAtPercentile(percentile)).Seconds(), worst.Seconds())
	}
	return Latency{
		Mean: h.Mean() / float64(time.Second),
		P50:  at(50), P90: at(90), P99: at(99), P999: at(99.9), P9999: at(99.99),
		Max:          worst.Seconds(),
		Distribution: distribution(h),
	}
}

// distribution counts at bounds that a reader knows by heart. A value that the histogram cannot tell from the bound
// counts as up to it.
func distribution(h *hdrhistogram.Histogram) []Bucket {
	list := []Bucket{}
	bars := h.Distribution()
	var sum int64
	for bound := shortest; sum < h.TotalCount(); bound = nextBound(bound) {
		for len(bars) > 0 && bars[0].From <= bound {
			sum += bars[0].Count
			bars = bars[1:]
		}
		if sum == 0 {
			list = list[:0]
		}
		list = append(list, Bucket{UpTo: time.Duration(bound).Seconds(), Requests: sum})
	}
	return list
}

// nextBound goes on from 1 to 2 to 5 to 10.
func nextBound(bound int64) int64 {
	for leading := bound; ; leading /= 10 {
		switch leading {
		case 2:
			return bound / 2 * 5
		case 1, 5:
			return bound * 2
		}
	}
}

// Overshoot compares what the service admitted with what the stated limit allows, key by key, over the whole run: from
// the first request, warm-up included, to the last that was admitted. Only a load that asks for more than the limit
// says something.
type Overshoot struct {
	LimitPerSecond float64 `json:"limit_hits_per_second"`
	LimitBurst     float64 `json:"limit_burst_hits"`
	// Seconds is the time in which the limit allows Burst + PerSecond x Seconds hits for each key.
	Seconds float64 `json:"seconds"`
	// Keys is the number of keys for which something was admitted; what follows is about them.
	Keys int `json:"keys"`
	// Admitted is the number of hits that were admitted, Allowed what the limit allows.
	Admitted int64   `json:"admitted_hits"`
	Allowed  float64 `json:"allowed_hits"`
	// Excess is the sum of what was admitted above the limit of each key; keys that stay below make up for nothing.
	Excess float64 `json:"excess_hits"`
	// KeysOver is the number of keys with an excess.
	KeysOver int `json:"keys_over"`
	// WorstKey admitted the most hits: WorstAdmitted.
	WorstKey      int   `json:"worst_key"`
	WorstAdmitted int64 `json:"worst_key_admitted_hits"`
}

// overshoot sums up the keys for a run of the given length.
func (r *runner) overshoot(seconds float64) *Overshoot {
	if r.cfg.Limit == nil {
		return nil
	}
	o := &Overshoot{LimitPerSecond: r.cfg.Limit.PerSecond, LimitBurst: r.cfg.Limit.Burst, Seconds: seconds}
	allowed := r.cfg.Limit.allows(seconds)
	for key := range r.admitted {
		hits := r.admitted[key].Load()
		if hits == 0 {
			continue
		}
		o.Keys++
		o.Admitted += hits
		o.Allowed += allowed
		if hits > o.WorstAdmitted {
			o.WorstKey, o.WorstAdmitted = key, hits
		}
		if excess := float64(hits) - allowed; excess > 0 {
			o.KeysOver++
			o.Excess += excess
		}
	}
	return o
}
