package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	xds "github.com/envoyproxy/go-control-plane/pkg/server/v3"
	configv3 "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/grpc"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// trickle makes 20 calls per second until the test ends. Each must get an answer.
func (s *service) trickle(t *testing.T) {
	conn := dial(t, s.GRPC, nil)
	var calling sync.WaitGroup
	calling.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); t.Context().Err() == nil; <-tick {
			if _, err := ask(t.Context(), conn, "pdftalk.ingest", "bystander"); err != nil && t.Context().Err() == nil {
				t.Errorf("a call fails: %v", err)
			}
		}
	})
	t.Cleanup(calling.Wait)
}

// decisions returns those for six requests of a tenant to each policy of mesh.
func (s *service) decisions(t *testing.T, tenant string) (all string) {
	conn := dial(t, s.GRPC, nil)
	defer conn.Close()
	for _, endpoint := range []string{"pdftalk.ingest", "resumint.tailor"} {
		for range 6 {
			got, err := ask(t.Context(), conn, endpoint, tenant)
			kit.Check(t, err)
			all += fmt.Sprint(decision(got), " ")
		}
	}
	return all
}

// Each repair also changes a limit, and keeps the size and the modification time of the file.
func TestServe_DecidesLikeANewReplicaAfterAFaultOfItsFiles(t *testing.T) {
	t.Parallel()
	write := func(path, text string) error {
		return errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
	}
	for name, fault := range map[string]func(file string) error{
		"an invalid limit":    func(file string) error { return write(file, strings.Replace(mesh, "limit: 2", "limit: x", 1)) },
		"half a file":         func(file string) error { return write(file, mesh[:strings.Index(mesh, "{key")]) },
		"an empty file":       func(file string) error { return write(file, "") },
		"a duplicate":         func(file string) error { return write(file+".yaml", mesh) },
		"a link to nowhere":   func(file string) error { return os.Symlink("missing", file+".yaml") },
		"a deleted file":      os.Remove,
		"a deleted directory": func(file string) error { return os.RemoveAll(filepath.Dir(file)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := policyFile(t, mesh)
			dir := filepath.Dir(file)
			kit.Check(t, write(file, mesh))
			s := startServe(t, nil, "--policies", dir)
			s.trickle(t)
			kit.Check(t, fault(file))
			s.awaitLog(t, map[string]any{"message": "policy fault"})

			kit.Check(t, errors.Join(os.RemoveAll(file+".yaml"), os.MkdirAll(dir, 0o700)))
			kit.Check(t, write(file, strings.Replace(mesh, "limit: 2", "limit: 4", 1)))
			want, attempts := startServe(t, nil, "--policies", dir).decisions(t, tenant), 0
			s.await(t, "the decisions of a new replica", func(context.Context) error {
				attempts++
				if got := s.decisions(t, fmt.Sprint("tenant", attempts)); got != want {
					return fmt.Errorf("got %s, want %s", got, want)
				}
				if _, page := s.get(t, "/policies"); strings.Contains(page, "last_error") {
					return fmt.Errorf("/policies shows %s", page)
				}
				return nil
			})
		})
	}
}

// startControlPlane runs the xDS server of go-control-plane. Publish gives the domain mesh a rule for each key, or
// removes all domains.
func startControlPlane(t *testing.T) (env []string, publish func(keys ...string)) {
	snapshots, server := cache.NewSnapshotCache(false, cache.IDHash{}, nil), grpc.NewServer()
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(server, xds.NewServer(t.Context(), snapshots, nil))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	kit.Check(t, err)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	env = []string{
		"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + listener.Addr().String(), "USE_STATSD=false",
		"REDIS_URL=" + kit.Redis(t).Addr(), "USE_PROMETHEUS=true",
	}
	return env, func(keys ...string) {
		config := &configv3.RateLimitConfig{Name: "mesh", Domain: "mesh"}
		for _, key := range keys {
			config.Descriptors = append(config.Descriptors, &configv3.RateLimitDescriptor{Key: key})
		}
		var resources []types.Resource
		if len(keys) > 0 {
			resources = append(resources, config)
		}
		snapshot, err := cache.NewSnapshot(fmt.Sprint(keys), map[resource.Type][]types.Resource{resource.RateLimitConfigType: resources})
		kit.Check(t, err)
		kit.Check(t, snapshots.SetSnapshot(t.Context(), "default", snapshot))
	}
}

func TestServe_IsNotReadyWhileItsOnlyDomainIsRefused(t *testing.T) {
	t.Parallel()
	env, publish := startControlPlane(t)
	publish("user", "user")
	s, port := launchPeer(t, env...)
	forced, _ := startPeer(t, append(env, "FORCE_START_WITHOUT_INITIAL_CONFIG=true")...)
	for _, replica := range []*service{s, forced} {
		replica.awaitLog(t, map[string]any{"message": "policy fault"})
		if got, err := ask(t.Context(), dial(t, replica.GRPC, nil), "pdftalk.ingest", tenant); err == nil {
			t.Errorf("the answer is %v, want an error, so that Envoy's fail mode applies", got)
		}
		if _, page := replica.get(t, "/"); !strings.Contains(page, "xDS resource mesh") || strings.Contains(page, "are allowed") {
			t.Errorf("the status page must show the mistake, and not say that requests are allowed:\n%s", page)
		}
	}
	if code, _ := fetch(t, http.MethodGet, "http://"+port+"/healthcheck", ""); code != http.StatusInternalServerError {
		t.Errorf("/healthcheck answers %d, want 500", code)
	}
	publish("user")
	s.await(t, "the probe to succeed", lab.HTTPOK("http://"+port+"/healthcheck"))
}

func TestServe_IsReadyIfTheControlPlaneHasNoRules(t *testing.T) {
	t.Parallel()
	env, publish := startControlPlane(t)
	publish()
	s, _ := startPeer(t, env...)
	mustDecide(t, dial(t, s.GRPC, nil), "pdftalk.ingest", tenant, "ALLOWED")
}
