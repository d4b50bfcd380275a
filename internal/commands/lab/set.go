package lab

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Set is what all topologies have in common: nodes, and the network between them.
type Set struct {
	cfg     Config
	tls     *tls.Config // of clients; nil for plain text
	network *Network
	closing sync.Once
	closed  error

	mu    sync.Mutex
	nodes []*Node
}

// newSet starts nothing. What the default of Config.Replicas is depends on the kind of the set.
func newSet(cfg Config, replicas int) (*Set, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults(replicas)
	clientTLS, err := cfg.TLS.ClientConfig()
	if err != nil {
		return nil, err
	}
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil { // Redis changes its directory before it reads its users.
		return nil, fmt.Errorf("lab: %w", err)
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Set{cfg: cfg, tls: clientTLS, network: NewNetwork()}, nil
}

// Nodes are all nodes, data nodes and Sentinels, in the order in which they were started.
func (s *Set) Nodes() []*Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.nodes)
}

// Network cuts and slows down the connections between the nodes. Only a set with Config.Proxied obeys it.
func (s *Set) Network() *Network { return s.network }

// Node is the node of that name, data node or Sentinel; nil if there is none.
func (s *Set) Node(name string) *Node {
	nodes := s.Nodes()
	i := slices.IndexFunc(nodes, func(n *Node) bool { return n.name == name })
	if i < 0 {
		return nil
	}
	return nodes[i]
}

// ServiceLogin is the account of the service on data nodes; empty without Config.Secrets.
func (s *Set) ServiceLogin() Login { return s.login("ratelimit", (*Secrets).service) }

// OperatorLogin is the account that may do everything, everywhere; empty without Config.Secrets.
func (s *Set) OperatorLogin() Login { return s.login("operator", (*Secrets).operator) }

// operator is who this package's own clients log in as.
func (s *Set) operator() Login {
	if s.cfg.Secrets == nil {
		return Login{Password: s.cfg.Password}
	}
	return s.OperatorLogin()
}

func (s *Set) login(user string, password func(*Secrets) string) Login {
	if s.cfg.Secrets == nil {
		return Login{}
	}
	return Login{Username: user, Password: password(s.cfg.Secrets)}
}

// Close ends every process and every proxy, and returns when they are gone. The files stay. A second call does nothing
// and returns the same.
func (s *Set) Close() error {
	s.closing.Do(func() {
		nodes := s.Nodes()
		errs := make([]error, len(nodes))
		var ends sync.WaitGroup
		for i, n := range nodes {
			ends.Go(func() { errs[i] = n.close() })
		}
		ends.Wait()
		s.closed = errors.Join(append(errs, s.network.Close())...)
	})
	return s.closed
}

// open starts the nodes and waits for healthy, unless the configuration wants it unchecked. It closes the set if that
// does not work out.
func (s *Set) open(ctx context.Context, what string, build, healthy func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StartTimeout)
	defer cancel()
	err := build(ctx)
	if err == nil && !s.cfg.Unchecked {
		err = Await(ctx, what, healthy)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("lab: start %s: %w", what, err), s.Close())
	}
	return nil
}

// named are the nodes whose name starts like that, in the order of their numbers.
func (s *Set) named(prefix string) []*Node {
	return slices.DeleteFunc(s.Nodes(), func(n *Node) bool { return !strings.HasPrefix(n.name, prefix) })
}

// path is that of a file in the set's directory.
func (s *Set) path(name ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir}, name...)...)
}

// at is the node that announces the address; nil if there is none.
func (s *Set) at(addr string) *Node {
	for _, n := range s.Nodes() {
		if n.Addr() == addr {
			return n
		}
	}
	return nil
}

// Standalone is one server without replicas.
type Standalone struct{ *Set }

// StartStandalone starts a server and waits until it answers. Of Config, what concerns replicas, Sentinels and Clusters
// has no effect. If ctx ends first, nothing is left running.
func StartStandalone(ctx context.Context, cfg Config) (*Standalone, error) {
	cfg.MinReplicas = number(cfg.MinReplicas, 0)
	s, err := newSet(cfg, 0)
	if err != nil {
		return nil, err
	}
	t := &Standalone{Set: s}
	healthy := func(context.Context) error { return nil } // build has waited for its answer
	if err := s.open(ctx, "a server", t.build, healthy); err != nil {
		return nil, err
	}
	return t, nil
}

// Data is the server.
func (t *Standalone) Data() *Node { return t.Node(dataName(0)) }

// URL is the address as the service takes it, without credentials.
func (t *Standalone) URL() string {
	scheme := "redis"
	switch {
	case t.cfg.Unix:
		scheme = "unix"
	case t.tls != nil:
		scheme = "rediss"
	}
	return scheme + "://" + t.Data().Addr()
}

func (t *Standalone) build(ctx context.Context) error {
	_, err := t.run(ctx, dataName(0), t.dataRecipe(0))
	return err
}
