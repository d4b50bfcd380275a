package telemetry_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestKeys_AreMissingOnlyIfNoRequestHasThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var keys telemetry.Keys
		var set *policy.Set
		load := func(key string) {
			set = loadMesh(t, "endpoint_id: api, per: {user: {header: x-user}, tenant: {"+key+"}}")
			keys.Configure(set)
		}
		// send sends a request each second, and then checks whether the tenant counts as missing.
		send := func(requests int, hasTenant, want bool) {
			t.Helper()
			spec := set.Domain("mesh").Policies()[0].Spec
			for range requests {
				var sent []evaluator.SentKey
				for i, key := range spec.Keys {
					sent = append(sent, evaluator.SentKey{Key: &spec.Keys[i], IsMissing: key.Name == "tenant" && !hasTenant})
				}
				keys.Count(sent)
				time.Sleep(time.Second)
			}
			if got := keys.Missing(); want != (len(got) == 1) || want && got[0].Key != "tenant" {
				t.Fatalf("missing are %+v, want the tenant: %v", got, want)
			}
		}
		load("header: x-tennant")
		send(9, false, false)
		send(1, false, true)
		load("header: x-tennant, if_missing: skip")
		send(0, false, true)
		time.Sleep(5 * time.Minute)
		send(0, false, false)

		load("header: x-tenant")
		send(1, false, false)
		for range 10 { // A scanner sends most requests.
			send(1, true, false)
			send(29, false, false)
		}
		send(1, false, true)
		send(1, true, false)

		load("header: x-plan, shared: true, if_missing: share")
		send(1, true, false)
		send(100, false, false)
	})
}
