package limit

import "testing"

func TestZones_AreRememberedUnderOneSpelling(t *testing.T) {
	for name, want := range map[string]bool{"Europe/Berlin": true, "Europe//Berlin": false, "./Europe/./Berlin": false} {
		IsZone(name)
		if _, got := zones.Load(name); got != want {
			t.Errorf("%s is remembered: %v, want %v", name, got, want)
		}
	}
}
