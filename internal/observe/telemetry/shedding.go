package telemetry

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// overloadRunbook says what to do when the service is overloaded.
const overloadRunbook = summary.Docs + "operate/overload.md"

// overloaded begins the status of a service that gets more than it can decide.
const overloaded = "the service is overloaded"

// Shedding counts and logs the calls that an overloaded service ends without matching them to their policies.
type Shedding struct {
	log         zerolog.Logger
	cpu, memory shortage
}

// shortage is the lack of one resource.
type shortage struct {
	calls   prometheus.Counter
	why     string
	trouble Trouble
	logged  atomic.Pointer[time.Time] // when a call was last shed, to a second
}

// NewShedding returns a Shedding that counts in reg and writes to log.
func NewShedding(reg prometheus.Registerer, log zerolog.Logger) *Shedding {
	calls := shedCallsTotal.counterVec(reg)
	return &Shedding{
		log: log,
		cpu: shortage{
			calls: calls.WithLabelValues(string(intake.CPU)), trouble: Overloaded,
			why: "It lacks the CPU to answer all calls, and leaves some to Envoy's fail mode. Add replicas or CPU.",
		},
		memory: shortage{
			calls: calls.WithLabelValues(string(intake.Memory)), trouble: LargeCallsDenied,
			why: "It lacks the memory to read all calls, and denies some large ones. Add replicas, or raise its memory limit.",
		},
	}
}

// Count counts one call (intake.Config.OnShed).
func (s *Shedding) Count(lacking intake.Resource) {
	short := &s.cpu
	if lacking == intake.Memory {
		short = &s.memory
	}
	short.calls.Inc()
	last := short.logged.Load()
	isDue := last == nil || time.Since(*last) > time.Second
	if isDue && short.logged.CompareAndSwap(last, new(time.Now())) {
		s.log.Warn().Str("why", short.why).Msg(overloaded)
	}
}

// Judge returns the status if calls were shed in the last seconds, and otherwise e. What is wrong with Redis comes
// first.
func (s *Shedding) Judge(e Enforcement) Enforcement {
	if e.Trouble == RedisFails && e.Cause != failure.CauseNone || e.Trouble == RedisSaturated {
		return e
	}
	for _, short := range [...]*shortage{&s.cpu, &s.memory} {
		if short == &s.memory && e.IsOverload() { // Ordinary calls suffer too, which is worse.
			break
		}
		if last := short.logged.Load(); last != nil && time.Since(*last) < summary.Step {
			return Enforcement{
				Enforced: Partly, Text: overloaded + ": it sheds calls", Cause: failure.CauseOverload, Why: short.why,
				Runbook: overloadRunbook, Trouble: short.trouble,
			}
		}
	}
	return e
}

// IsOverload tells whether the status is that of an overloaded service or Redis.
func (e Enforcement) IsOverload() bool {
	return e.Trouble == Overloaded || e.Trouble == RedisSaturated || e.Trouble == LargeCallsDenied
}
