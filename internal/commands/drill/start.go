package drill

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
)

const (
	// startWithin bounds the start of the topology and of the service.
	startWithin = 90 * time.Second
	// warmUp is left out of the latencies: connections and code are cold.
	warmUp = Time(500 * time.Millisecond)
	// maxInFlight is the bound on decisions in flight that the service is given, and held to.
	maxInFlight = 1024
)

// described are the topologies as the reports describe them.
var described = map[Topology]string{
	Standalone: "one server", Sentinel: "1 master, 2 replicas and 3 Sentinels",
	Cluster: "a Cluster of 3 masters with a replica each",
}

// start starts the topology and the service on it.
func (r *run) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	r.cfg.OnProgress("starting " + described[r.drill.On])
	cfg := lab.Config{
		Dir: filepath.Join(r.dir, "redis"), Server: r.cfg.Server, DownAfter: r.cfg.DownAfter,
		FailoverTimeout: r.cfg.FailoverTimeout, NodeTimeout: r.cfg.DownAfter, Secrets: lab.NewSecrets(),
		MinReplicas: r.drill.minReplicas,
		Proxied:     slices.ContainsFunc(r.drill.steps, func(s step) bool { return s.network }),
	}
	switch r.drill.On {
	case Standalone:
		set, err := lab.StartStandalone(ctx, cfg)
		if err != nil {
			return err
		}
		r.set = set.Set
		return r.serve(ctx, set.URL())
	case Cluster:
		set, err := lab.StartCluster(ctx, cfg)
		if err != nil {
			return err
		}
		r.cluster, r.set = set, set.Set
		if r.tenants, err = r.placeTenants(ctx); err != nil {
			return err
		}
		return r.serve(ctx, set.URL())
	default:
		set, err := lab.StartSentinel(ctx, cfg)
		if err != nil {
			return err
		}
		r.sentinel, r.set = set, set.Set
		for _, s := range set.Sentinels() {
			if !r.cfg.FastSentinels {
				break
			}
			if err := send(ctx, s, "sentinel", "debug", "info-period", "1000", "publish-period", "500"); err != nil {
				return err
			}
		}
		return r.serve(ctx, set.URL(), "--sentinel-username", set.SentinelLogin().Username)
	}
}

// service is the one that decides.
type service struct{ *lab.Service }

// serve starts the service.
func (r *run) serve(ctx context.Context, url string, flags ...string) error {
	r.cfg.OnProgress("starting the service")
	env := []string{"RATELIMIT_REDIS_PASSWORD=" + r.set.ServiceLogin().Password}
	if r.sentinel != nil {
		env = append(env, "RATELIMIT_SENTINEL_PASSWORD="+r.sentinel.SentinelLogin().Password)
	}
	s, err := lab.StartService(ctx, lab.ServiceConfig{
		Program: r.cfg.Program, Env: env, Policies: r.cfg.policies(r.drill.On), Dir: r.dir, LogFile: r.serviceLog(),
		Flags: append([]string{
			"--deny", "over_limit", "--budget", r.cfg.Budget.String(), "--max-in-flight", strconv.Itoa(maxInFlight),
			"--log-format", "json", "--redis", url, "--redis-username", r.set.ServiceLogin().Username,
		}, flags...),
	})
	r.service = service{s}
	return err
}

func (r *run) serviceLog() string { return filepath.Join(r.dir, "service.log") }

// page reads one page of the admin port.
func (s service) page(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return lab.Get(ctx, http.DefaultClient, "http://"+s.Admin+path)
}

type breakerState struct{ State string }

// state looks at the service. A Cluster has no single master; its breaker is the worst of those that slots depend on.
func (s service) state(ctx context.Context) (serviceState, error) {
	var page struct {
		InFlight int `json:"decisions_in_flight"`
		Redis    struct {
			Address    string
			Inspection redisstore.Inspection
		} `json:"redis"`
		Breaker breakerState `json:"breaker"`
		Cluster struct {
			Shards []struct {
				Slots   int
				Breaker breakerState
			}
		} `json:"cluster"`
	}
	text, err := s.page(ctx, "/state")
	if err != nil {
		return serviceState{}, err
	}
	err = json.Unmarshal(text, &page)
	now := serviceState{
		Address: page.Redis.Address, InFlight: page.InFlight, Breaker: page.Breaker.State,
		LostAt: page.Redis.Inspection.LostAt,
	}
	severity := func(state string) int { return slices.Index([]string{"closed", "half_open", "open"}, state) }
	for _, shard := range page.Cluster.Shards {
		if shard.Slots > 0 && severity(shard.Breaker.State) > severity(now.Breaker) {
			now.Breaker = shard.Breaker.State
		}
	}
	return now, err
}

// await waits until the condition holds, and tells whether it came to that in time.
func (r *run) await(ctx context.Context, within time.Duration, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return lab.Await(ctx, "", func(context.Context) error {
		if condition() {
			return nil
		}
		return errors.New("not yet")
	}) == nil
}
