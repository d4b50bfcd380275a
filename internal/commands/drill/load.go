package drill

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// What the drill's policies are called.
const (
	domain      = "drill"
	steady      = "drill.steady"
	open        = "drill.open"
	limited     = "drill.limited"
	otherMaster = "drill.other-master"
	entryKey    = "endpoint_id"
	tenantKey   = "tenant"
)

const (
	// fallbackRate is what the fail_open endpoint admits each second without Redis.
	fallbackRate = 20
	// tenants share the load of each endpoint but the limited one.
	tenants = 8
	// limitLeft is for how long after the fault that bucket would still admit: long enough that admissions go on
	// when the master changes, short enough that the bucket is empty soon after.
	limitLeft = 2 * time.Second
	// movedSlots is how many slots of a Cluster the drill of that name moves.
	movedSlots = 200
)

// offer is the load that a drill puts on the service: one open loop for each stream.
type offer struct {
	target, domain string
	streams        []Stream
	// descriptors are those of each stream's requests, keys how many values their placeholder stands for.
	descriptors [][][]load.Entry
	keys        []int
}

// streams are two fifths of the load to an endpoint that fails closed, as much to one that fails open, and the rest to
// a single bucket whose every admission is counted. In a Cluster half of the first go to a master that is left alone.
func (c Config) streams(on Topology) []Stream {
	list := []Stream{
		{Name: steady, FailMode: "fail_closed", PerSecond: 2 * c.Rate / 5, Steady: true},
		{Name: open, FailMode: "fail_open", PerSecond: 2 * c.Rate / 5, Fallback: fallbackRate},
		{Name: limited, FailMode: "fail_closed", PerSecond: c.Rate / 5, Limit: &Limit{
			Burst: math.Ceil(c.Rate / 5 * (c.Before + limitLeft).Seconds()), PerSecond: 1,
		}},
	}
	if on == Cluster {
		list[0].PerSecond /= 2
		list = append(list,
			Stream{Name: otherMaster, FailMode: "fail_closed", PerSecond: list[0].PerSecond, OtherMaster: true})
	}
	return list
}

// policies are those that the service enforces. Those without a limit never deny by themselves.
func (c Config) policies(on Topology) string {
	plenty := math.Ceil(100 * c.Rate)
	text := "domain: " + domain + "\npolicies:\n"
	for _, s := range c.streams(on) {
		rate, burst := plenty, plenty
		if s.Limit != nil {
			rate, burst = s.Limit.PerSecond, s.Limit.Burst
		}
		text += fmt.Sprintf("  - endpoint_id: %s\n    descriptor: [{key: %s, value: %s}, {key: %s}]\n"+
			"    token_bucket: {rate: %.0f/s, burst: %.0f}\n    fail_mode: %s\n    policy_version: 1\n",
			s.Name, entryKey, s.Name, tenantKey, rate, burst, s.FailMode)
		if s.Fallback > 0 {
			text += fmt.Sprintf("    fallback_rate_per_process: %.0f/s\n", s.Fallback)
		}
	}
	return text
}

// offer is the load for these policies. only names the only tenant of a stream; others have several, but for the
// limited one, whose bucket must be one.
func (c Config) offer(on Topology, target string, only map[string]string) *offer {
	o := &offer{target: target, domain: domain, streams: c.streams(on)}
	for _, s := range o.streams {
		tenant, keys := "t"+load.KeyPlaceholder, tenants
		if s.Limit != nil {
			tenant, keys = "one", 1
		}
		if name := only[s.Name]; name != "" {
			tenant, keys = name, 1
		}
		o.keys = append(o.keys, keys)
		o.descriptors = append(o.descriptors, [][]load.Entry{{
			{Key: entryKey, Value: s.Name}, {Key: tenantKey, Value: tenant},
		}})
	}
	return o
}

// run offers the load until stop is closed, and then waits for what was sent.
func (o *offer) run(ctx context.Context, rec *recording, stop <-chan struct{}) error {
	errs := make([]error, len(o.streams))
	var loops sync.WaitGroup
	for i, s := range o.streams {
		loops.Go(func() {
			report, err := load.Run(ctx, load.Config{
				Target: o.target, Connections: 1, Streams: 256, Domain: o.domain, Descriptors: o.descriptors[i], Keys: o.keys[i],
				Rate: s.PerSecond, Duration: 24 * time.Hour, Stop: stop,
				OnAnswer: func(seen load.Observation) { rec.answer(i, seen) },
			})
			if err != nil {
				errs[i] = fmt.Errorf("drill: the load of %s: %w", s.Name, err)
			}
			rec.locked(func() { rec.NotOffered += report.NotOffered })
		})
	}
	loops.Wait()
	return errors.Join(errs...)
}

// answer records what came back for a request.
func (r *recording) answer(stream int, seen load.Observation) {
	at := func(t time.Time) Time { return Time(t.Sub(r.Started)) }
	a := answer{
		Stream: stream, Due: at(seen.Due), Sent: at(seen.Sent), At: at(seen.Answered), Result: failed, Reason: seen.Reason,
		Cause: seen.Cause,
	}
	switch {
	case seen.Answer == "OK":
		a.Result = admitted
	case seen.Answer == "OVER_LIMIT":
		a.Result = denied
	case seen.Reason == "FailedPrecondition": // the gRPC code of a 503 that carries no reason
		a.Result, a.Reason = denied, DeniedWithoutReason
	}
	r.locked(func() { r.answers = append(r.answers, a) })
}

// placeTenants chooses the tenant of each stream in a Cluster: one whose bucket is on another master for OtherMaster,
// for all others one whose bucket is in the lowest slots, which are redis-0's.
func (r *run) placeTenants(ctx context.Context) (map[string]string, error) {
	chosen := map[string]string{}
	for _, s := range r.cfg.streams(r.drill.On) {
		for i := 0; chosen[s.Name] == ""; i++ {
			name := fmt.Sprintf("t%d", i)
			slot, err := r.slot(ctx, s.Name, name)
			if err != nil {
				return nil, err
			}
			if s.OtherMaster && slot > redisconn.Slots/2 || !s.OtherMaster && slot < movedSlots {
				chosen[s.Name] = name
			}
		}
	}
	return chosen, nil
}

// slot is where the Cluster keeps a tenant's bucket of an endpoint.
func (r *run) slot(ctx context.Context, endpoint, tenant string) (int, error) {
	set, err := policy.Parse("policies.yaml", []byte(r.cfg.policies(r.drill.On)))
	if err != nil {
		return 0, err
	}
	descriptor := []policy.Entry{{Key: entryKey, Value: endpoint}, {Key: tenantKey, Value: tenant}}
	key := set.Domain(domain).Match(descriptor).BucketKey(descriptor)
	slot, err := r.set.Node(master).Observer().ClusterKeySlot(ctx, key).Result()
	if err != nil {
		return 0, fmt.Errorf("drill: %w", err)
	}
	return int(slot), nil
}
