package redisstore

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/honestlimit/ratelimit/internal/api/httpapi"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// newHTTPAPI returns a function that sends a check to the HTTP API of a replica, and returns the body of the answer.
func newHTTPAPI(t *testing.T, set *policy.Set, store failure.Store) func(check string) string {
	t.Helper()
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	handler, err := httpapi.New(httpapi.Config{
		Policies:  func() *policy.Set { return set },
		Evaluator: evaluator.Evaluator{Executor: guard},
		Invalid:   func(err error) { t.Error(err) },
		Panicked:  func(value any, stack []byte) { t.Errorf("%v\n%s", value, stack) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(check string) string {
		got, body := httptest.NewRecorder(), strings.NewReader(`{"domain": "shop", `+check+"}")
		handler.ServeHTTP(got, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v1/check", body))
		return got.Body.String()
	}
}

func TestCachedDenial_ChangesNoAnswerOfTheHTTPAPI(t *testing.T) {
	const (
		address = "sliding_window: {limit: 1, window: 1min}, fail_mode: fail_closed"
		user    = "sliding_window: {limit: 2, window: 1h}, response: {status: 402, body: Pay.}, fail_mode: fail_closed"
	)
	for name, c := range map[string]struct{ policies, check string }{
		"descriptors": {
			"{endpoint_id: address, descriptor: [{key: address}], " + address + "}, " +
				"{endpoint_id: user, descriptor: [{key: user}], " + user + "}",
			`"descriptors": [{"entries": [{"key": "address", "value": %q}]}, {"entries": [{"key": "user", "value": %q}]}]`,
		},
		"request": {
			"{endpoint_id: address, per: {address: {header: x-address}}, response: {headers: false}, " + address + "}, " +
				"{endpoint_id: user, per: {user: {header: x-user}}, " + user + "}",
			`"request": {"method": "GET", "url": "/", "headers": {"x-address": %q, "x-user": %q}}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				set, err := policy.Parse("shop.yaml", []byte("{domain: shop, policies: ["+c.policies+"]}"))
				if err != nil {
					t.Fatal(err)
				}
				cached := &cachedMemory{Store: Store{cache: newBucketCache(bucketCacheSize, func([]*failure.Call) {})}}
				cached.memory, _ = memstore.New(memstore.Config{})
				exact, _ := memstore.New(memstore.Config{})
				here, elsewhere := newHTTPAPI(t, set, cached), newHTTPAPI(t, set, cached.memory)
				withoutCache := newHTTPAPI(t, set, exact)
				for i, step := range []struct {
					replica       func(string) string
					address, user string
				}{
					{here, "a", "ann"},
					{here, "a", "ann"}, // The denial of the address is cached.
					{here, "a", "bob"}, // This replica has never read the user.
					{elsewhere, "b", "ann"},
					{here, "a", "ann"}, // It has read the user, who has run out since.
				} {
					check := fmt.Sprintf(c.check, step.address, step.user)
					if got, want := step.replica(check), withoutCache(check); got != want {
						t.Errorf("check %d:\n got %swant %s", i, got, want)
					}
				}
			})
		})
	}
}
