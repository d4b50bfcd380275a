package lab

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"time"
)

// MasterName is what the Sentinels of this package call the master.
const MasterName = "mymaster"

// None stands for a number of zero in a Config, where 0 is the default.
const None = -1

// Config says what to start. Dir is required; the zero value of everything else is a healthy default.
type Config struct {
	// Dir takes configuration files and logs; it is made if it is not there. It stays after Close.
	Dir string
	// Server is the program, run as a Sentinel too; the default is redis-server on PATH.
	Server string
	// StartTimeout is how long a set may take to become healthy; the default is 60 s.
	StartTimeout time.Duration

	// Masters are those of a Cluster; the default is 3, which is the least.
	Masters int
	// Replicas are the master's, 2 by default, or each master's in a Cluster, 1 by default. None means none.
	Replicas int
	// Sentinels watch the master; the default is 3.
	Sentinels int
	// Quorum is how many of them must miss the master; the default is their majority.
	Quorum int

	// DownAfter is how long the master is silent before a Sentinel misses it; the default is 1500 ms. A Sentinel
	// reconnects once a second: with a shorter time, it may take its first second with a new master for silence.
	DownAfter time.Duration
	// FailoverTimeout is Sentinel's; the default is 10 s.
	FailoverTimeout time.Duration
	// NodeTimeout is a Cluster's; the default is 1 s.
	NodeTimeout time.Duration
	// MinReplicas is min-replicas-to-write. The default is that of deploy/redis: 1 with two replicas or more under
	// Sentinels, else none, because the loss of the only one would stop the master.
	MinReplicas int

	// RedisLines are put at the end of every data node's configuration, where they override what stands above.
	RedisLines []string
	// SentinelLines are put at the end of every Sentinel's.
	SentinelLines []string
	// NodeLines are put at the end of the configuration of the node with that name, such as "redis-1".
	NodeLines map[string][]string

	// Secrets turn on the accounts of deploy/redis/*.acl; nil lets anybody do everything without a password.
	Secrets *Secrets
	// Password is what the default user needs in a set without Secrets; the default is none.
	Password string
	// Users are further accounts of every node, as an ACL file has them: "user ops on >secret ~* +@all".
	Users []string
	// TLS makes every node speak it, and nothing else; nil is plain text.
	TLS *Certificates
	// Addr is the host:port at which the first data node listens; the default is a free one of 127.0.0.1.
	Addr string
	// Unix makes a standalone server listen at a socket file, and nowhere else.
	Unix bool
	// Proxied puts a proxy in front of every node, so that Network can cut and slow down connections. Linux only: nodes
	// are told apart by their source address in 127.0.0.0/8. The proxy of a dead node accepts connections, and resets
	// them at once.
	Proxied bool
	// Unchecked returns once every process answers, without waiting for health: for sets that are meant to be unhealthy.
	Unchecked bool
}

// Validate returns all faults at once.
func (c Config) Validate() error {
	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("lab: a directory is required"))
	}
	for _, n := range []struct {
		name         string
		value, least int
	}{
		{"masters", c.Masters, 0},
		{"replicas", c.Replicas, None},
		{"sentinels", c.Sentinels, 0},
		{"quorum", c.Quorum, 0},
		{"minimum of replicas", c.MinReplicas, None},
	} {
		if n.value < n.least {
			errs = append(errs, fmt.Errorf("lab: %s must be at least %d", n.name, n.least))
		}
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"start timeout", c.StartTimeout},
		{"down-after", c.DownAfter},
		{"failover timeout", c.FailoverTimeout},
		{"node timeout", c.NodeTimeout},
	} {
		if d.value < 0 || d.value%time.Millisecond != 0 {
			errs = append(errs, fmt.Errorf("lab: %s must be whole milliseconds", d.name))
		}
	}
	return errors.Join(errs...)
}

// withDefaults fills in what does not depend on the kind of the set, but for replicas.
func (c Config) withDefaults(replicas int) Config {
	c.Server = cmp.Or(c.Server, "redis-server")
	c.StartTimeout = cmp.Or(c.StartTimeout, time.Minute)
	c.Masters = cmp.Or(c.Masters, 3)
	c.Replicas = number(c.Replicas, replicas)
	c.Sentinels = cmp.Or(c.Sentinels, 3)
	c.Quorum = cmp.Or(c.Quorum, c.Sentinels/2+1)
	c.DownAfter = cmp.Or(c.DownAfter, 1500*time.Millisecond)
	c.FailoverTimeout = cmp.Or(c.FailoverTimeout, 10*time.Second)
	c.NodeTimeout = cmp.Or(c.NodeTimeout, time.Second)
	return c
}

// number resolves None and the default of a count.
func number(n, otherwise int) int {
	if n == None {
		return 0
	}
	return cmp.Or(n, otherwise)
}

// Login is an account of a Redis server; the zero value logs nobody in.
type Login struct {
	Username, Password string
}

// String hides the password.
func (l Login) String() string { return l.Username }

// GoString hides the password.
func (l Login) GoString() string { return fmt.Sprintf("lab.Login{%q}", l.Username) }

// Secrets are the passwords of the accounts that deploy/redis/*.acl names.
type Secrets struct {
	// Service is that of "ratelimit" on data nodes, SentinelService that of "ratelimit" on Sentinels.
	Service, SentinelService string
	// Replication is that of replicas at their master.
	Replication string
	// Sentinel is that of Sentinels on data nodes, Peer that of Sentinels among each other.
	Sentinel, Peer string
	// Operator is that of the account that may do everything, on both.
	Operator string
}

// NewSecrets makes up a password for each account.
func NewSecrets() *Secrets {
	return &Secrets{
		Service: rand.Text(), SentinelService: rand.Text(), Replication: rand.Text(),
		Sentinel: rand.Text(), Peer: rand.Text(), Operator: rand.Text(),
	}
}

// String hides the passwords.
func (s *Secrets) String() string { return "[secrets]" }

// GoString hides the passwords.
func (s *Secrets) GoString() string { return s.String() }

func (s *Secrets) service() string         { return s.Service }
func (s *Secrets) sentinelService() string { return s.SentinelService }
func (s *Secrets) operator() string        { return s.Operator }
