//go:build slow

package connect_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// dropInVariables are those of envoyproxy/ratelimit, by our flags. Its variables for TLS are for the Sentinels too.
var dropInVariables = map[string]string{
	"redis-tls": "REDIS_TLS", "redis-ca": "REDIS_TLS_CACERT", "redis-any-name": "REDIS_TLS_SKIP_HOSTNAME_VERIFICATION",
	"redis-cert": "REDIS_TLS_CLIENT_CERT", "redis-key": "REDIS_TLS_CLIENT_KEY", "redis-key-prefix": "CACHE_KEY_PREFIX",
	"redis-password": "REDIS_AUTH", "sentinel-password": "REDIS_SENTINEL_AUTH",
}

// environment turns settings like "redis=URL redis-tls=true" into variables. Of two with one name, the last counts.
func environment(t *testing.T, settings string, isDropIn bool) (env []string) {
	values := map[string]string{}
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		values[name] = value
	}
	for name, value := range values {
		switch {
		case value == "":
		case isDropIn && name == "redis":
			kind, url, _ := strings.Cut(value, "://")
			if hosts, master, _ := strings.Cut(url, "/"); kind == "sentinel" {
				url = master + "," + hosts
			}
			env = append(env, "REDIS_TYPE="+strings.Replace(kind, "redis", "single", 1), "REDIS_URL="+url)
		case isDropIn && name == "redis-password" && values["redis-username"] != "":
			env = append(env, "REDIS_AUTH="+values["redis-username"]+":"+value)
		case isDropIn && dropInVariables[name] != "":
			env = append(env, dropInVariables[name]+"="+value)
		default:
			env = append(env, "RATELIMIT_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
		}
	}
	if !isDropIn {
		return append(env, "RATELIMIT_POLICIES="+kit.TempFile(t, "policies.yaml", policies))
	}
	dir := t.TempDir()
	kit.Write(t, dir+"/config/shop.yaml", `{domain: shop, descriptors: [{key: tenant, rate_limit: {unit: second, requests_per_unit: 1000}}]}`)
	return append(env, "RUNTIME_ROOT="+dir, "REDIS_SOCKET_TYPE=tcp", "USE_STATSD=false")
}

type result struct{ Check, Status, Reason, Remedy string }

// preflight returns the failed results, and checks that the exit code agrees with them.
func preflight(t *testing.T, env []string, timeout string) (failed []result) {
	cmd := exec.CommandContext(t.Context(), kit.Binary(t), "preflight", "--json", "--calls=5", "--budget=1m", "--timeout="+timeout)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = env, &stderr
	out, exit := cmd.Output()
	var found struct{ Results []result }
	if err := json.Unmarshal(out, &found); err != nil {
		t.Fatalf("preflight prints no report: %v, %v\n%s", exit, err, &stderr)
	}
	for _, r := range found.Results {
		if r.Status == "fail" {
			failed = append(failed, r)
		}
	}
	if cmd.ProcessState.ExitCode() != min(len(failed), 1) {
		t.Errorf("preflight ends with %v, after the failures %+v", exit, failed)
	}
	return failed
}

type replica struct {
	*lab.Process

	t      *testing.T
	admin  string
	client rlsv3.RateLimitServiceClient
}

func startReplica(t *testing.T, settings string, isDropIn bool) *replica {
	address, admin := kit.Address(t), kit.Address(t)
	c := lab.Command{Path: kit.Binary(t), Env: environment(t, settings+" budget=500ms drain-delay=0s", isDropIn)}
	if isDropIn {
		c.Env = append(c.Env, "GRPC_HOST=127.0.0.1", "GRPC_PORT="+kit.Port(address), "DEBUG_HOST=127.0.0.1",
			"DEBUG_PORT="+kit.Port(admin), "HOST=127.0.0.1", "PORT="+kit.Port(kit.Address(t)))
	} else {
		c.Args = []string{"serve", "--grpc", address, "--admin", admin}
	}
	p := kit.Start(t, c)
	kit.AwaitReady(t, p, lab.HTTPOK("http://"+admin+"/summary"))
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	kit.Check(t, err)
	t.Cleanup(func() { conn.Close() })
	return &replica{Process: p, t: t, admin: admin, client: rlsv3.NewRateLimitServiceClient(conn)}
}

// charge sends requests for enough tenants to reach each master of a Cluster. It fails unless Redis decides them all.
func (r *replica) charge(ctx context.Context) error {
	const tenants = 12
	decided := func() float64 { return kit.Metrics(r.t, r.admin).Sum("ratelimit_decisions_total", `reason="ALLOWED"`) }
	before := decided()
	for tenant := range tenants {
		_, err := r.client.ShouldRateLimit(ctx, &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: []*commonv3.RateLimitDescriptor{
			{Entries: []*commonv3.RateLimitDescriptor_Entry{{Key: "tenant", Value: fmt.Sprint(tenant)}}},
		}})
		if err != nil {
			return err
		}
	}
	if decided() != before+tenants {
		return errors.New("some requests were decided without Redis")
	}
	return nil
}

// advice returns what the status page says about an outage, or "".
func (r *replica) advice() string {
	var page summary.Summary
	kit.Check(r.t, json.Unmarshal([]byte(kit.Page(r.t, r.admin, "/summary")), &page))
	for _, p := range page.Problems {
		if p.Kind == "without_redis" {
			return p.Why + " " + p.Remedy
		}
	}
	return ""
}

// awaitAdvice sends requests, which must fail, until the advice has a text. It returns what stands before that text.
func (r *replica) awaitAdvice(text string) (before string) {
	kit.Await(r.t, labtest.Timeout, "advice with "+text, func(ctx context.Context) error {
		if r.charge(ctx) == nil {
			r.t.Fatal("the service can charge")
		}
		var found bool
		if before, _, found = strings.Cut(r.advice(), text); !found {
			return fmt.Errorf("the page says %q", before)
		}
		return nil
	})
	return before
}
