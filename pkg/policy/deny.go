package policy

import (
	"crypto/sha256"
	"fmt"
)

// DenyMode is how a request is denied that fails closed while the store cannot decide, as a policy file spells it.
type DenyMode string

// The modes: a gRPC error, or the answer OVER_LIMIT. The zero value leaves the choice to the server.
const (
	DenyByError   DenyMode = "grpc_error"
	DenyOverLimit DenyMode = "over_limit"
)

// DeniesOverLimit tells whether hand-written filters get OVER_LIMIT, and so answer 429, for a request that fails
// closed. The field deny wins over the flag --deny. The domain can be nil.
func (d *Domain) DeniesOverLimit(byFlag bool) bool {
	return d.DenyMode() == DenyOverLimit || d.DenyMode() == "" && byFlag
}

// DenyMode returns the field deny of d, which can be nil.
func (d *Domain) DenyMode() DenyMode {
	if d == nil {
		return ""
	}
	return d.deny
}

// setDenyMode makes a mode part of d and of its version.
func (d *Domain) setDenyMode(mode DenyMode) {
	if mode != "" {
		hash := sha256.Sum256(fmt.Appendln(nil, d.version, mode))
		d.deny, d.version = mode, short(hash[:])
	}
}

// commonDenyMode returns the field deny of a domain. All documents that have one must agree.
func commonDenyMode(documents []document) (mode DenyMode, faults Faults) {
	var first document
	for _, d := range documents {
		switch {
		case d.deny == "":
		case first.deny == "":
			first = d
		case d.deny != first.deny:
			faults = append(faults, d.denyAt.fault(d.file, "deny is %s, but %s at %s:%d: make them agree, or leave one out",
				d.deny, first.deny, first.file, first.denyAt.line))
		}
	}
	return first.deny, faults
}
