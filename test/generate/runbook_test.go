package generate_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestRunbook_ItsCommandsTellAnOutageOfTheServiceFromItsEnd(t *testing.T) {
	t.Parallel()
	page := kit.Read(t, "../../docs/runbooks/service-down.md")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("service-down.md has %d commands, want one for the replicas and one for a request", len(blocks))
	}
	listReplicas, sendRequest := blocks[0][1], blocks[1][1]

	s := start(t, `domain: shop
policies:
- {endpoint_id: ocr, match: {path_prefix: /ocr}, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 100, window: 1h}, fail_mode: fail_closed}
- {endpoint_id: search, match: {path_prefix: /search}, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 2, window: 1h}, fail_mode: fail_open}`)
	addresses := strings.NewReplacer("localhost:9901", s.envoy, "localhost:10000", s.addr)
	run := func(command string) string {
		return strings.TrimSpace(kit.Output(t, "sh", "-c", addresses.Replace(command)))
	}
	awaitReplica := func(flag string) {
		t.Helper()
		if !strings.Contains(page, "| `"+flag+"` |") {
			t.Errorf("service-down.md has no row for %s", flag)
		}
		labtest.Eventually(t, "a line that ends in "+flag, func() bool { return strings.HasSuffix(run(listReplicas), "::"+flag) })
	}

	awaitReplica("healthy")
	s.killService()
	awaitReplica("/failed_active_hc")
	if got, want := run(sendRequest), "HTTP/1.1 503 Service Unavailable"; got != want {
		t.Errorf("in the outage, the check prints %q, want %q", got, want)
	}
	s.wantUnavailable("/ocr", acme)
	s.want("200, 200, 429", "/search", acme)
	s.want("200", "/uncovered")

	s.service = kit.Service(t, s.service.GRPC, s.policies, s.redis)
	awaitReplica("healthy")
	if got, want := run(sendRequest), "HTTP/1.1 200 OK\r\nx-ratelimit-remaining: 99"; got != want {
		t.Errorf("after the outage, the check prints %q, want %q", got, want)
	}
	s.want("200 1", "/search", acme) // The requests of the outage were not charged.

	s.redis.Kill()
	awaitReplica("/degraded_active_hc")
}
