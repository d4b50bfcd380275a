package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The algorithms and the values of charge, as a policy file spells them.
const (
	tokenBucket   = "token_bucket"
	slidingWindow = "sliding_window"
	fixedWindow   = "fixed_window"
	running       = "running"

	ifAdmitted    = "if_admitted"
	always        = "always"
	afterResponse = "after_response"
	whereDenied   = "where_denied"
)

const (
	day      = 24 * time.Hour
	maxLimit = 1<<32 - 1
)

// file is a policy file. Here and below, a zero value is a field that the file leaves out.
type file struct {
	shardBy   string
	policies  []policy
	overrides []override
}

type policy struct {
	id         string
	descriptor []entry
	route      *route // If there is one, the descriptor is derived from it.
	limits     []limit
	list       bool // The limits are written under "limits".
	running    limit
	always     string
	failOpen   bool
	fallback   int64 // per second
	micro      bool  // The fallback rate is written in millionths.
	version    int64
	charge     string
	minCost    *int64
	maxCost    int64
	shadow     bool
	quota      bool
	quotaBy    string
	replaces   string
	metadata   bool // The policy has the metadata {first: <id>, all: {<id>: true}}.
	blockFor   time.Duration
	maxDelay   time.Duration
	body       string // of response
	headers    string // of response: "true" or "false"
	status     int64  // of response
	jitter     time.Duration
	link       string // of add_headers
}

// normalize returns a descriptor with the values that name its buckets. If it is derived and lacks a key, ifMissing is
// "deny" or "skip".
func (f file) normalize(descriptor []entry) (entries []entry, ifMissing string) {
	entries = slices.Clone(descriptor)
	for _, p := range filter(f.policies, func(p policy) bool { return p.route != nil && p.rank(descriptor) != nil }) {
		for i, k := range p.route.keys {
			if k.ignoresCase {
				entries[1+i].value = folded(entries[1+i].value)
			}
			switch e := &entries[1+i]; {
			case e.value != "" && k.kind == fromAddress:
				e.value = k.client(e.value)
			case e.value != "" && k.kind == fromHost:
				e.value = httpRequest{host: e.value}.hostname()
			case e.value != "" && k.kind == fromPath:
				e.value = leadingZeros.ReplaceAllString(strings.ToLower(e.value), "$1")
			case e.value != "":
			case k.ifMissing == "share":
				e.value = "(missing)"
			case k.ifMissing == "skip" || p.shadow || p.always == "admit":
				ifMissing = "skip"
			default:
				ifMissing = cmp.Or(ifMissing, "deny")
			}
		}
	}
	return entries, ifMissing
}

type entry struct {
	key, value string
	shared     bool
}

type limit struct {
	algorithm string
	size      int64         // limit or burst
	rate      int64         // tokens per period
	period    time.Duration // also window and for_at_most
	months    int
	starts    string
	startDay  int64
	zone      string
	name      string
	counts    string
	queue     int64 // the tokens that a token bucket regains in max_delay
	micro     bool  // The numbers are written in millionths where that is exact.
}

func (l limit) countsRequests() bool { return l.counts == "requests" || l.algorithm == running }

// active returns the limits of p with their defaults filled in.
func (p policy) active() []limit {
	if p.always == "deny" {
		return []limit{{algorithm: fixedWindow, period: time.Second, name: p.id}}
	}
	limits := slices.Clone(p.limits)
	for i := range limits {
		l := &limits[i]
		l.micro, l.counts = false, cmp.Or(l.counts, "cost")
		numbers := fmt.Sprint(l.size, "/", l.window())
		if l.algorithm == tokenBucket {
			numbers = fmt.Sprint(l.rate, "/", strings.TrimPrefix(l.window(), "1"))
			seconds := int64(l.period / time.Second)
			if l.size == 0 || l.rate == 0 {
				l.size = (l.rate + seconds - 1) / seconds
			}
		}
		if l.name = cmp.Or(l.name, numbers); !p.list {
			l.name = p.id
		}
	}
	return limits
}

