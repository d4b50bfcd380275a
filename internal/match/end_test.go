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
