//go:build slow

package generate_test

import (
	"fmt"
	"net/http"
	"testing"
)

// wantSharedLimit sends a request until it is denied. Many fail-open policies share 8 buckets, each with the sum of
// their limits.
func (s *stack) wantSharedLimit(limit, highest, policies int, request, client string) {
	s.t.Helper()
	const buckets = 8
	allowed, most := 0, highest*((policies+buckets-1)/buckets)
	for allowed <= most && s.send(request, client).status == http.StatusOK {
		allowed++
	}
	if allowed < limit || allowed > most {
		s.t.Errorf("%s: %d requests are allowed, want from %d to %d", request, allowed, limit, most)
	}
	s.want("429", request, client)
}

func TestManyPoliciesWithTheirOwnHostAndPathKeepTheirFailModes(t *testing.T) {
	t.Parallel()
	policies := "domain: mesh\npolicies:\n"
	for i := range 120 {
		policies += fmt.Sprintf("- {endpoint_id: p%d, match: {hosts: [t%[1]d.test], path_prefix: /s%[1]d}, per: {client: client_address}, "+
			"sliding_window: {limit: 1, window: 1d}, fail_mode: %s}\n", i, []string{"fail_open", "fail_closed"}[i%2])
	}
	s := start(t, policies)
	s.killService()
	for i := range 120 {
		client := fmt.Sprintf("%s10.0.0.%d", from, i)
		s.want("200, 200", fmt.Sprintf("t%d.test/s%d", i, i+1), client)
		s.want("200, 200", fmt.Sprintf("t%d.test:80/x/s%[1]d", i), client)
		if request := fmt.Sprintf("T%d.test.:80/S%[1]d/x", i); i%2 == 0 {
			s.wantSharedLimit(1, 1, 60, request, client)
		} else {
			s.want("503", request, client)
		}
	}
	s.want("503", "t1.test/x/../s1")
}

func TestManyPoliciesShareFallbackBucketsAndNoneIsUnmetered(t *testing.T) {
	t.Parallel()
	policies := "domain: mesh\npolicies:\n"
	for i := range 200 {
		policies += fmt.Sprintf("- {endpoint_id: p%d, match: {path_prefix: /api/s%[1]d, methods: [%s]}, per: {client: client_address}, "+
			"sliding_window: {limit: %d, window: 1d}, fail_mode: %s}\n", i, []string{"GET", "POST"}[i/2%2], 2+i/100, []string{"fail_open", "fail_closed"}[i%2])
	}
	s := start(t, policies)
	s.killService()
	for i := range 200 {
		method, other := []string{"GET", "POST"}[i/2%2], []string{"POST", "GET"}[i/2%2]
		path, client := fmt.Sprintf(" /api/s%d/x", i), fmt.Sprintf("%s10.0.0.%d", from, i)
		s.want("200", other+path, client)
		if i%2 == 1 {
			s.want("503", method+path, client)
			continue
		}
		s.wantSharedLimit(2+i/100, 3, 100, method+path, client)
	}
	s.want("200, 200, 200, 200", "/api/s200")
}
