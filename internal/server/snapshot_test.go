package server

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestRemoval_IsNotTheRepairOfATeamsFiles(t *testing.T) {
	dir := t.TempDir()
	kit.Write(t, filepath.Join(dir, "platform.yaml"), "{domain: shop, teams: [{directory: ocr, match: {path_prefix: /ocr}, if_invalid: deny}]}")
	teamFile := filepath.Join(dir, "ocr", "limits.yaml")
	kit.Write(t, teamFile, "polices: []")
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Policies: dir})
		kit.Check(t, err)
		defer s.grpc.Stop()
		go s.history.Run(t.Context())
		var request commonv3.RateLimitDescriptor
		for _, e := range [][2]string{{"ratelimit.request", "late"}, {"method", "GET"}, {"host", "shop"}, {"path", "/ocr"}} {
			request.Entries = append(request.Entries, &commonv3.RateLimitDescriptor_Entry{Key: e[0], Value: e[1]})
		}
		removedBy := func(policies string) *problems.Removal {
			call := &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: []*commonv3.RateLimitDescriptor{&request}}
			_, _ = s.server.ShouldRateLimit(t.Context(), call) // It fails while the team's file is invalid.
			time.Sleep(2 * summary.Step)
			kit.Write(t, teamFile, "policies: ["+policies+"]")
			s.policies.Reload()
			return s.removal.Load()
		}
		if r := removedBy("{endpoint_id: ocr.all, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_open}"); r != nil {
			t.Errorf("the repair has removed %v", r.Policies)
		}
		if removedBy("") == nil {
			t.Error("the removal of a real policy is not noticed")
		}
	})
}
