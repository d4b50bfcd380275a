package telemetry_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// loadMesh returns the domain mesh with one policy that has these fields.
func loadMesh(t *testing.T, fields string) *policy.Set {
	t.Helper()
	file := filepath.Join(t.TempDir(), "policies.yaml")
	text := "{domain: mesh, policies: [{" + fields + ", fixed_window: {limit: 9, window: 1h}, fail_mode: fail_closed}]}"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := policy.Load(policy.Own, file)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestProxyLog_LogsEachChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set := loadMesh(t, "endpoint_id: ocr, match: {path: /ocr}")
		tracker := proxies.NewTracker(func() *policy.Set { return set })
		var out strings.Builder
		log := telemetry.NewProxyLog(zerolog.New(&out), tracker.Status)
		header := (&manifest.Manifest{Domain: "mesh"}).String()
		for range 2 { // Proxies come one after the other, and leave. Another one has little traffic.
			log.Update()
			tracker.Called(netip.Addr{}, set.Domain("mesh"), &evaluator.Evaluation{HasDerived: true})
			for i := range byte(20) {
				tracker.Checked(nil, netip.AddrFrom4([4]byte{10, 0, 0, i}), nil, []string{header})
				log.Update()
			}
			time.Sleep(time.Hour)
			log.Update()
		}
		for text, want := range map[string]int{
			`"level":"error"`: 2, `"policy":"ocr"`: 2, "no longer": 2, "derived_descriptors": 1, "ratelimit generate": 3, "\n": 5,
		} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%q is logged %d times, want %d:\n%s", text, got, want, &out)
			}
		}
	})
}

func TestEnforcement_BlamesRedisBeforeTheProxies(t *testing.T) {
	stale := proxies.Status{Counts: map[proxies.Count]int{{State: proxies.CannotEnforce}: 3}, Harmful: 2}
	if got := telemetry.Enforced(nil, telemetry.Recent{}).Considering(stale); got.Enforced != "partly" || !strings.HasPrefix(got.Text, "2 proxies") {
		t.Errorf("with Redis: %+v", got)
	}
	if down := (telemetry.Enforcement{Enforced: "no", Text: "down"}); down.Considering(stale) != down {
		t.Errorf("without Redis: %+v", down.Considering(stale))
	}
}

func TestProxyLog_LogsAnUnusedDomainOnce(t *testing.T) {
	var out strings.Builder
	status := proxies.Status{Unused: []proxies.Unused{{Domain: "mseh", Files: []string{"shop.yaml"}}}}
	log := telemetry.NewProxyLog(zerolog.New(&out), func() proxies.Status { return status })
	log.Update()
	log.Update()
	status.Unused = nil
	log.Update()
	log.Update()
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 2 || !strings.HasPrefix(lines[0], `{"level":"warn","domain":"mseh","files":["shop.yaml"]`) ||
		!strings.HasPrefix(lines[1], `{"level":"info","domain":"mseh"`) {
		t.Errorf("got\n%s", out.String())
	}
}
