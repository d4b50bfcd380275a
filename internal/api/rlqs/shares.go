package rlqs

import (
	"math"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	// Handover is the time in which every Envoy has reported, also one that had to find another replica.
	Handover = Interval + time.Second
	// Exchange is how often replicas tell each other their demand.
	Exchange = time.Second
	// slowdownTime is the least time over which shares spread what is left of a limit that is not paced.
	slowdownTime = 2 * Interval
	// reserveTime is how many seconds of unused rate are kept beside the burst. They make up for the time in which load
	// has moved and no report has told of it.
	reserveTime = 4
	// maxDebt is in seconds of the rate, so that one absurd report does not shut a client out for long.
	maxDebt = 30
	// minBurst is the smallest token bucket that reaches its rate in Envoy.
	minBurst = 2
)

// Pace is a rate in requests a second, and how many may come at once.
type Pace struct{ Rate, Burst float64 }

// IsPaced tells whether a limit is divided into shares. A lease could not hold what it admits between two reports.
func IsPaced(l limit.Limit) bool {
	longest := time.Minute // A longer window is a quota, which a client may use up at once.
	if l.Algorithm == limit.TokenBucket {
		longest = 5 * time.Minute
	}
	return l.Window() < 6*Interval || l.Window() <= longest && paceOf(l).Rate >= few
}

func paceOf(l limit.Limit) Pace {
	rate, tokens := l.PerSecond(), float64(l.Tokens())
	if l.Algorithm == limit.TokenBucket {
		return Pace{rate, tokens}
	}
	return Pace{rate, min(tokens, max(rate, few))}
}

// PaceOf returns the pace that all of the paced limits allow, and false if there are none.
func PaceOf(limits []limit.Limit) (p Pace, paced bool) {
	p = Pace{limit.MaxRate, limit.MaxTokens}
	for _, l := range limits {
		if IsPaced(l) {
			p, paced = Pace{min(p.Rate, paceOf(l).Rate), min(p.Burst, paceOf(l).Burst)}, true
		}
	}
	return p, paced
}

// Shares divides a pace among the Envoys of one replica.
//
// Their rates never add up to more than the replica's part, so the limit holds if no further assignment comes. Each
// token that an Envoy gets beside its rate is one that somebody has not used, or a debt that lowers the rates.
//
// Envoy rounds its tokens down whenever its token bucket changes. So fractions of tokens are collected in the reserve
// and handed out whole, and a small change of a rate waits for the Envoy's next report.
type Shares struct {
	pace    Pace
	part    float64 // of the pace, from 0 to 1; the rest is that of other replicas
	left    float64 // of the limits that are not paced
	reserve float64 // unused tokens that no Envoy has; negative for a debt
	held    float64 // the sum of Share.held
	rates   float64 // the sum of Share.Rate
	interim float64 // the sum of Share.interim
	at      time.Time
	divided time.Time
	emptied time.Time // when the last Envoy was forgotten
	from    time.Time // when the Envoys of another replica have all reported, and are told together
	all     []*Share
}

// Share is the token bucket of one Envoy.
type Share struct {
	// Pace is its part of the limit. A burst of 0 denies everything.
	Pace
	// Changed tells that Assignment has something new.
	Changed bool

	from    time.Time // when Rate starts to apply
	joining bool      // that time has not come
	interim float64   // the rate until then

	fill     bool // the next assignment has to fill the bucket
	full     bool // no request was reported since it was filled
	due      bool // it has reported since the rates were last divided
	last     Report
	credit   float64 // the tokens that it was given without cover, which are a debt once they are used
	held     float64 // the tokens that it was given from the reserve
	gained   float64 // by its rate, from that report until at
	at       time.Time
	reported time.Time
	asked    float64 // requests since reported
	measured float64 // requests a second, in the last reports
	expected float64 // and from now on
	gone     bool
}

// Assignment returns what Envoy has to be told, and whether it starts with a full bucket. It resets Changed.
func (e *Share) Assignment() (p Pace, fill bool) {
	p, fill = Pace{e.CurrentRate(), e.Burst}, e.fill
	e.Changed, e.fill = false, false
	return p, fill
}

// CurrentRate is the rate that Envoy is assigned. It differs from Rate for a few seconds after a reconnect.
func (e *Share) CurrentRate() float64 {
	if e.joining {
		return e.interim
	}
	return e.Rate
}

// NewShares returns the shares of a replica that has a part of the pace, given the first report as for Join. If another
// replica had them before, it may have handed out the reserve already.
func NewShares(pace Pace, part float64, r Report, elapsed time.Duration, now time.Time) *Shares {
	s := &Shares{pace: pace, part: part, left: math.Inf(1), at: now}
	if elapsed == 0 {
		s.reserve = s.most()
		return s
	}
	if s.from = now.Add(Handover); r.Denied == 0 {
		s.reserve = pace.Burst
	}
	return s
}

// rate slows down before a long limit is used up, because reports show that only after a delay.
func (s *Shares) rate() float64 { return s.part * min(s.pace.Rate, s.left/slowdownTime.Seconds()) }

