package failure

import "github.com/honestlimit/ratelimit/internal/failure"

// Mirrored is a Store that also applies each charge to its limit.Charge.MirrorKey.
type Mirrored = failure.Mirrored
