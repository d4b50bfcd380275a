package preflight

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
)

// The service decides many clients in one script. A sharding proxy, such as Envoy's redis_proxy in front of several
// servers, sends that to the server of its first key. A bucket then exists on each of them.

const (
	// shardProbes is how many buckets are charged. Two servers go unnoticed once in eight million runs.
	shardProbes = 24
	// probeLife is how long those buckets exist.
	probeLife = 30 * time.Second
)

// findsShards uses up some buckets of its own in one script, and tells whether one of them is elsewhere when it is
// asked for alone. It asks by script, because a proxy may send GET to a replica that lags.
func (s *survey) findsShards(ctx context.Context, service *session) bool {
	charges := make([]limit.Charge, shardProbes)
	for i := range charges {
		charges[i] = limit.Charge{
			Op: limit.Spend, Key: s.bucket + "{" + rand.Text() + "}", Cost: 1,
			Limits: []limit.Limit{limit.NewSlidingWindow(1, probeLife)},
		}
	}
	lacksScript := func(err error) bool { return strings.HasPrefix(errorReply(err), "NOSCRIPT") }
	_, err := s.decide(ctx, service, charges...)
	// A proxy can have loaded the script into only one of its servers, so try other first keys.
	for i := 1; i < len(charges) && lacksScript(err); i++ {
		charges[0], charges[i] = charges[i], charges[0]
		_, err = s.decide(ctx, service, charges...)
	}
	return err == nil && slices.ContainsFunc(charges[1:], func(c limit.Charge) bool {
		read := c.Bucket().Read().WithNeed(1)
		if alone, err := s.decide(ctx, service, read); alone == nil || !alone[0].Allowed {
			return lacksScript(err)
		}
		// A bucket that was evicted, or has expired, is missing beside the first one too.
		together, _ := s.decide(ctx, service, charges[0].Bucket().Read(), read)
		return together != nil && !together[1].Allowed
	})
}

// decide sends one request. The results are nil if the script has not decided it.
func (s *survey) decide(ctx context.Context, service *session, charges ...limit.Charge) ([]limit.Result, error) {
	args := []any{s.sha, len(charges)}
	for _, c := range charges {
		args = append(args, c.Key)
	}
	reply, err := service.do(ctx, "EVALSHA", append(args, scripts.AppendRequest(nil, charges, false))...)
	text, _ := reply.(string)
	results := make([]limit.Result, len(charges))
	if _, reading := scripts.ReadResults(text, charges, results); reading != scripts.Decided {
		return nil, err
	}
	return results, nil
}
