package preflight

import (
	"cmp"
	"context"
	"slices"
	"strings"
)

// Sentinels and replicas send some commands only in a failover, so a missing permission does not show before one.
// This file asks for those permissions. checks_grants.go judges the answers.

// grant is what ACL DRYRUN says about a user and a command. The zero value is that it did not say.
type grant uint8

const (
	granted grant = 1 + iota
	refused       // The user lacks the permission, or does not exist.
	missing       // The command is disabled or renamed.
)

// attempt is a command, without its arguments, that an ACL user sends.
type attempt struct{ user, command string }

// voteCommand is how a Sentinel asks another one whether the master is down, and for its vote.
const voteCommand = "SENTINEL IS-MASTER-DOWN-BY-ADDR"

// roleChange is the transaction with which a Sentinel promotes a replica, or points it at the new master.
var roleChange = []command{
	{name: "MULTI"},
	{name: "SLAVEOF", args: []any{"no", "one"}},
	{name: "CONFIG REWRITE"},
	{name: "CLIENT KILL", args: []any{"type", "normal"}},
	{name: "EXEC"},
}

// askSentinelGrants asks what the Sentinels that are connected to the server may send there.
func (c *conn) askSentinelGrants(ctx context.Context) {
	for _, user := range c.server.users["sentinel"] {
		if c.server.isSentinel {
			c.askGrant(ctx, user, command{name: voteCommand, args: []any{"host", 0, 0, "*"}})
			continue
		}
		for _, cmd := range roleChange {
			c.askGrant(ctx, user, cmd)
		}
		c.askGrant(ctx, user, command{name: "REPLICAOF", args: []any{"no", "one"}})
	}
}

// askReplicationGrants asks each node whether the others of its group may replicate from it. Their users are known only
// after all nodes have answered.
func (s *survey) askReplicationGrants(ctx context.Context, d *deployment) {
	users := map[*server][]string{}
	for _, g := range d.groups() {
		for _, n := range g.members() {
			users[n] = g.followerUsers(n)
		}
	}
	each(d.nodes, func(n *server) {
		if len(users[n]) == 0 || n.unknown["ACL DRYRUN"] != "" {
			return
		}
		c := s.connect(ctx, n)
		if c == nil {
			return
		}
		defer c.close()
		for _, user := range users[n] {
			c.askGrant(ctx, user, command{name: "PSYNC", args: []any{"?", -1}})
		}
	})
}

// followerUsers returns the ACL users with which the other members would log in at n, as far as they are known.
func (g group) followerUsers(n *server) []string {
	var users []string
	for _, other := range g.members() {
		if user := other.masterUser(); other != n && user != "" && !slices.Contains(users, user) {
			users = append(users, user)
		}
	}
	return users
}

// masterUser returns the ACL user with which a node logs in at its master. It is empty if that is unknown.
func (s *server) masterUser() string {
	if s.err != "" || s.unknown["CONFIG GET"] != "" {
		return ""
	}
	return cmp.Or(s.config["masteruser"], "default")
}

func (c *conn) askGrant(ctx context.Context, user string, cmd command) {
	if c.server.unknown["ACL DRYRUN"] != "" {
		return
	}
	reply, err := c.dryRun(ctx, user, cmd)
	switch a := (attempt{user, cmd.name}); {
	case reply == "OK":
		c.server.grants[a] = granted
	case err == nil, strings.HasPrefix(errorReply(err), "ERR User '"):
		c.server.grants[a] = refused
	case strings.HasPrefix(errorReply(err), "ERR Command '"):
		c.server.grants[a] = missing
	default:
		c.server.unknown["ACL DRYRUN"] = err.Error()
	}
}

// dryRun asks whether the user may send the command, without running it.
func (c *conn) dryRun(ctx context.Context, user string, cmd command) (any, error) {
	args := []any{user}
	for word := range strings.FieldsSeq(cmd.name) {
		args = append(args, word)
	}
	return c.admin.do(ctx, "ACL DRYRUN", append(args, cmd.args...)...)
}

// refuses tells whether the server is known to refuse the command to the user.
func (s *server) refuses(user, command string) bool {
	return s.grants[attempt{user, command}] == refused
}
