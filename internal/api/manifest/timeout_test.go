package manifest

import (
	"testing"
	"time"
)

func TestTimeout_TakesBracesInARouteAsText(t *testing.T) {
	policies := failingOpen(t, "match: {path_prefix: /files}, token_bucket: {rate: 1/s}, max_delay: 3s", "").Policies()
	for prefix, want := range map[string]bool{"/files": true, "/{name}": false, "/{name...}/x": false} {
		timeout := Timeout{Name: "idle_timeout", Length: time.Second, Prefix: prefix}
		if problem := timeout.Problem(policies); (problem != "") != want {
			t.Errorf("the prefix %s has the problem %q, want one: %t", prefix, problem, want)
		}
	}
}
