package match_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestSetJSON_GivesNoKeyForANumberThatIsTooLarge(t *testing.T) {
	claim := match.Attribute{Source: match.Claim, Field: "org"}
	for encoded, want := range map[string]string{"7": "7", "1e308": "", "1e400": "", "-1e400": ""} {
		var r match.Request
		r.SetJSON(claim, encoded)
		if got, _ := r.Lookup(claim); got != want {
			t.Errorf("%s: got %q, want %q", encoded, got, want)
		}
	}
}
