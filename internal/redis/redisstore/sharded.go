package redisstore

import (
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Some providers divide the keys among several servers behind one address: ElastiCache in cluster mode, MemoryDB, Redis
// Enterprise. A client sees one server, but the keys of a script must share a slot, else the answer is CROSSSLOT.
//
// A node of a real Cluster says CROSSSLOT, too, and then MOVED for the slots of other nodes. That needs package
// cluster.

// Sharded tells whether the server wants the keys of a script in one slot. From then on only calls with the same
// Route.Slot share a command, and a call whose charges are in several slots fails. It is known once a connection is
// open, and stays true. It is always false for a node of a Cluster, whose calls come with their slots anyway.
func (s *Store) Sharded() bool { return s.sharded.Load() }

// shardProbe is the number of keys and the keys for the nth probe of a connection. Until the server is known to be
// sharded these are two, half of all slots apart. After that it is one at a time, each in another quarter of the slots,
// so that a node of a Cluster, which does not own all of them, gives itself away.
//
// The slots differ as intended whatever the prefix is: keys that differ in their last bits have checksums that differ
// in fixed bits, the uppermost two among them.
func (s *Store) shardProbe(n int) []any {
	key := func(n int) string { return s.cfg.KeyPrefix + "rl:proof:" + strconv.Itoa(n%4) }
	if s.sharded.Load() {
		return []any{1, key(n)}
	}
	return []any{2, key(0), key(2)}
}

// sendsElsewhere tells whether err is the answer of a Cluster's node that does not own the slot, which is no fault of
// it.
func (s *Store) sendsElsewhere(err error) bool {
	return s.cfg.Redirect != nil && parseRedirection(err) != nil
}

// classify names what went wrong. Nobody can follow a Cluster's redirections here unless Redirect is set.
func (s *Store) classify(err error) failure.Cause {
	c := CauseOf(err)
	if c == failure.CauseMoved && s.cfg.Redirect == nil {
		return failure.CauseSharded
	}
	return c
}

// isCrossSlot tells whether a server refused a script because its keys are in several slots. Nothing was executed.
func isCrossSlot(err error) bool { return isReply(err) && strings.Contains(err.Error(), "CROSSSLOT") }