// most is how many tokens the reserve and all Envoys may have together. A replica with little demand needs as many
// as any other, because load may move to it.
func (s *Shares) most() float64 { return min(s.pace.Burst+reserveTime*s.pace.Rate, s.part*s.left) }

// advance adds the rate that no Envoy had to the reserve.
func (s *Shares) advance(now time.Time) {
	s.reserve += (s.rate() - s.rates) * now.Sub(s.at).Seconds()
	s.reserve, s.at = min(s.reserve, max(0, s.most()-s.held)), now
}

// Set takes the replica's part, and what is left of the limits that are not paced.
func (s *Shares) Set(part, left float64, now time.Time) {
	s.advance(now)
	s.reserve -= max(0, part-s.part) * s.pace.Rate * Exchange.Seconds() // The other replicas notice it that much later.
	s.part, s.left = part, max(0, left)
}

// Join adds an Envoy with its first report. Elapsed is 0 for a bucket that is new to the Envoy, and otherwise the time
// that the report covers.
func (s *Shares) Join(r Report, elapsed time.Duration, now time.Time) *Share {
	s.advance(now)
	e := &Share{at: now, reported: now, from: now, Changed: true, due: true, last: r}
	if elapsed > 0 {
		e.from, e.measured = now.Add(Handover), float64(r.Asked())/max(elapsed, Interval).Seconds()
		if now.Before(s.from) {
			e.from = s.from
		}
		e.joining, e.interim = true, s.interimRate(r, elapsed)
		s.interim += e.interim
	} else {
		s.reserve -= float64(r.Allowed)
		e.measured = max(s.Demand(), s.rate()) / float64(max(1, len(s.all))) // like the others, until it is known
	}
	e.expected, s.all = e.measured, append(s.all, e)
	s.give(e)
	return e
}

// interimRate is the rate of an Envoy that has reconnected, until the other Envoys have reported and its old share is
// free. It cannot wait for that, because it may have no assignment at all. It continues at the rate that it reports,
// with headroom if it has denied nothing.
func (s *Shares) interimRate(r Report, elapsed time.Duration) float64 {
	free := max(0, min(s.pace.Rate, s.left/slowdownTime.Seconds())-s.interim)
	rate := float64(r.Allowed) / min(elapsed+time.Second, max(elapsed, Interval)).Seconds()
	if r.Denied == 0 {
		rate = 1.25*rate + free/float64(4+len(s.all)*len(s.all))
	}
	return min(rate, free)
}

// Report takes what an Envoy has done, and gives it tokens of the reserve.
func (s *Shares) Report(e *Share, r Report, now time.Time) {
	s.advance(now)
	unused := e.held + e.gain(now) - float64(r.Allowed)
	if e.reported.Before(e.from) { // The interim rate was not taken from this replica's part.
		unused = min(unused, e.held)
	}
	s.reserve = max(s.reserve+unused, -s.pace.Burst-maxDebt*s.pace.Rate-float64((1+minBurst)*len(s.all)))
	s.held -= e.held
	e.held, e.credit, e.gained, e.at = 0, 0, 0, now
	e.last, e.due, e.full = r, true, e.full && r.Asked() == 0
	s.advance(now)
	e.measure(r, few/s.pace.Rate, now)
	s.give(e)
}

// Allowance is what the Envoy has been given since its last report.
func (e *Share) Allowance(now time.Time) float64 { return e.held + e.credit + e.gain(now) }

func (e *Share) gain(now time.Time) float64 {
	return e.gained + e.CurrentRate()*now.Sub(e.at).Seconds()
}

// measure estimates the demand. A change beyond chance has happened at some time since the last report, so it is
// larger than the mean shows. One report says little about a slow rate, so the mean covers at least horizon seconds.
func (e *Share) measure(r Report, horizon float64, now time.Time) {
	const chance, larger = 2, 8 // in standard deviations, and times
	e.asked += float64(r.Asked())
	seconds := now.Sub(e.reported).Seconds()
	if seconds < 0.5 {
		return
	}
	mean := e.measured + (e.asked/seconds-e.measured)*min(1, seconds/horizon)
	e.expected = mean
	if change := mean - e.measured; seconds > 4.5 && math.Abs(change) > chance*math.Sqrt((mean+e.measured)/seconds) {
		e.expected = max(0, mean+larger*change)
	}
	e.measured, e.asked, e.reported = mean, 0, now
}

