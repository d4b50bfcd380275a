//go:build controlplane

package kubernetes_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// console opens the pages as the guide does. Prometheus gets only the metrics, and other pods get nothing.
func (s *site) console(t *testing.T) {
	s.run(t, `k rollout status deployment/ratelimit-console; k wait pod/prometheus --for condition=Ready --timeout 3m`)
	const scrape = `k exec prometheus -- wget -qO- http://ratelimit-console:9092`
	// The console has no probe, and port-forward ends if it finds nothing listening.
	s.await(t, `[[ $(`+scrape+`/metrics) == *'ratelimit_problems{kind="other_stores",severity="failure"} 0'* ]]`)
	for _, script := range []string{
		scrape + "/", `k exec prometheus -- nc -w 3 ratelimit-console 9091 -e true`,
		`k exec stranger -- nc -w 3 ratelimit-console 9092 -e true`,
	} {
		if out, err := s.try(t.Context(), script); err == nil {
			t.Errorf("%s succeeds: %s", script, out)
		}
	}
	s.consolePages(t)
}

// consolePages checks that the console reaches the replicas and Redis.
func (s *site) consolePages(t *testing.T) {
	awaitPage := s.openConsole(t)
	awaitPage("/", "Limits are enforced", "Nothing needs you", "2 of 2 replicas")

	// Only Redis knows that this tenant has used its one request, because it has not been denied yet.
	tenant := "once-" + newTenant()
	if got := s.get(tenant); got != http.StatusOK {
		t.Fatalf("the first request of a tenant gets %d", got)
	}
	awaitPage("/lookup?descriptor=tenant%3D"+tenant, "is denied by once")
}

// openConsole forwards a port to the console, and returns a function that waits until a page has some texts.
func (s *site) openConsole(t *testing.T) func(path string, texts ...string) {
	addr := kit.Address(t)
	kit.Start(t, lab.Command{Path: "kubectl", Args: []string{
		"port-forward", "--namespace", s.namespace, "deployment/ratelimit-console", kit.Port(addr) + ":9091",
	}})
	return func(path string, texts ...string) {
		t.Helper()
		kit.Await(t, 2*time.Minute, "the console's page "+path, func(ctx context.Context) error {
			reply, err := kit.Client{URL: "http://" + addr, HTTP: client}.Try(ctx, path)
			for _, text := range texts {
				if err == nil && !strings.Contains(reply.Body, text) {
					_, content, _ := strings.Cut(reply.Body, "<main")
					return fmt.Errorf("%q is not in %.3000s", text, content)
				}
			}
			return err
		})
	}
}
