package telemetry_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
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
					sent = append(sent, evaluator.SentKey{Key: &spec.Keys[i]})
					if key.Name != "tenant" || hasTenant {
						sent[i].Value = "a"
					}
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

func TestKeys_NoticeThatTheOnlyClientIsDenied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var keys telemetry.Keys
		set := loadMesh(t, "endpoint_id: api, per: {a: {header: x-a}, b: {header: x-b}, plan: {header: x-plan, shared: true}}")
		keys.Configure(set)
		p := set.Domain("mesh").Policies()[0]
		// send sends a request with a letter for each key, waits, and checks whether the policy is returned.
		send := func(values string, isDenied bool, wait time.Duration, want bool) {
			t.Helper()
			var e evaluator.Evaluation
			for i := range p.Spec.Keys {
				e.SentKeys = append(e.SentKeys, evaluator.SentKey{Key: &p.Spec.Keys[i], Value: values[i : i+1]})
			}
			if isDenied {
				e.Policy, e.Denial.For = p, "rate"
			}
			keys.CountDenied(&e)
			time.Sleep(wait)
			if got := keys.DenyingTheOnlyClient(); want != (len(got) == 1) {
				t.Fatalf("after %s, got %v, want the policy: %v", values, got, want)
			}
		}
		send("abc", false, time.Minute, false)
		send("abc", true, 29*time.Second, false)
		send("abd", false, time.Second, true)
		send("axc", false, time.Minute, false)
		send("abc", true, time.Minute, true)
		send("xbc", true, 0, false)
	})
}
