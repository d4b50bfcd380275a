package sentinel

import "testing"

func TestStats_LagLeavesOutReplicasThatAreDown(t *testing.T) {
	removed, unlinked := Replica{Offset: 10}, Replica{Offset: 900, Healthy: true}
	current := Replica{Offset: 1000, Healthy: true, Linked: true}
	for _, c := range []struct {
		replicas []Replica
		want     int64
	}{
		{[]Replica{removed}, 0},
		{[]Replica{removed, current, current}, 0},
		{[]Replica{removed, unlinked, current}, 100},
	} {
		if got := (Stats{Replicas: c.replicas}).Lag(); got != c.want {
			t.Errorf("%+v: the lag is %d, want %d", c.replicas, got, c.want)
		}
	}
}
