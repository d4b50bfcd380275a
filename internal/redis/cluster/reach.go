package cluster

import "slices"

// ReachesMasters tells whether this process can use every master that others can use. A master that the Cluster has
// marked as failed does not count, unless there is no other.
func (s *Store) ReachesMasters() bool {
	r := s.routes.Load()
	if r == nil {
		return false
	}
	reachesAny := false
	for i, sh := range r.shards {
		switch {
		case r.counts[i] == 0:
		case sh.works():
			reachesAny = true
		case !s.hasFailedOwner(slices.Index(r.owners[:], uint16(i+1))):
			return false
		}
	}
	return reachesAny
}

// hasFailedOwner tells whether most masters agree that the owner of a slot is down.
func (s *Store) hasFailedOwner(slot int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.topology.nodes[s.topology.owners[slot].id].Is("fail")
}