// give fills the bucket of an Envoy that has just reported, if the reserve allows it. An Envoy that has denied nothing
// gets a small bucket on credit if there is no debt or it has just reconnected. So a limit can have fewer tokens than
// Envoys.
func (s *Shares) give(e *Share) {
	least := s.leastBurst(e)
	tokens := math.Floor(min(s.reserve, s.pace.Burst, max(least, s.most()/float64(1+len(s.all)))))
	if e.full && tokens < 2*e.Burst {
		tokens = min(tokens, e.Burst) // Envoy logs every assignment, so leave an idle bucket as it is.
	}
	switch denies := e.last.Denied > 0; {
	case s.left < 1:
		e.Burst, e.full = 0, false
		return
	case !denies && tokens <= least && (s.reserve > -1 || e.joining && e.Burst == 0):
		tokens, e.credit = least, least
	case tokens >= least && (!denies || !e.joining):
		e.held, s.reserve, s.held = tokens, s.reserve-tokens, s.held+tokens
	default:
		e.Burst = min(e.Burst, least) // It keeps the same fraction of that.
		if e.interim > 0 {
			e.Burst = least
		}
		return
	}
	e.Burst, e.fill, e.full = tokens, !e.full, true
}

// Leave takes note that an Envoy no longer reports here. Its share stays taken until it can have got another.
func (e *Share) Leave() { e.gone = true }

// IsOver tells whether no Envoy has had a share for so long that the burst has come back.
func (s *Shares) IsOver(now time.Time) bool {
	return len(s.all) == 0 && now.Sub(s.emptied).Seconds() >= s.pace.Burst/s.pace.Rate
}

// Demand is how many requests a second the Envoys are likely to get.
func (s *Shares) Demand() (sum float64) {
	for _, e := range s.all {
		sum += max(e.expected, e.measured/few)
	}
	return sum
}

// Divide sets the rates by the demand, and returns false if it is too soon for that. Its work grows with the number of
// Envoys, and so does that of the reports, so with many it does not follow each report.
func (s *Shares) Divide(now time.Time) bool {
	if now.Sub(s.divided) < min(time.Duration(len(s.all)-few)*10*time.Millisecond, Exchange/2) {
		return false
	}
	s.advance(now)
	s.divided = now
	s.forget(now)
	rate := max(0, s.rate()+min(0, s.reserve)/Interval.Seconds())
	var expected, measured float64
	idle := s.pace.Rate / few / float64(len(s.all))
	for _, e := range s.all {
		expected, measured = expected+e.expected, measured+e.measured+idle
	}
	target := func(e *Share) float64 {
		if expected > rate {
			return rate * e.expected / expected
		}
		return e.expected + (rate-expected)*(e.measured+idle)/measured
	}
	isOver := s.rates > rate*1.001
	for _, e := range s.all {
		if to := target(e); to < e.Rate && s.isWorthSending(e, to, isOver) {
			s.setRate(e, to, now)
		}
	}
	for _, e := range s.all {
		if to := min(target(e), e.Rate+rate-s.rates); to > e.Rate && s.isWorthSending(e, to, false) {
			s.setRate(e, to, now)
		}
		if e.joining && !now.Before(e.from) {
			s.endInterim(e, now)
		}
		if e.due = false; s.left < 1 {
			e.Burst, e.full, e.Changed = 0, false, true
		}
	}
	return true
}

// isWorthSending tells whether an Envoy should get a new rate now. Each change costs it up to a token, a log line and a
// copy of all its buckets. IsOver tells that the rates add up to too much.
func (s *Shares) isWorthSending(e *Share, rate float64, isOver bool) bool {
	isLarge, isBusy := max(rate, e.Rate) > 1.25*min(rate, e.Rate), e.last.Asked() > 0
	switch {
	case e.gone || e.joining:
		return !e.gone
	case e.due:
		return isOver || isLarge || isBusy
	default:
		return math.Abs(rate-e.Rate)*Interval.Seconds() >= 1 && (isOver || isLarge || isBusy && len(s.all) <= few)
	}
}

func (s *Shares) endInterim(e *Share, now time.Time) {
	s.interim -= e.interim
	e.gained, e.at = e.gain(now), now
	e.joining, e.interim = false, 0
	s.setRate(e, e.Rate, now)
}

func (s *Shares) setRate(e *Share, rate float64, now time.Time) {
	s.rates += rate - e.Rate
	e.gained, e.at, e.Rate, e.Changed = e.gain(now), now, rate, true
	// A bucket that denied everything would start full, so one with a very low rate waits for tokens from the reserve.
	if e.Burst > 0 || e.CurrentRate()*Interval.Seconds() >= 1 {
		e.Burst = max(e.Burst, s.leastBurst(e)) // What Envoy gains by that becomes a debt at its next report.
	}
}

// leastBurst is the size of a token bucket that reaches its rate although requests do not come evenly.
func (s *Shares) leastBurst(e *Share) float64 {
	return math.Floor(min(s.pace.Burst, minBurst+e.CurrentRate()/4))
}

// forget removes the Envoys that have left, and expects nothing of those that have stopped reporting.
func (s *Shares) forget(now time.Time) {
	s.all = slices.DeleteFunc(s.all, func(e *Share) bool {
		silent := now.Sub(e.reported)
		if silent > 3*Interval {
			e.measured, e.expected = 0, 0
		}
		if !e.gone || silent < Handover {
			return false
		}
		s.interim -= e.interim
		s.rates, s.held, s.emptied = s.rates-e.Rate, s.held-e.held, now
		return true
	})
}
