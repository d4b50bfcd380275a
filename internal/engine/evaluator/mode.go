package evaluator

import "github.com/honestlimit/ratelimit/pkg/policy"

// Mode is the evaluator's only form of shadow mode: it says how much a policy may affect the answer. The larger value
// is the stronger one, and 0 stands for no policy.
//
// It is decoded from policy.Policy.Shadow and from a slot ID, and encoded as limit.Charge.Shadow and in a slot ID.
type Mode uint8

// The modes.
const (
	// DryRun is for a shadow policy that was selected apart from the enforced one. It must not affect any answer.
	DryRun Mode = 1 + iota
	// Shadow is for a shadow policy in the place of an enforced one, as in drop-in mode. It denies nothing, but it can
	// replace others and add metadata.
	Shadow
	// Enforced policies deny requests.
	Enforced
)

// String names the mode.
func (m Mode) String() string {
	return [...]string{"none", DryRun: "dry run", Shadow: "shadow", Enforced: "enforced"}[m]
}

// modeOf returns the mode of a policy in the place of the enforced one.
func modeOf(p *policy.Policy) Mode {
	if p.Shadow {
		return Shadow
	}
	return Enforced
}
