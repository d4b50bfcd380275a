package world

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/cluster"
)

// The Cluster has cluster-require-full-coverage off. Its nodes learn of each change in the same instant, and a Redis
// replica knows the migrations of its master, as in Valkey 8.

// slotTable says which master has which slots.
type slotTable struct {
	ranges []slotRange // in order
	// migrating has the master that imports each slot on its way.
	migrating map[uint16]*master
}

type slotRange struct {
	first, last int
	owner       *master
}

func newSlotTable(masters []*master) *slotTable {
	const half = cluster.Slots / 2
	return &slotTable{
		ranges:    []slotRange{{0, half - 1, masters[0]}, {half, cluster.Slots - 1, masters[1]}},
		migrating: map[uint16]*master{},
	}
}

func (t *slotTable) find(slot uint16) int {
	return slices.IndexFunc(t.ranges, func(r slotRange) bool { return int(slot) <= r.last })
}

func (t *slotTable) owner(slot uint16) *master { return t.ranges[t.find(slot)].owner }

// assign ends the migration of a slot.
func (t *slotTable) assign(slot uint16, to *master) {
	i, n := t.find(slot), int(slot)
	old := t.ranges[i]
	t.ranges = slices.Replace(t.ranges, i, i+1,
		slotRange{old.first, n - 1, old.owner}, slotRange{n, n, to}, slotRange{n + 1, old.last, old.owner})
	t.ranges = slices.DeleteFunc(t.ranges, func(r slotRange) bool { return r.first > r.last })
	delete(t.migrating, slot)
}

// redirect returns the error for a command that this server must not run, or nothing. It follows getNodeByQuery of
// Redis 7.
func (s *redisServer) redirect(keys []string, isAsking bool) encoded {
	m := s.master
	if m.slots == nil || len(keys) == 0 {
		return ""
	}
	slot, missing, hasSeveral := cluster.Slot(keys[0]), 0, false
	for _, key := range keys {
		if cluster.Slot(key) != slot {
			return errorReply("CROSSSLOT Keys in request don't hash to the same slot")
		}
		if m.get(key) == "" {
			missing++
		}
		hasSeveral = hasSeveral || key != keys[0]
	}
	owner, importer := m.slots.owner(slot), m.slots.migrating[slot]
	isOwner := owner == m && s.isMaster()
	isMigrating, isImporting := isOwner && importer != nil, importer == m && s.isMaster() && isAsking
	switch {
	case isMigrating && missing == len(keys):
		return errorReply("ASK %d %s", slot, importer.server().address)
	case isMigrating && missing > 0, isImporting && hasSeveral && missing > 0:
		return errorReply("TRYAGAIN Multiple keys request during rehashing of slot")
	case isOwner, isImporting:
		return ""
	default:
		return errorReply("MOVED %d %s", slot, owner.server().address)
	}
}

func (s *redisServer) id() string { return fmt.Sprintf("%040x", s.address.Addr().AsSlice()) }

// clusterNodes returns CLUSTER NODES.
func (d *deployment) clusterNodes(asked *redisServer) string {
	var text strings.Builder
	for _, m := range d.masters {
		for i, s := range m.servers {
			flags, follows, epoch, link := "master", "-", m.epoch, "connected"
			if i < m.failovers {
				flags, epoch, link = "master,fail", 0, "disconnected"
			} else if i > m.failovers {
				flags, follows = "slave", m.server().id()
			}
			if s == asked {
				flags = "myself," + flags
			}
			fmt.Fprintf(&text, "%s %s@1%d %s %s 0 0 %d %s", s.id(), s.address, redisPort, flags, follows, epoch, link)
			for _, r := range d.slots.ranges {
				if r.owner.server() == s {
					fmt.Fprintf(&text, " %d-%d", r.first, r.last)
				}
			}
			text.WriteString("\n")
		}
	}
	return text.String()
}

// clusterSlots returns CLUSTER SLOTS.
func (d *deployment) clusterSlots() (reply []any) {
	for _, r := range d.slots.ranges {
		described := []any{r.first, r.last}
		for _, s := range r.owner.servers[r.owner.failovers:] {
			described = append(described, []any{s.address.Addr().String(), redisPort, s.id()})
		}
		reply = append(reply, described)
	}
	return reply
}

// moveSlots migrates the slots of a master that have keys. It moves one key after the other, and then assigns one slot
// after the other, at an even pace.
func (d *deployment) moveSlots(from *master, within time.Duration) {
	to := d.masters[1-from.index]
	var keys []string
	var slots []uint16
	d.between(from, to, func() {
		for _, key := range slices.Sorted(maps.Keys(d.keys)) {
			if slot := cluster.Slot(key); from.get(key) != "" && d.slots.migrating[slot] == nil {
				keys, slots = append(keys, key), append(slots, slot)
			}
		}
		slots = slices.Compact(slices.Sorted(slices.Values(slots)))
		for _, slot := range slots {
			d.slots.migrating[slot] = to
		}
	})
	pause := within / time.Duration(max(1, len(keys)+len(slots)))
	for _, key := range keys {
		time.Sleep(pause)
		d.between(from, to, func() {
			moved := d.keys[key]
			moved.master = to
			d.keys[key] = moved
		})
	}
	for _, slot := range slots {
		time.Sleep(pause)
		d.between(from, to, func() {
			d.slots.assign(slot, to)
			to.epoch = d.nextEpoch()
		})
	}
}

// between takes a step of a migration as soon as both masters can write. Their Redis replicas have caught up by then,
// so no failover loses a key that has moved.
func (d *deployment) between(from, to *master, step func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for !from.server().canMigrate() || !to.server().canMigrate() {
		d.mu.Unlock()
		time.Sleep(50 * time.Millisecond)
		d.mu.Lock()
	}
	step()
	from.unreplicated, to.unreplicated = nil, nil
}

func (s *redisServer) canMigrate() bool {
	obstacles := []FaultKind{
		Freeze, ClientPause, Restart, RefuseWrites, OutOfMemory, Loading, CrashFailover, FreezeFailover,
	}
	return !slices.ContainsFunc(obstacles, s.has)
}
