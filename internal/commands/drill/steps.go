package drill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// step is a part of a fault: something that is done to the topology, or a wait, or a check.
type step struct {
	// kind is what the report lists it as; a step without a kind is not listed.
	kind string
	// text is shown to the user; empty for waits and checks.
	text string
	// network means that the connections between the nodes must be under the drill's control.
	network bool
	do      func(context.Context, *run) error
}

func prepare(s step) step { s.kind = Prepared; return s }
func inject(s step) step  { s.kind = Injected; return s }
func worsen(s step) step  { s.kind = Worsened; return s }
func mend(s step) step    { s.kind = Mended; return s }

// note only records that something has come about.
func note(text string) step {
	return step{text: text, do: func(context.Context, *run) error { return nil }}
}

// nodes returns those of the names, which may be the placeholders replicas and replica.
func (r *run) nodes(names ...string) []*lab.Node {
	others := map[Topology][]string{Sentinel: {"redis-1", "redis-2"}, Cluster: {"redis-3"}}[r.drill.On]
	var list []*lab.Node
	for _, name := range names {
		switch name {
		case replicas:
			list = append(list, r.nodes(others...)...)
		case replica:
			list = append(list, r.set.Node(others[len(others)-1]))
		default:
			list = append(list, r.set.Node(name))
		}
	}
	return list
}

// each does the same to nodes at the same time: a machine loses all of its processes at once.
func each(verb string, do func(context.Context, *lab.Node) error, names ...string) step {
	return step{text: verb + " " + strings.Join(names, " and "), do: func(ctx context.Context, r *run) error {
		nodes := r.nodes(names...)
		errs := make([]error, len(nodes))
		var done sync.WaitGroup
		for i, n := range nodes {
			done.Go(func() { errs[i] = do(ctx, n) })
		}
		done.Wait()
		return errors.Join(errs...)
	}}
}

func kill(names ...string) step {
	return each("kill", func(_ context.Context, n *lab.Node) error { return n.Kill() }, names...)
}

func stop(names ...string) step {
	return each("stop", func(_ context.Context, n *lab.Node) error { return n.Stop() }, names...)
}

func freeze(names ...string) step {
	return each("freeze", func(_ context.Context, n *lab.Node) error { return n.Freeze() }, names...)
}

func thaw(names ...string) step {
	return each("continue", func(_ context.Context, n *lab.Node) error { return n.Thaw() }, names...)
}

// start brings data nodes back empty.
func start(names ...string) step {
	return each("start", func(ctx context.Context, n *lab.Node) error { return n.Restart(ctx) }, names...)
}

// tell sends a command to a node, by a way that no fault cuts off.
func tell(name, command string) step {
	return each(command+" at", func(ctx context.Context, n *lab.Node) error {
		return send(ctx, n, strings.Fields(command)...)
	}, name)
}

func send(ctx context.Context, n *lab.Node, words ...string) error {
	args := make([]any, len(words))
	for i, w := range words {
		args[i] = w
	}
	if err := n.Observer().Do(ctx, args...).Err(); err != nil {
		return fmt.Errorf("%s refuses %s: %w", n.Name(), words[0], err)
	}
	return nil
}

// wrongPassword gives the service's account another password and ends its connections; rightPassword undoes that.
var (
	wrongPassword = setPassword("another password at", func(*run) string { return "another" })
	rightPassword = setPassword("the old password at", func(r *run) string { return r.set.ServiceLogin().Password })
)

func setPassword(text string, password func(*run) string) step {
	return step{text: text + " " + master + " and its replicas", do: func(ctx context.Context, r *run) error {
		return each("", func(ctx context.Context, n *lab.Node) error {
			user := r.set.ServiceLogin().Username
			return errors.Join(
				send(ctx, n, "acl", "setuser", user, "resetpass", ">"+password(r)), send(ctx, n, "client", "kill", "user", user),
			)
		}, master, replicas).do(ctx, r)
	}}
}

// network changes what lies between the nodes.
func network(text string, change func(*lab.Network) error) step {
	return step{text: text, network: true, do: func(_ context.Context, r *run) error { return change(r.set.Network()) }}
}

func cutOff(names ...string) step {
	return network("cut off "+strings.Join(names, " and "), func(n *lab.Network) error { return n.Isolate(names...) })
}

var heal = network("heal the network", (*lab.Network).Heal)

func delay(name string, d time.Duration) step {
	return network(fmt.Sprintf("delay the answers of %s by %v", name, d), func(n *lab.Network) error {
		return n.Delay(name, d)
	})
}

// throttle limits what a node receives, in bytes a second; 0 is no limit.
func throttle(name string, rate int) step {
	return network(fmt.Sprintf("limit %s to %d bytes/s", name, rate), func(n *lab.Network) error {
		return n.Throttle(name, rate)
	})
}

var (
	beginToMoveSlot = step{text: "begin to move a slot to redis-1", do: func(ctx context.Context, r *run) error {
		slot, err := r.slot(ctx, limited, r.tenants[limited])
		if err != nil {
			return err
		}
		r.moving, err = r.cluster.BeginMigration(ctx, slot, r.set.Node(master), r.set.Node("redis-1"))
		return err
	}}
	finishToMoveSlot = step{text: "move its keys", do: func(ctx context.Context, r *run) error {
		return r.moving.Finish(ctx)
	}}
	// moveSlots moves the lowest slots, where the buckets of the load are.
	moveSlots = step{text: "move 200 slots to redis-1", do: func(ctx context.Context, r *run) error {
		return r.cluster.Reshard(ctx, movedSlots, r.set.Node(master), r.set.Node("redis-1"))
	}}
)

