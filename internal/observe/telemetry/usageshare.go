package telemetry

import (
	"hash/fnv"
	"time"
)

// sharePeriod is the length of the two periods that a usageShare covers: the current one and the one before it.
const sharePeriod = 5 * time.Minute

// clientGroups bounds the memory of a usageShare. A client is counted in the group that the hash of its bucket selects.
const clientGroups = 64

// shareBound says when the share of responses without usage is large.
type shareBound struct {
	missing, percent int
	// From manyClients on, the client that misses the most is left out.
	manyClients int
}

// A share stays large down to a lower bound than the one at which it becomes so. Otherwise the problem would flap.
var (
	becomesLarge = shareBound{missing: 20, percent: 25, manyClients: 5}
	staysLarge   = shareBound{missing: 5, percent: 10, manyClients: 8}
)

// usageShare tells whether a large share of the recent successful responses of a policy had no usage.
type usageShare struct {
	start             time.Time // of the current period
	current, previous [clientGroups]responses
	total             responses
	isLarge           bool
}

type responses struct{ all, missing int }

func (r responses) plus(o responses) responses {
	return responses{r.all + o.all, r.missing + o.missing}
}

func (r responses) minus(o responses) responses {
	return responses{r.all - o.all, r.missing - o.missing}
}

func (r responses) reach(b shareBound) bool {
	return r.missing >= b.missing && 100*r.missing >= b.percent*r.all
}

// count counts a complete, successful response for the bucket with the given key.
func (s *usageShare) count(now time.Time, key string, hasUsage bool) {
	s.advance(now)
	one := responses{all: 1}
	if !hasUsage {
		one.missing = 1
	}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(key)) // It never fails.
	group := &s.current[hash.Sum32()%clientGroups]
	*group, s.total = group.plus(one), s.total.plus(one)
	s.judge()
}

// advance forgets the responses before the previous period.
func (s *usageShare) advance(now time.Time) {
	switch age := now.Sub(s.start); {
	case age >= 2*sharePeriod:
		*s = usageShare{start: now}
	case age >= sharePeriod:
		for _, group := range s.previous {
			s.total = s.total.minus(group)
		}
		s.start, s.previous, s.current = s.start.Add(sharePeriod), s.current, [clientGroups]responses{}
		s.judge()
	}
}

func (s *usageShare) judge() {
	bound := becomesLarge
	if s.isLarge {
		bound = staysLarge
	}
	if s.isLarge = s.total.reach(bound); !s.isLarge {
		return
	}
	var worst responses
	clients := 0
	for i := range clientGroups {
		group := s.current[i].plus(s.previous[i])
		if group.all > 0 {
			clients++
		}
		if group.missing > worst.missing {
			worst = group
		}
	}
	if clients >= bound.manyClients {
		s.isLarge = s.total.minus(worst).reach(bound)
	}
}
