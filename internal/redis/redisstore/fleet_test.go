package redisstore_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// TestStore_AFleetReconnectsWithoutAStorm: 60 services lose their master, and find another one after two seconds. They
// must not flood the address of the dead one meanwhile, and each must open no more connections to the new one than it
// keeps: that is what is counted here, for each 100 ms.
func TestStore_AFleetReconnectsWithoutAStorm(t *testing.T) {
	onFakeClock(t, func(t *testing.T, first *memredis.Server) {
		const (
			services    = 60
			connections = 2
			outage      = 20 // stretches of 100 ms
		)
		second := first.Network.NewServer(admitting)
		m := newMoverInMemory(first)
		cfg := redisstore.Config{Connections: connections}
		fleet := make([]*rig, services)
		for i := range fleet {
			fleet[i] = run(t, m, cfg)
		}
		for _, r := range fleet {
			r.serving()
		}

		first.Say(func([]string) string { return labtest.HangUp }) // It still accepts, as a load balancer would.
		first.Cut()
		lost := time.Now()
		time.Sleep(outage * 100 * time.Millisecond)
		m.moveTo(second.Addr())
		moved := time.Now()
		for _, r := range fleet {
			r.serving()
		}
		t.Logf("all %d services serve %v after the news", services, time.Since(moved))
		down, up := histogram(first.Dials(), lost), histogram(second.Dials(), moved)
		t.Logf("dials for each 100 ms: at the dead master %v, at the new one %v", down, up)

		// Back-off doubles from 50 ms to 1 s and takes off up to half, so a connection dials at most five times in the first
		// half second and twice a second after that. A storm would be thousands.
		if got, most := sum(down), services*connections*9; got > most {
			t.Errorf("the dead master was dialed %d times in %d ms, want at most %d", got, outage*100, most)
		}
		for i, n := range down[min(5, len(down)):] {
			if most := services * connections; n > most {
				t.Errorf("%d dials in the %d. stretch of 100 ms, want at most %d", n, i+5, most)
			}
		}
		labtest.Eventually(t, "no connection is kept to spare", func() bool { return second.Conns() == services*connections })

		// One connection each connection, and one to spare where every connection had found its own way.
		if got, most := sum(up), services*(connections+1); got > most {
			t.Errorf("the new master was dialed %d times, want at most %d", got, most)
		}
	})
}

// histogram counts times after start for each 100 ms.
func histogram(times []time.Time, start time.Time) []int {
	var counts []int
	for _, at := range times {
		i := int(at.Sub(start) / (100 * time.Millisecond))
		if at.Before(start) {
			continue
		}
		for len(counts) <= i {
			counts = append(counts, 0)
		}
		counts[i]++
	}
	return counts
}

func sum(counts []int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}
