package match

import "testing"

func TestUsed_CountsTheDenialOfAnotherLimitOnlyByItsOwnStatus(t *testing.T) {
	var r Request
	r.Set(KeyStatus, "429")
	r.Set(KeyDetails, "request_rate_limited")
	for status, want := range map[int64]uint64{4: 0, 429: 1} {
		if got, ok := r.Used(&Usage{Statuses: []int64{status}}); got != want || !ok {
			t.Errorf("with response_status %d: got %d, %v, want %d", status, got, ok, want)
		}
	}
}

func TestUsed_TakesOnlyAFinalStatus(t *testing.T) {
	for status, isFinal := range map[string]bool{"0": false, "100": false, "103": false, "101": true, "200": true} {
		var r Request
		r.Set(KeyStatus, status)
		if _, ok := r.Used(&Usage{Statuses: []int64{4}}); ok != isFinal {
			t.Errorf("the status %s is final: %v, want %v", status, ok, isFinal)
		}
	}
}

// Filters of 0.6.0 say that a backend on a Unix socket was not reached.
func TestIsUnreached_BelievesTheDetailsIfTheyShowABackend(t *testing.T) {
	for _, c := range []struct {
		status, details string
		want            bool
	}{
		{"500", "via_upstream", false},
		{"303", "internal_redirect", false},
		{"503", "upstream_reset_before_response_started{connection_termination}", false},
		{"200", "upstream_reset_after_response_started{connection_termination}", false},
		{"200", "downstream_remote_disconnect", false},
		{"200", "http2.remote_reset", false},
		{"100", "downstream_remote_disconnect", true},
		{"504", "response_timeout", true},
		{"503", "upstream_reset_before_response_started{remote_connection_failure|delayed_connect_error}", true},
		{"503", "upstream_reset_before_response_started{connection_timeout}", true},
		{"503", "upstream_reset_before_response_started{overflow}", true},
		{"503", "no_healthy_upstream", true},
	} {
		var r Request
		r.Set(KeyReached, "false")
		r.Set(KeyStatus, c.status)
		r.Set(KeyDetails, c.details)
		if got := r.isUnreached(); got != c.want {
			t.Errorf("%s %s: got %v, want %v", c.status, c.details, got, c.want)
		}
	}
}
