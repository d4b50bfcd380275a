package preflight

import (
	"slices"
	"strings"
)

// checkRoleChange judges whether the Sentinels may promote a replica, and point the other nodes at it.
func checkRoleChange(d *deployment, f *findings) {
	for _, g := range d.groups() {
		certain := d.everySuccessor(g, func(next *server) bool {
			return !mayChangeRole(next) || d.losesReplicas(g, next, mayChangeRole)
		})
		for _, n := range g.members() {
			if strings.HasPrefix(n.unknown["CONFIG GET"], noSuchCommand) { // This shows without ACL DRYRUN too.
				warnOfMissingCommand(f, n, "CONFIG REWRITE")
			}
			for _, user := range sentinelUsers(f, n) {
				checkRoleChangeBy(f, n, user, certain && !mayChangeRole(n))
			}
		}
	}
}

func checkRoleChangeBy(f *findings, n *server, user string, certain bool) {
	var commands, rules []string
	for _, cmd := range roleChange {
		switch n.grants[attempt{user, cmd.name}] {
		case granted:
		case missing:
			warnOfMissingCommand(f, n, cmd.name)
		case refused:
			commands, rules = append(commands, cmd.name), append(rules, aclRule(cmd.name))
		}
	}
	if len(commands) > 0 {
		r := f.outage(certain, n.address, "the Sentinels' ACL user %q may not send %s, which they use to change the role "+
			"of this node in a failover", user, strings.Join(commands, ", "))
		r.Remedy = "give that user " + strings.Join(rules, " ") + " on every data node. See " + aclDocs
	}
}

// warnOfMissingCommand only warns, because a Sentinel does not tell whether it knows the command by another name.
func warnOfMissingCommand(f *findings, n *server, command string) {
	name, _, _ := strings.Cut(command, " ")
	r := f.warn(n.address, "has no %s, which Sentinels use to change its role in a failover", name)
	r.Remedy = "remove its rename-command from redis.conf, and restrict it by ACL instead. A command with a new name " +
		"works if every Sentinel has sentinel rename-command for it"
}

// mayChangeRole is false only if it is certain that no Sentinel can change the role of the node.
func mayChangeRole(n *server) bool {
	return anySentinel(n, func(user string) bool {
		switch {
		case n.refuses(user, "SLAVEOF") && n.refuses(user, "REPLICAOF"): // sentinel rename-command can swap the two.
			return false
		case n.grants[attempt{user, "MULTI"}] != granted: // Outside a transaction, no other error stops SLAVEOF.
			return true
		default:
			return !n.refuses(user, "CONFIG REWRITE") && !n.refuses(user, "CLIENT KILL") && !n.refuses(user, "EXEC")
		}
	})
}

// checkVotes judges whether the Sentinels may ask each other for votes. SENTINEL CKQUORUM counts all that answer PING.
func checkVotes(d *deployment, f *findings) {
	votes := d.totalSentinels() + 1 // A Sentinel that refuses the others can still vote for itself.
	for _, s := range up(d.sentinels) {
		if !anySentinel(s, func(user string) bool { return !s.refuses(user, voteCommand) }) {
			votes--
		}
	}
	electable := slices.ContainsFunc(up(d.sentinels), func(s *server) bool { return votes >= d.failoverNeeds(s) })
	for _, s := range up(d.sentinels) {
		for _, user := range sentinelUsers(f, s) {
			if s.refuses(user, voteCommand) {
				r := f.outage(!electable, s.address, "gives the other Sentinels no vote for a failover: their ACL user %q "+
					"may not send %s", user, voteCommand)
				r.Remedy = "give that user " + aclRule(voteCommand) + " on every Sentinel. See " + aclDocs
			}
		}
	}
}

// checkReplicationUsers judges whether the nodes of a group could follow each other once their roles have changed.
func checkReplicationUsers(d *deployment, f *findings, g group) {
	if g.master == nil || len(g.replicas) == 0 {
		return
	}
	members := f.answered(g.members(), "CONFIG GET")
	if users := tally(members, (*server).masterUser); len(users) > 1 {
		r := f.warn(g.address, "masteruser differs among this master and its replicas: %s", strings.Join(users, ", "))
		r.Remedy = "set the same masteruser and masterauth on every data node. The master needs them too, because it " +
			"returns as a replica"
	}
	members = f.answered(members, "ACL DRYRUN")
	if len(members) == 0 || len(f.answered([]*server{g.master}, "CLIENT LIST")) == 0 {
		return
	}
	// The setting can mislead: Redis ignores it without masterauth, and a provider may hide it.
	confirmed := func(n *server) bool { return slices.Contains(g.master.users["replica"], n.masterUser()) }
	if !slices.ContainsFunc(members, confirmed) {
		f.skip(g.address, "CLIENT LIST shows no replica that has logged in as masteruser, so that user is not checked")
		return
	}
	certain := d.everySuccessor(g, func(next *server) bool {
		return d.losesReplicas(g, next, func(r *server) bool {
			return !confirmed(r) || !next.refuses(r.masterUser(), "PSYNC")
		})
	})
	for _, n := range members {
		for _, user := range g.followerUsers(n) {
			if n.refuses(user, "PSYNC") {
				r := f.outage(certain, n.address, "as a master, it refuses replicas that log in as %q: that ACL user is "+
					"missing, or may not send PSYNC", user)
				r.Remedy = "check masteruser, and create that user with +psync +replconf +ping on every data node. See " + aclDocs
			}
		}
	}
}

// sentinelUsers returns the ACL users of the Sentinels at a server. It reports a skip if their grants are unknown.
func sentinelUsers(f *findings, s *server) []string {
	if len(f.answered([]*server{s}, "ACL DRYRUN", "CLIENT LIST")) == 0 {
		return nil
	}
	if len(s.users["sentinel"]) == 0 {
		f.skip(s.address, "CLIENT LIST shows no Sentinel, so the Sentinels' ACL user is not known")
	}
	return s.users["sentinel"]
}

// anySentinel tells whether one of the Sentinels' ACL users at a server may do something. It is true if none is known.
func anySentinel(s *server, may func(user string) bool) bool {
	return len(s.users["sentinel"]) == 0 || slices.ContainsFunc(s.users["sentinel"], may)
}

// aclRule returns the rule that allows a command, such as +config|rewrite.
func aclRule(command string) string {
	return "+" + strings.ToLower(strings.ReplaceAll(command, " ", "|"))
}
