package match_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestPrefixes_NameTheNetworkOfAClient(t *testing.T) {
	for address, want := range map[string][2]string{ // by default, and by /24 and /48
		"192.0.2.7:80":         {"192.0.2.7", "192.0.2.0/24"},
		"::ffff:192.0.2.7":     {"192.0.2.7", "192.0.2.0/24"},
		"64:ff9b::192.0.2.7":   {"64:ff9b::c000:207", "192.0.2.0/24"},
		"64:ff9b:1::192.0.2.7": {"64:ff9b:1::c000:207", "64:ff9b:1::c000:200/120"},
		"2001:0:1:2:3:4:5:607": {"2001::5:607", "2001::5:600/120"},
		"2001:db8:1:2::3":      {"2001:db8:1:2::/64", "2001:db8:1::/48"},
		"2001:db8:1:2::/64":    {"2001:db8:1:2::/64", "2001:db8:1::/48"},
		"10.0.0.0/8":           {"10.0.0.0/8", "10.0.0.0/8"},
	} {
		for i, p := range []match.Prefixes{{}, {IPv4: 24, IPv6: 48}} {
			if got := p.ClientOf(address); got != want[i] || p.ClientOf(got) != got {
				t.Errorf("%s by %v: got %s and then %s, want %s", address, p, got, p.ClientOf(got), want[i])
			}
		}
	}
}
