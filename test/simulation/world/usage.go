package world

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// readUsage does what `ratelimit bucket` does: it opens a store of its own, and reads by the latest policies.
func (r *run) readUsage() (all []Usage, readAt time.Duration) {
	operator := r.network.Host(ipOf(operatorRole, 0, 0))
	store, stop, err := server.OpenStore(server.StoreConfig{
		Redis: r.redis.reachedBy(operator), Connections: 1, NoCache: true,
	})
	if !r.must(err) {
		return nil, r.now()
	}
	defer stop()
	time.Sleep(warmUp)
	readAt = r.now()
	reader := usage.Reader{Store: store.Store, Timeout: time.Second}
	for _, user := range r.users() {
		found, cause := reader.ReadCovered(context.Background(), r.cover(r.policies[len(r.policies)-1], user))
		if cause != failure.CauseNone {
			r.t.Errorf("the usage cannot be read after the last fault: %s", store.LastError(cause))
		}
		for _, p := range found.Policies {
			all = append(all, newUsage(user, p))
		}
	}
	return all, readAt
}

func newUsage(user int, p usage.Policy) Usage {
	u := Usage{User: user, Policy: p.ID, Blocked: p.BlockedSeconds > 0}
	for _, l := range p.Limits {
		if used := l.Limit - l.Remaining + l.Debt; l.Definition.Algorithm == limit.Running {
			u.Running = used
		} else {
			u.Used = append(u.Used, used)
		}
	}
	return u
}

// users returns those who make requests, in order.
func (r *run) users() (all []int) {
	for _, request := range r.history.Requests {
		all = append(all, request.User)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// cover returns the policies of a user for all paths and models of the history, each once. The model matters because a
// policy replaces no other for a request that repeats its key.
func (r *run) cover(set *policy.Set, user int) (all []evaluator.Coverage) {
	type target struct{ path, model string }
	isCovered := map[target]bool{}
	for _, request := range r.history.Requests {
		if isCovered[target{request.Path, request.Model}] || set.Domain(domain) == nil {
			continue
		}
		isCovered[target{request.Path, request.Model}] = true
		header := http.Header{"X-User": {userName(user)}, "X-Account": {userName(user)}, "User-Agent": {"Bot" + request.Path}}
		if request.Model != "" {
			header["X-Model"] = strings.Split(request.Model, ",")
		}
		var e evaluator.Evaluation
		e.Request.Describe(&match.Description{
			Method: http.MethodPost, URL: "http://" + domain + request.Path + r.history.PathEnding,
			ClientAddress: addressOf(user, 0), Metadata: map[string]any{"route:name": request.Path}, Header: header,
		})
		covered, err := e.Cover(set.Domain(domain))
		r.must(err)
		for _, c := range covered {
			if !slices.ContainsFunc(all, func(known evaluator.Coverage) bool { return known.Policy == c.Policy }) {
				all = append(all, c)
			}
		}
	}
	return all
}

// owner is a user in a policy.
type owner struct {
	user   int
	policy string
}

// bucketOwners has the owners of each key. There are several if a policy does not count for each user.
type bucketOwners map[string][]owner

// bucketOwners returns the owners under all policies that have been active.
func (r *run) bucketOwners() bucketOwners {
	owners := bucketOwners{}
	for _, user := range r.users() {
		for _, set := range r.policies {
			for _, c := range r.cover(set, user) {
				o := owner{user, c.Policy.Endpoint.ID}
				for _, b := range c.Buckets() {
					if !slices.Contains(owners[b.Key], o) {
						owners[b.Key] = append(owners[b.Key], o)
					}
				}
			}
		}
	}
	return owners
}

// of also knows the keys that the service derives from that of a bucket by a suffix, such as :block.
func (b bucketOwners) of(key string) []owner {
	for end := len(key); end > 0; end = strings.LastIndexByte(key[:end], ':') {
		if owners := b[key[:end]]; owners != nil {
			return owners
		}
	}
	return nil
}

// name returns the user and the end of a key, as in "u0 login:1:block". It is empty for a key without an owner.
func (b bucketOwners) name(key string) string {
	owners := b.of(key)
	if owners == nil {
		return ""
	}
	name := key[strings.Index(key, ":"+owners[0].policy+":")+1:]
	if len(owners) > 1 {
		return name
	}
	return userName(owners[0].user) + " " + name
}
