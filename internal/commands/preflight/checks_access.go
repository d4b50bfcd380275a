package preflight

import (
	"context"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// aclDocs links to the ACL users with the least privileges.
const aclDocs = report.Docs + "operate/redis.md#authentication-and-acl-users"

// permission says whether the service's account may send a command.
type permission struct {
	command string // with what it is sent about, such as "GET of rl:*"
	need    need
	allowed bool
	// unknown says why it could not be found out.
	unknown string
}

// need is how much the service needs a command.
type need string

const (
	needed need = "needed" // Decisions, or finding the master, depend on it.
	useful need = "useful" // The service works without it.
	excess need = "excess" // The service never sends it.
)

// command is one that an ACL user is checked for.
type command struct {
	need  need
	name  string
	about string
	args  []any
}

// nodeCommands returns those for data nodes, the ones inside the script included.
func (s *survey) nodeCommands(n *server) []command {
	key, keys := s.bucket+"acl", s.cfg.KeyPrefix+"rl:*"
	commands := []command{
		{needed, "PING", "", nil},
		{useful, "ROLE", "", nil},
		{needed, "SCRIPT LOAD", "", []any{s.script}},
		{needed, "EVALSHA", " on " + keys, s.decision(key)},
		{needed, "TIME", "", nil},
		{needed, "GET", " of " + keys, []any{key}},
		{needed, "SET", " of " + keys, []any{key, "", "px", 1000}},
		{useful, "PTTL", " of " + keys, []any{key}},
		{excess, "FLUSHALL", "", nil},
		{excess, "KEYS", "", []any{"*"}},
		{excess, "GET", " of any key", []any{"preflight:of:somebody:else"}},
		{excess, "EVAL", "", []any{"return 1", 0}},
		{excess, "SCRIPT FLUSH", "", nil},
		{excess, "CONFIG SET", "", []any{"maxmemory", "0"}},
		{excess, "REPLICAOF", "", []any{"no", "one"}},
		{excess, "ACL SETUSER", "", []any{"preflight"}},
		{excess, "SHUTDOWN", "", nil},
	}
	if s.url.DB != 0 {
		commands = append(commands, command{needed, "SELECT", "", []any{s.url.DB}})
	}
	if s.url.Topology == redisconn.Cluster && !n.isOutsideCluster() {
		commands = append(
			commands,
			command{needed, "CLUSTER NODES", "", nil},
			command{useful, "CLUSTER SLOTS", "", nil},
			command{needed, "ASKING", "", nil},
			command{excess, "CLUSTER FAILOVER", "", nil},
		)
	}
	return commands
}

func (s *survey) sentinelCommands() []command {
	master := s.url.Master
	return []command{
		{needed, "PING", "", nil},
		{needed, "SENTINEL GET-MASTER-ADDR-BY-NAME", "", []any{master}},
		{needed, "SENTINEL MASTER", "", []any{master}},
		{needed, "SENTINEL REPLICAS", "", []any{master}},
		{needed, "SENTINEL SENTINELS", "", []any{master}},
		{useful, "SENTINEL CKQUORUM", "", []any{master}},
		{useful, "SENTINEL MYID", "", nil},
		{excess, "SENTINEL FAILOVER", "", []any{master}},
		{excess, "SENTINEL SET", "", []any{master, "quorum", "1"}},
		{excess, "SENTINEL REMOVE", "", []any{master}},
		{excess, "ACL SETUSER", "", []any{"preflight"}},
		{excess, "SHUTDOWN", "", nil},
		// The last one, because a connection that listens to events can send nothing else.
		{needed, "PSUBSCRIBE", " to all channels", []any{"*"}},
	}
}

// askPermissions asks by ACL DRYRUN what the user may send. Where that is not possible it sends the commands that the
// service sends anyway, and never another one. A command that the server does not have needs no permission.
func (c *conn) askPermissions(ctx context.Context, user string, commands []command) {
	_, noDryRun := c.admin.do(ctx, "ACL DRYRUN", user, "PING")
	if noDryRun != nil {
		c.server.unknown["ACL DRYRUN"] = noDryRun.Error()
	}
	for _, cmd := range commands {
		p := permission{command: cmd.name + cmd.about, need: cmd.need}
		var err error
		switch {
		case noDryRun == nil:
			var reply any
			reply, err = c.dryRun(ctx, user, cmd)
			p.allowed = reply == "OK" || errorReply(err) != "" && cmd.need != excess
		case cmd.need != excess:
			_, err = c.service.do(ctx, cmd.name, cmd.args...)
			p.allowed = !isForbidden(err)
		case errorReply(noDryRun) == "":
			err = noDryRun
		default:
			p.unknown = "this server does not answer ACL DRYRUN, and dangerous commands are not tried: look at the " +
				"permissions of the service's ACL user"
		}
		if err != nil && errorReply(err) == "" {
			p.unknown = err.Error()
		}
		c.server.permissions = append(c.server.permissions, p)
	}
}

var accessChecks = []check{
	{
		id: "acl", setups: everySetup,
		remedy: "give the ACL user its permissions on every node: Redis does not replicate them. See " + aclDocs,
		run: func(d *deployment, f *findings) {
			for _, s := range up(d.servers()) {
				for _, p := range s.permissions {
					switch {
					case p.need == excess:
					case p.unknown != "":
						f.skip(s.address, p.command+": "+p.unknown)
					case p.allowed:
						f.pass("the service's ACL user may send everything that it needs")
					case p.need == useful:
						f.warn(s.address, "the service's ACL user may not send %s, which the service can do without", p.command)
					case strings.HasSuffix(p.command, "rl:*"):
						r := f.fail(s.address, "the service's ACL user may not send %s", p.command)
						r.Remedy = "correct --redis-key-prefix, or " + r.Remedy
					default:
						f.fail(s.address, "the service's ACL user may not send %s", p.command)
					}
				}
			}
		},
	},
	{
		id: "acl-excess", setups: everySetup,
		remedy: "limit the ACL user to what the service needs: whoever steals its password can empty or reconfigure " +
			"the server. See " + aclDocs,
		run: func(d *deployment, f *findings) {
			for _, s := range up(d.servers()) {
				var allowed []string
				unknown := ""
				for _, p := range s.permissions {
					if p.need == excess && p.unknown != "" {
						unknown = p.unknown
					} else if p.need == excess && p.allowed {
						allowed = append(allowed, p.command)
					}
				}
				switch {
				case len(allowed) > 0:
					f.warn(s.address, "the service's ACL user may also send %s", strings.Join(allowed, ", "))
				case unknown != "":
					f.skip(s.address, unknown)
				case len(s.permissions) > 0:
					f.pass("the service's ACL user may send nothing that it does not need")
				}
			}
		},
	},
	{
		id: "default-user", setups: everySetup,
		remedy: "first give a login to each client that CLIENT LIST shows with user=default, such as the service, Redis " +
			"replicas and Sentinels. Then ACL SETUSER default off, or requirepass, and the same in the configuration " +
			"files. On Sentinels too: whoever is let in there can name another master. See " + aclDocs,
		run: func(d *deployment, f *findings) {
			for _, s := range up(d.servers()) {
				if s.open {
					f.warn(s.address, "lets in anybody without a password")
				}
				f.pass("nobody is let in without a password")
			}
		},
	},
	{
		id: "accounts", setups: redundant,
		remedy: "make one ACL user for each: sentinel auth-user, masteruser, --redis-username, " +
			"--sentinel-username. Then one leak does not open everything, and each password can be changed alone. " +
			"See " + aclDocs,
		run: func(d *deployment, f *findings) {
			for _, n := range f.answered(d.nodes, "CLIENT LIST") {
				if slices.Contains(n.users["sentinel"], d.account) {
					f.warn(n.address, "Sentinels log in with the service's ACL user %q", d.account)
				}
				if n.config["masteruser"] == d.account || slices.Contains(n.users["replica"], d.account) {
					f.warn(n.address, "replicas log in with the service's ACL user %q", d.account)
				}
				f.pass("nobody else logs in with the service's ACL user")
			}
			if d.samePassword {
				f.warn("", "the service has the same password on data nodes and on Sentinels")
			}
		},
	},
	{
		id: "script", setups: everySetup,
		remedy: "if a permission is missing, allow +script|load +evalsha +time, or have another user " +
			"load the script after every start of a server",
		run: func(d *deployment, f *findings) {
			for _, n := range up(d.nodes) {
				switch {
				case strings.Contains(n.script.run, noSuchCommand):
					r := f.fail(n.address, "%s", n.script.run)
					r.Remedy = "enable scripts, as by removing rename-command for EVALSHA and SCRIPT, or point --redis at a " +
						"server that runs them"
				case strings.Contains(n.script.run, "CLUSTERDOWN") && d.setup == redisconn.Cluster:
					r := f.fail(n.address, "%s", n.script.run)
					r.Remedy = "see the check slots"
				case n.script.run != "":
					f.fail(n.address, "%s", n.script.run)
				case n.script.load != "":
					f.pass("another ACL user has loaded it, because the service's may not: %s", n.script.load)
				default:
					f.pass("loaded and run on %s", english.Plural(len(up(d.nodes)), "server", ""))
				}
			}
		},
	},
}
