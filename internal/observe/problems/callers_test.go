package problems

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

func TestFindings_WarnOfACertificateByItsLifetime(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		lifetime, left time.Duration
		rejected       string
		want           summary.Severity
	}{
		"of a day, before its usual renewal": {lifetime: day, left: 8 * time.Hour},
		"of a day, not renewed":              {lifetime: day, left: 2 * time.Hour, want: summary.Warning},
		"of ten years, in its last":          {lifetime: 3650 * day, left: 31 * day},
		"of ten years, in its last month":    {lifetime: 3650 * day, left: 29 * day, want: summary.Warning},
		"with a renewal that cannot be used": {lifetime: day, left: day, rejected: "no key", want: summary.Warning},
		"expired":                            {lifetime: day, left: -time.Second, want: summary.Failure},
	} {
		var f findings
		end := time.Now().Add(c.left)
		f.addCertificate(Certificate{NotBefore: end.Add(-c.lifetime), NotAfter: end, Rejected: c.rejected}, time.Now())
		if got := append(f.problems, summary.Problem{})[0]; got.Severity != c.want {
			t.Errorf("a certificate %s: got %+v, want the severity %q", name, got, c.want)
		}
	}
}
