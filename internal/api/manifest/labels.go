package manifest

import "github.com/honestlimit/ratelimit/internal/policy/fingerprint"

// The texts in this file stand for types and fields in the hashes that deployed proxies carry. They are independent of
// the Go names. A new field goes at the end of its list, with IfSet or Never.

func init() { //nolint:gochecknoinits // The labels must be there before anything is hashed.
	fingerprint.Struct("proxies.Ceiling", func(c *Ceiling, f *fingerprint.Fields) {
		f.IfSet("Burst", &c.Burst)
		f.IfSet("PerSecond", &c.PerSecond)
		f.IfSet("CountsRequests", &c.CountsRequests)
	})
}
