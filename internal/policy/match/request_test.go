package match

import "testing"

// Otherwise a denylist of requests without a claim would deny every request there.
func TestSends_NoClaimOfADescribedRequestInTheEarlyStage(t *testing.T) {
	for stage, want := range map[Stage]bool{Early: false, Late: true} {
		r := Request{IsComplete: true, Stage: stage}
		if got := r.Sends(Attribute{Claim, "plan"}); got != want || !r.Sends(Attribute{Header, "x-plan"}) {
			t.Errorf("stage %s: sends the claim: %t, want %t, and the header", stage, got, want)
		}
	}
}
