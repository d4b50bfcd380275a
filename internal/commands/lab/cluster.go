package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"

	redisconf "github.com/honestlimit/ratelimit/deploy/redis"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// Cluster is a Redis Cluster. redis-0 and so on up to the number of masters are masters at first, with equal shares of
// the slots in that order; the replicas follow, those of redis-0 first.
type Cluster struct{ *Set }

// StartCluster starts the nodes, joins them, and waits until every node finds the Cluster whole and every replica is
// online. If ctx ends first, nothing is left running.
func StartCluster(ctx context.Context, cfg Config) (*Cluster, error) {
	cfg.MinReplicas = number(cfg.MinReplicas, 0)
	s, err := newSet(cfg, 1)
	if err != nil {
		return nil, err
	}
	t := &Cluster{Set: s}
	if err := s.open(ctx, "a Cluster", t.build, t.Healthy); err != nil {
		return nil, err
	}
	return t, nil
}

// URL is the address as the service takes it, without credentials.
func (t *Cluster) URL() string { return "cluster://" + strings.Join(addrs(t.Data()), ",") }

// Data are the nodes, whatever their roles.
func (t *Cluster) Data() []*Node { return t.named("redis-") }

// Replicas are the nodes that follow the master, in the eyes of that master.
func (t *Cluster) Replicas(ctx context.Context, master *Node) ([]*Node, error) {
	v, err := master.view(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(t.Data(), func(n *Node) bool { return v.at(n.Addr()).Master != v.myself().ID }), nil
}

// AddNode starts a further node and joins it as a master without slots. It waits until every running node knows it, and
// it finds the Cluster whole.
func (t *Cluster) AddNode(ctx context.Context) (*Node, error) {
	if len(running(t.Data())) == 0 {
		return nil, errors.New("lab: no node of the Cluster runs")
	}
	n, err := t.launch(ctx, len(t.Data()))
	if err != nil {
		return nil, err
	}
	if err := Await(ctx, "every node to know "+n.name, t.introduce); err != nil {
		return nil, err
	}
	return n, Await(ctx, n.name+" to know the Cluster", n.whole)
}

// Healthy checks that every running node, frozen ones among them, finds the Cluster whole, that all name the same
// owners of the slots and the same replicas, and that every running replica is online. Nodes that were killed are no
// fault.
func (t *Cluster) Healthy(ctx context.Context) error {
	var first view
	nodes := running(t.Data())
	for _, n := range nodes {
		if err := n.whole(ctx); err != nil {
			return err
		}
		v, err := n.view(ctx)
		if err != nil {
			return err
		}
		if first == nil {
			first = v
		}
		if *v.owners() != *first.owners() {
			return fmt.Errorf("lab: %s knows other owners of the slots than the rest", n.name)
		}
		for _, other := range nodes {
			if v.at(other.Addr()).Master != first.at(other.Addr()).Master {
				return fmt.Errorf("lab: %s and %s disagree on the master of %s", n.name, nodes[0].name, other.name)
			}
		}
	}
	return nil
}

// whole checks what the node thinks of the Cluster, and its link to its master.
func (n *Node) whole(ctx context.Context) error {
	text, err := n.observer.ClusterInfo(ctx).Result()
	if err != nil {
		return fmt.Errorf("lab: %s: %w", n.name, err)
	}
	state := redisconn.ParseInfo(text)
	if state["cluster_state"] != "ok" || state["cluster_slots_ok"] != fmt.Sprint(redisconn.Slots) {
		return fmt.Errorf("lab: %s finds the state %s, and %s slots ok",
			n.name, state["cluster_state"], state["cluster_slots_ok"])
	}
	info, err := n.info(ctx, "replication")
	if err != nil {
		return err
	}
	if info["role"] == "slave" && info["master_link_status"] != "up" {
		return fmt.Errorf("lab: the link of %s to its master is %s", n.name, info["master_link_status"])
	}
	return nil
}

func (t *Cluster) build(ctx context.Context) error {
	masters := t.cfg.Masters
	for i := range masters * (1 + t.cfg.Replicas) {
		n, err := t.launch(ctx, i)
		if err != nil {
			return err
		}
		// Nodes that come with epochs of their own have no collisions to settle.
		if err := n.client.Do(ctx, "cluster", "set-config-epoch", i+1).Err(); err != nil {
			return fmt.Errorf("lab: %s: %w", n.name, err)
		}
		if i < masters {
			first, last := i*redisconn.Slots/masters, (i+1)*redisconn.Slots/masters-1
			if err := n.client.ClusterAddSlotsRange(ctx, first, last).Err(); err != nil {
				return fmt.Errorf("lab: %s: %w", n.name, err)
			}
		}
	}
	if err := Await(ctx, "the nodes to know each other", t.introduce); err != nil {
		return err
	}
	return t.follow(ctx)
}

func (t *Cluster) launch(ctx context.Context, i int) (*Node, error) {
	return t.run(ctx, dataName(i), recipe{
		main: redisconf.Cluster, templates: []string{redisconf.Cluster, redisconf.Redis, redisconf.ClusterUsers},
		source: dataSource(i), lines: t.lines,
	})
}

func (t *Cluster) lines(spec nodeSpec) []string {
	host, port, _ := net.SplitHostPort(spec.addr)
	_, bus, _ := net.SplitHostPort(spec.bus)
	_, listen, _ := net.SplitHostPort(spec.directBus)
	announced := "cluster-announce-port "
	if t.cfg.TLS != nil {
		announced = "cluster-announce-tls-port "
	}
	lines := []string{
		"cluster-announce-ip " + host, announced + port, "cluster-announce-bus-port " + bus, "cluster-port " + listen,
		fmt.Sprintf("cluster-node-timeout %d", t.cfg.NodeTimeout.Milliseconds()),
		// Masters list their replicas in INFO by these, and not by what the Cluster knows.
		"replica-announce-ip " + host, "replica-announce-port " + port,
	}
	if t.cfg.TLS != nil {
		lines = append(lines, "tls-cluster yes")
	}
	return slices.Concat(lines, openBusLines(spec.program), t.dataLines(spec))
}

// openBusLines let a server open its Cluster bus without TLS, here on loopback. Redis needs them from 8.12 on. Older
// versions reject them, and so does Valkey.
func openBusLines(program string) []string {
	version, _ := exec.Command(program, "--version").Output() // The start reports a program that does not run.
	var major, minor int
	_, _ = fmt.Sscanf(string(version), "Redis server v=%d.%d", &major, &minor) // They stay 0 for another server.
	if major > 8 || major == 8 && minor >= 12 {
		return []string{"cluster-bus-port-protected-mode no"}
	}
	return nil
}

// meet has the node begin a handshake with other, unless one is in progress.
func (n *Node) meet(ctx context.Context, other *Node) error {
	host, port, _ := net.SplitHostPort(other.spec.addr)
	_, bus, _ := net.SplitHostPort(other.spec.bus)
	if err := n.client.Do(ctx, "cluster", "meet", host, port, bus).Err(); err != nil {
		return fmt.Errorf("lab: %s meets %s: %w", n.name, other.name, err)
	}
	return nil
}

// introduce has each running node meet those that it does not know, and fails until all know each other. One meeting is
// not enough, because Redis drops a handshake that takes longer than the node timeout.
func (t *Cluster) introduce(ctx context.Context) error {
	var unknown error
	nodes := running(t.Data())
	for _, n := range nodes {
		v, err := n.view(ctx)
		if err != nil {
			return err
		}
		for _, other := range nodes {
			if v.at(other.Addr()).ID != "" {
				continue
			}
			unknown = fmt.Errorf("lab: %s does not know %s", n.name, other.name)
			if err := n.meet(ctx, other); err != nil {
				return err
			}
		}
	}
	return unknown
}

// follow makes the nodes after the masters their replicas.
func (t *Cluster) follow(ctx context.Context) error {
	nodes := t.Data()
	for i, n := range nodes[t.cfg.Masters:] {
		master, err := nodes[i/t.cfg.Replicas].view(ctx)
		if err != nil {
			return err
		}
		if err := n.client.ClusterReplicate(ctx, master.myself().ID).Err(); err != nil {
			return fmt.Errorf("lab: %s: %w", n.name, err)
		}
	}
	return nil
}

// view is what one node of a Cluster knows about all of them, itself among them.
type view []redisconn.ClusterNode

// view asks the node.
func (n *Node) view(ctx context.Context) (view, error) {
	text, err := n.observer.ClusterNodes(ctx).Result()
	if err != nil {
		return nil, fmt.Errorf("lab: %s: %w", n.name, err)
	}
	v, err := redisconn.ParseClusterNodes(text)
	if err != nil {
		return nil, fmt.Errorf("lab: %s: %w", n.name, err)
	}
	return v, nil
}

// at is the node at the address; the zero value if the node that was asked does not know it yet.
func (v view) at(addr string) redisconn.ClusterNode {
	return v.find(func(n redisconn.ClusterNode) bool { return n.Address == addr })
}

// myself is the node that was asked.
func (v view) myself() redisconn.ClusterNode {
	return v.find(func(n redisconn.ClusterNode) bool { return n.Is("myself") })
}

func (v view) find(is func(redisconn.ClusterNode) bool) redisconn.ClusterNode {
	if i := slices.IndexFunc(v, is); i >= 0 {
		return v[i]
	}
	return redisconn.ClusterNode{}
}

// owners are the addresses of those who serve each slot.
func (v view) owners() *[redisconn.Slots]string {
	var all [redisconn.Slots]string
	for _, n := range v {
		for _, r := range n.Slots {
			for slot := r.First; slot <= r.Last; slot++ {
				all[slot] = n.Address
			}
		}
	}
	return &all
}

// Migration is a slot on its way from one master of a Cluster to another. While it lasts, the old owner answers for the
// keys that it still has, and sends clients to the new one (ASK) for all others.
type Migration struct {
	cluster  *Cluster
	slot     int
	from, to *Node
}

// BeginMigration opens the slot's way: from gives it away, and to takes it in. from must own it.
func (t *Cluster) BeginMigration(ctx context.Context, slot int, from, to *Node) (*Migration, error) {
	m := &Migration{cluster: t, slot: slot, from: from, to: to}
	giver, err := from.view(ctx)
	if err != nil {
		return nil, err
	}
	taker, err := to.view(ctx)
	if err != nil {
		return nil, err
	}
	// The taker first: the giver sends clients there as soon as it knows.
	if err := m.set(ctx, to, "importing", giver.myself().ID); err != nil {
		return nil, err
	}
	return m, m.set(ctx, from, "migrating", taker.myself().ID)
}

// MoveKeys moves up to n keys, and returns how many it moved: fewer than n if no more are left.
func (m *Migration) MoveKeys(ctx context.Context, n int) (int, error) {
	keys, err := m.from.client.ClusterGetKeysInSlot(ctx, m.slot, n).Result()
	if err != nil || len(keys) == 0 {
		return 0, m.fault(err)
	}
	host, port, _ := net.SplitHostPort(m.to.Direct())
	args := []any{"migrate", host, port, "", 0, commandTimeout.Milliseconds()}
	if login := m.cluster.OperatorLogin(); login != (Login{}) {
		args = append(args, "auth2", login.Username, login.Password)
	}
	args = append(args, "keys")
	for _, key := range keys {
		args = append(args, key)
	}
	return len(keys), m.fault(m.from.client.Do(ctx, args...).Err())
}

// Finish moves the keys that are left, and makes the new owner known to every master that runs.
func (m *Migration) Finish(ctx context.Context) error {
	const batch = 100
	for n := batch; n == batch; {
		var err error
		if n, err = m.MoveKeys(ctx, batch); err != nil {
			return err
		}
	}
	taker, err := m.to.view(ctx)
	if err != nil {
		return err
	}
	// The taker first: a slot must never have no owner. The others would learn by gossip, later.
	errs := []error{m.set(ctx, m.to, "node", taker.myself().ID), m.set(ctx, m.from, "node", taker.myself().ID)}
	for _, e := range taker {
		n := m.cluster.at(e.Address)
		if n != nil && n.Running() && n != m.to && n != m.from && e.Master == "" {
			errs = append(errs, m.set(ctx, n, "node", taker.myself().ID))
		}
	}
	return errors.Join(errs...)
}

// MigrateSlot moves the slot with its keys from its owner to another master, while clients go on.
func (t *Cluster) MigrateSlot(ctx context.Context, slot int, from, to *Node) error {
	m, err := t.BeginMigration(ctx, slot, from, to)
	if err != nil {
		return err
	}
	return m.Finish(ctx)
}

// Reshard moves n of from's slots, the lowest first, one after the other.
func (t *Cluster) Reshard(ctx context.Context, n int, from, to *Node) error {
	v, err := from.view(ctx)
	if err != nil {
		return err
	}
	for slot, owner := range v.owners() {
		if n == 0 {
			return nil
		}
		if owner != from.Addr() {
			continue
		}
		if err := t.MigrateSlot(ctx, slot, from, to); err != nil {
			return err
		}
		n--
	}
	if n > 0 {
		return fmt.Errorf("lab: %s has too few slots to give away: %d are missing", from.name, n)
	}
	return nil
}

func (m *Migration) set(ctx context.Context, n *Node, state, id string) error {
	if err := n.client.Do(ctx, "cluster", "setslot", m.slot, state, id).Err(); err != nil {
		return m.fault(fmt.Errorf("%s: setslot %s: %w", n.name, state, err))
	}
	return nil
}

func (m *Migration) fault(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("lab: slot %d from %s to %s: %w", m.slot, m.from.name, m.to.name, err)
}
