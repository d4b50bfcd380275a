//go:build slow

package generate_test

import (
	"fmt"
	"testing"
)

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
		s.want([]string{"200, 429", "503"}[i%2], fmt.Sprintf("T%d.test.:80/S%[1]d/x", i), client)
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
		s.want("200, 200", method+path, client)
		s.send(method+path, client) // Some share the bucket of a stricter policy.
		s.want("429", method+path, client)
	}
	s.want("200, 200, 200, 200", "/api/s200")
}
