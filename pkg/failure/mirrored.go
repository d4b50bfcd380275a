package failure

import "github.com/honestlimit/ratelimit/internal/dropin/mirror"

// Mirrored is a Store that also applies each charge to its limit.Charge.MirrorKey. The tighter of the two results
// counts.
//
// Deprecated: Only the service's drop-in mode needs a second key. Policy files never set one, so use the Store itself.
type Mirrored struct{ Store }

// Submit implements Store.
func (m Mirrored) Submit(c *Call) { mirror.Store{Next: m.Store}.Submit(c) }