// window spells the period of l.
func (l limit) window() string {
	if l.months > 0 {
		return fmt.Sprint(l.months, "mo")
	}
	for i, unit := range []time.Duration{day, time.Hour, time.Minute, time.Second} {
		if l.period%unit == 0 {
			return fmt.Sprint(int64(l.period/unit), []string{"d", "h", "min", "s"}[i])
		}
	}
	return l.period.String()
}

// around returns the fixed window that contains now.
func (l limit) around(now time.Time) (start, end time.Time) {
	if l.zone == "" {
		return l.aroundInUTC(now)
	}
	zone, _ := time.LoadLocation(l.zone)
	date := func(t time.Time) time.Time {
		y, m, d := t.In(zone).Date()
		return time.Date(y, m, d, 0, 0, 0, 0, time.UTC)
	}
	begin := func(of time.Time) time.Time {
		t := of.Add(-day)
		for date(t).Before(of) {
			t = t.Add(15 * time.Minute)
		}
		return t
	}
	start, end = l.aroundInUTC(date(now))
	return begin(start), begin(end)
}

func (l limit) aroundInUTC(now time.Time) (start, end time.Time) {
	if l.months > 0 {
		first := map[string]time.Month{"": time.January, "february": time.February}[l.starts]
		start = time.Date(now.UTC().Year()-1, first, 1, 0, 0, 0, 0, time.UTC)
		onStartDay := func(month time.Time) time.Time {
			return month.AddDate(0, 0, min(max(int(l.startDay), 1), month.AddDate(0, 1, -1).Day())-1)
		}
		for !onStartDay(start.AddDate(0, l.months, 0)).After(now) {
			start = start.AddDate(0, l.months, 0)
		}
		return onStartDay(start), onStartDay(start.AddDate(0, l.months, 0))
	}
	origin := time.Unix(0, 0) // This was a Thursday.
	if l.period == 7*day {
		origin = origin.Add(map[string]time.Duration{"": 4 * day, "sunday": 3 * day}[l.starts])
	}
	start = now.Add(-(now.Sub(origin) % l.period))
	return start, start.Add(l.period)
}

// match returns the enforced policy of a descriptor and the shadow policy that runs beside it, as far as they exist.
func (f file) match(descriptor []entry) (matched []policy) {
	var best []int
	for _, shadow := range []bool{false, true} {
		var found []policy
		for _, p := range f.policies {
			if p.route != nil && p.route.cost.isReported() {
				p.charge = afterResponse
			}
			if rank := p.rank(descriptor); p.shadow == shadow && rank != nil && slices.Compare(rank, best) >= 0 {
				best, found = rank, []policy{p}
			}
		}
		matched = append(matched, found...)
	}
	return matched
}

// rank tells how specific each entry of p is. It is nil if p does not match. Values have at most one wildcard here.
func (p policy) rank(descriptor []entry) (rank []int) {
	if len(descriptor) != len(p.descriptor) {
		return nil
	}
	for i, e := range p.descriptor {
		before, after, wildcard := strings.Cut(e.value, "*")
		rest, begins := strings.CutPrefix(descriptor[i].value, before)
		switch {
		case e.key != descriptor[i].key:
			return nil
		case e.value == "":
			rank = append(rank, 0)
		case wildcard && begins && strings.HasSuffix(rest, after):
			rank = append(rank, 1+len(before))
		case e.value == descriptor[i].value:
			rank = append(rank, 1000)
		default:
			return nil
		}
	}
	return rank
}

// bucketName is equal for the descriptors that share a bucket of p.
func (p policy) bucketName(descriptor []entry) string {
	name := fmt.Sprint(p.id, " v", max(p.version, 1))
	for i, e := range descriptor {
		if p.descriptor == nil || !p.descriptor[i].shared {
			name += " " + e.key + "=" + e.value
		}
	}
	return name
}
