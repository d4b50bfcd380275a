//go:build timed

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Connections that say nothing must neither keep probes from the admin port nor, for longer than a few seconds, an
// Envoy from the service.
func TestServe_AnswersWhileSilentConnectionsUseUpItsFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a timeout of 5 s")
	}
	s := startServe(t, []string{openFiles + "=200"}, "--policies", policyFile(t, mesh))
	start := time.Now()
	connect(t, s.GRPC, 210)
	connect(t, s.Admin, 110)
	for range 3 {
		if code, _ := s.get(t, "/healthz"); code != http.StatusOK {
			t.Errorf("GET /healthz = %d, want 200", code)
		}
	}
	if took := time.Since(start); took >= 5*time.Second {
		t.Errorf("probes wait %v, until the silent connections are closed", took)
	}
	mustDecide(t, dial(t, s.GRPC, nil), "pdftalk.ingest", tenant, "ALLOWED")
}

// OpenTelemetry gives up an export after ten seconds. Neither requests nor the stop wait for that.
func TestServe_WaitsForNoCollector(t *testing.T) {
	hanging, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hanging.Close()
	s := startServe(t, []string{
		"OTEL_TRACES_EXPORTER=otlp", "OTEL_EXPORTER_OTLP_ENDPOINT=http://" + hanging.Addr().String(),
		"OTEL_BSP_MAX_QUEUE_SIZE=20", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=10",
	}, "--policies", policyFile(t, mesh))
	conn := dial(t, s.GRPC, nil)
	decide := func() {
		for range 50 {
			mustDecide(t, conn, "elsewhere", tenant, "ALLOWED")
		}
	}
	began := time.Now()
	decide()
	export, err := hanging.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer export.Close()
	decide() // while the export hangs and the queue is full
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.exited(t)
	if took := time.Since(began); took > 8*time.Second {
		t.Errorf("a hundred requests and the stop took %v", took)
	}
}

// The service knows one Sentinel at the start. It loses the master and a Sentinel, and must decide at the next master. The
// accounts have only the permissions that the documentation asks for.
func TestServe_FollowsTheMasterOfSentinels(t *testing.T) {
	secrets := lab.NewSecrets()
	set := labtest.NewSentinel(t, lab.Config{Secrets: secrets})
	data, sentinels := set.ServiceLogin(), set.SentinelLogin()
	s := startServe(t, []string{
		"RATELIMIT_REDIS_PASSWORD=" + data.Password, "RATELIMIT_SENTINEL_PASSWORD=" + sentinels.Password,
	}, "--policies", policyFile(t, mesh), "--redis", set.URL(),
		"--redis-username", data.Username, "--sentinel-username", sentinels.Username, "--budget", "2s")
	conn := dial(t, s.GRPC, nil)
	s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")
	showsBucket(t, data, tenant, "--redis", set.URL(), "--sentinel-username", sentinels.Username,
		"--sentinel-password-file", passwordFile(t, sentinels.Password))

	old, err := set.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range []*lab.Node{old, set.Sentinels()[0]} {
		if err := node.Freeze(); err != nil {
			t.Fatal(err)
		}
	}
	line := s.awaitLog(t, map[string]any{"message": "another master decides", "from": old.Addr()})
	s.await(t, "a decision at the new master", func(ctx context.Context) error {
		got, err := ask(ctx, conn, "pdftalk.ingest", "other")
		if err == nil && decision(got) != "ALLOWED" && decision(got) != "RATE_LIMITED" {
			t.Errorf("an answer outside the table: %v", got)
		}
		return err
	})
	var state struct {
		Redis     struct{ Address string }
		Sentinels struct{ Master string }
	}
	if _, text := s.get(t, "/state"); json.Unmarshal([]byte(text), &state) != nil ||
		state.Redis.Address != line["to"] || state.Sentinels.Master != line["to"] {
		t.Errorf("/state shows another master than %v:\n%s", line["to"], text)
	}
	s.awaitMetric(t, "ratelimit_store_master_changes_total", 1)
	s.search(t, tenant, data.Password, sentinels.Password)
}

// The service knows one node at the start. When a master dies, the other slots must be decided all the time, and its own
// at the next master.
func TestServe_DecidesInACluster(t *testing.T) {
	secrets := lab.NewSecrets()
	set := labtest.NewCluster(t, lab.Config{Secrets: secrets, RedisLines: []string{"cluster-require-full-coverage no"}})
	login := set.ServiceLogin()
	s := startServe(t, []string{"RATELIMIT_REDIS_PASSWORD=" + login.Password}, "--policies", policyFile(t, mesh),
		"--redis", "cluster://"+set.Nodes()[0].Addr(), "--redis-username", login.Username, "--budget", "2s")
	conn := dial(t, s.GRPC, nil)
	decided := func(tenant string) bool {
		got, err := ask(t.Context(), conn, "pdftalk.ingest", tenant)
		return err == nil && decision(got) == "ALLOWED"
	}
	labtest.Eventually(t, "every slot is served", func() bool {
		var state struct {
			Cluster struct {
				Slots int `json:"slots_owned"`
			}
		}
		_, text := s.get(t, "/state")
		return json.Unmarshal([]byte(text), &state) == nil && state.Cluster.Slots == 16384 && decided("first")
	})
	showsBucket(t, login, "first", "--redis", set.URL())
	master, err := labtest.SlotOwner(t.Context(), set, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := master.Kill(); err != nil {
		t.Fatal(err)
	}
	allowed, refused := 0, 0
	next := 0
	s.await(t, "a hundred tenants in a row to be decided", func(ctx context.Context) error {
		for row := range 100 {
			next++
			if !decided(fmt.Sprint("tenant-", next)) {
				refused++
				return fmt.Errorf("the %d. was refused", row)
			}
			allowed++
		}
		if refused == 0 {
			return fmt.Errorf("nobody has noticed the dead master yet")
		}
		return ctx.Err()
	})
	if allowed == 100 {
		t.Error("no tenant was decided while one of three masters was away")
	}
	s.search(t, login.Password)
}

// What a browser does with the page is tested in tools/trial.
func TestStatusPage_SaysTheSameAsStateAndLog(t *testing.T) {
	redis := labtest.NewServer(t, lab.Config{})
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", redis.URL(), "--budget", "2s")
	s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
	if _, page := s.get(t, "/"); !strings.Contains(page, "Limits are enforced") {
		t.Errorf("the page does not say that limits are enforced:\n%s", page)
	}
	redis.Kill()
	const text = "Redis is unavailable: each policy follows its fail mode"
	const why = "Redis cannot be reached. It is not running, its address is wrong, or a firewall is in between."
	s.awaitLog(t, map[string]any{"level": "error", "message": text, "why": why})
	_, state := s.get(t, "/state")
	_, page := s.get(t, "/")
	for _, want := range []string{text, why} {
		if !strings.Contains(state, want) || !strings.Contains(page, want) {
			t.Errorf("the page or /state does not say %q", want)
		}
	}
	for _, want := range []string{"Now, without Redis", "Denies requests", "Allows 3 per hour in each replica"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page does not say %q:\n%s", want, page)
		}
	}
	if strings.Contains(page, "NaN") {
		t.Error("a coordinate of the plot is not a number")
	}
}