// wait lets time pass.
func wait(d time.Duration) step {
	return step{do: func(ctx context.Context, _ *run) error { redisconn.Sleep(ctx, d); return nil }}
}

var (
	// lasting leaves things as they are for Config.Outage.
	lasting = step{do: func(ctx context.Context, r *run) error { redisconn.Sleep(ctx, r.cfg.Outage); return nil }}
	// noticed lasts until Sentinels have missed what is gone.
	noticed = step{do: func(ctx context.Context, r *run) error { redisconn.Sleep(ctx, 2*r.cfg.DownAfter); return nil }}
	// longEnough is longer than a failover would take to begin.
	longEnough = step{do: func(ctx context.Context, r *run) error {
		redisconn.Sleep(ctx, max(3*r.cfg.DownAfter, r.cfg.Outage))
		return nil
	}}
	// untilReplaced waits until another master is announced, where there can be one, and then for Config.Outage. If none
	// is announced the report will say so.
	untilReplaced = step{do: func(ctx context.Context, r *run) error {
		if r.drill.outcome() != Outage && r.await(ctx, r.cfg.promoteWithin(), func() bool { return r.rec.saw(eventSwitch) }) {
			r.cfg.OnProgress("another master is announced")
		}
		redisconn.Sleep(ctx, r.cfg.Outage)
		return nil
	}}
)

// until waits for something that comes of what was done before.
func until(what string, came func(context.Context, *run) bool) step {
	return step{do: func(ctx context.Context, r *run) error {
		const timeout = 10 * time.Second
		if !r.await(ctx, timeout, func() bool { return came(ctx, r) }) {
			return fmt.Errorf("waited %v in vain until %s", timeout, what)
		}
		return nil
	}}
}

// servesSlots tells whether the master takes part in its Cluster: one that restarts waits for 2 s to hear from the
// others, and answers CLUSTERDOWN meanwhile.
func servesSlots(ctx context.Context, r *run) bool {
	if r.drill.On != Cluster {
		return true
	}
	text, err := r.set.Node(master).Observer().ClusterInfo(ctx).Result()
	return err == nil && strings.Contains(text, "cluster_state:ok")
}

func replicasMissed(ctx context.Context, r *run) bool { return goodReplicas(ctx, r) == "0" }

func replicasCounted(ctx context.Context, r *run) bool {
	n := goodReplicas(ctx, r)
	return n != "0" && n != ""
}

// goodReplicas is how many replicas the master counts for min-replicas-to-write.
func goodReplicas(ctx context.Context, r *run) string {
	text, _ := r.set.Node(master).Observer().Info(ctx, "replication").Result()
	_, rest, _ := strings.Cut(text, "min_slaves_good_slaves:")
	count, _, _ := strings.Cut(rest, "\r")
	return count
}

// comesTrue checks that something happens soon enough.
func comesTrue(name string, within time.Duration, condition func(context.Context, *run) bool) step {
	return step{do: func(ctx context.Context, r *run) error {
		since := r.rec.now()
		c := Check{Name: name, Want: "within " + Time(within).String(), Got: "it did not"}
		if c.Passed = r.await(ctx, within, func() bool { return condition(ctx, r) }); c.Passed {
			c.Got = "after " + r.rec.now().Since(since).String()
		}
		r.rec.check(c)
		return nil
	}}
}

// refusesWrites follows the cut between the old master and its replicas. It writes by a way that is not cut off.
var refusesWrites = comesTrue("the old master stops taking writes (min-replicas-to-write)",
	minReplicasMaxLag+2*time.Second, func(ctx context.Context, r *run) bool {
		err := r.set.Node(master).Observer().Set(ctx, "drill:probe", 1, time.Second).Err()
		return err != nil && strings.HasPrefix(err.Error(), "NOREPLICAS")
	})

// promotes checks that a replica took the master's place.
func promotes(name string) step {
	return comesTrue(name+" is promoted, not the replica that lags", time.Second, func(_ context.Context, r *run) bool {
		return r.rec.announced(r.set.Node(name).Addr())
	})
}

// quorum checks that SENTINEL CKQUORUM holds at the named Sentinels, and at no other.
func quorum(name string, sentinels ...string) step {
	want := map[string]bool{sentinel0: false, sentinel1: false, sentinel2: false}
	for _, s := range sentinels {
		want[s] = true
	}
	return comesTrue(name, 15*time.Second, func(_ context.Context, r *run) bool {
		return maps.Equal(r.rec.lastVotes(), want)
	})
}

// raisesAlert checks what the service exports while no failover could be had. It asks the Sentinels every five seconds.
var raisesAlert = comesTrue("the service exports ratelimit_sentinel_quorum_ok 0", 10*time.Second,
	func(ctx context.Context, r *run) bool {
		text, err := r.service.page(ctx, "/metrics")
		return err == nil && strings.Contains(string(text), "ratelimit_sentinel_quorum_ok 0")
	})

// startsNoFailover checks that a Sentinel without a majority did not try to.
func startsNoFailover(sentinel string) step {
	return step{do: func(_ context.Context, r *run) error {
		c := Check{Name: "the minority starts no failover", Want: "no attempt by " + sentinel, Got: "none", Passed: true}
		r.rec.locked(func() {
			for _, e := range r.rec.Events {
				if e.Source == sentinel && (e.Name == eventLeader || e.Name == eventPromoted || e.Name == eventSwitch) {
					c.Passed, c.Got = false, fmt.Sprintf("%s at %v", e.Name, e.At)
				}
			}
		})
		r.rec.check(c)
		return nil
	}}
}
