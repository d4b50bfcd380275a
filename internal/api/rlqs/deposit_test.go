package rlqs_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

const twentyPerDay = "sliding_window: {limit: 20, window: 1d}, fail_mode: fail_closed"

// askAll uses up what the store has, as RLS calls would.
func (m *mesh) askAll() (allowed int) {
	for m.ask(1).Allowed {
		allowed++
	}
	return allowed
}

func (m *mesh) used() int { return int(m.policy().Limits[0].Tokens() - m.ask(0).Remaining) }

// held is what is left of the lease of acme at the Envoy.
func (e *envoy) held() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	bucket := e.buckets["acme"].QuotaBucket // a copy
	return bucket.Take(limit.MaxTokens, time.Now())
}

// stop ends the Envoy's process.
func (e *envoy) stop() {
	e.move(e.replica)
	e.conn, e.buckets = nil, map[string]*tokens{}
}

func TestLeases_StayChargedWhenAConnectionEnds(t *testing.T) {
	for _, address := range []string{"10.0.0.1", ""} {
		for replica := range 2 {
			simulate(t, twentyPerDay, 2, 1, func(m *mesh) {
				e := m.envoys[0]
				e.address = address
				allowed := sum(m.run(2, 1))
				e.move(replica)
				allowed += m.askAll() + e.send("acme", 25)
				m.run(60)
				m.within("allowed", allowed+m.askAll()+e.send("acme", 25), 20, 20)
			})
		}
	}
}

// An Envoy that reconnects first must not take over the lease of another one, and refund what it does not need.
func TestLeases_AreChargedExactlyWhileAllEnvoysReconnect(t *testing.T) {
	for name, end := range map[string]func(*mesh){
		"the connections end": func(m *mesh) {
			for i, e := range m.envoys {
				e.move(i % 2)
			}
		},
		"the replica restarts": func(m *mesh) {
			m.stop(0)
			m.replicas[0] = m.newReplica()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, "sliding_window: {limit: 10000, window: 1d}, fail_mode: fail_closed", 2, 10, func(m *mesh) {
				allowed := 0
				for range 3 {
					allowed += sum(m.run(12, 1, 20, 1, 1, 30, 1, 5, 1, 1, 10))
					end(m)
					for step := range 30 * stepsPerSecond {
						held := 0
						for _, e := range m.envoys {
							held += e.held()
						}
						if m.within(fmt.Sprint("charged at step ", step), m.used(), allowed+held, allowed+held); m.Failed() {
							return
						}
						m.step()
					}
				}
			})
		})
	}
}

// The old replica needs over a second for its deposits, and the new one over five for the first report.
func TestLeases_AreTakenOverAmongBusyReplicas(t *testing.T) {
	const tenants, latency, requestAndLease = 700, 50 * time.Millisecond, 1 + 5000
	for _, sinceReport := range []int{10, 45, 55, 90, 99} {
		simulate(t, "sliding_window: {limit: 100000, window: 1d}, fail_mode: fail_closed", 2, 1, func(m *mesh) {
			e := m.envoys[0]
			m.replicas = []*replica{m.newDistantReplica(0), m.newDistantReplica(latency)}
			for i := range tenants {
				e.send(fmt.Sprint("a", i), 1)
			}
			m.replicas[0].latency = latency
			for range stepsPerReport + sinceReport {
				m.step()
			}
			e.conn.drain()
			e.replica = 1
			m.run(25)
			wrong := 0
			for i := range tenants {
				if used := 100000 - m.askFor(fmt.Sprint("a", i), 0).Remaining; used != requestAndLease {
					wrong++
				}
			}
			m.within(fmt.Sprintf("tenants with a wrong charge after a stop at step %d", sinceReport), wrong, 0, 0)
			e.stop()
			m.run(5)
		})
	}
}

func TestLeases_KeepTheirSizeWhenAnEnvoyReconnects(t *testing.T) {
	simulate(t, twentyPerDay, 2, 1, func(m *mesh) {
		e := m.envoys[0]
		m.run(1, 1)
		m.run(10)
		before := e.held()
		e.move(1)
		m.run(5)
		m.within("the lease", e.held(), before, before)
	})
}

func TestLeases_AreRefundedAfterTheirEnvoyHasStopped(t *testing.T) {
	for name, outage := range map[string]int{"with the store": 0, "after an outage": 30} {
		t.Run(name, func(t *testing.T) {
			simulate(t, daily+"fail_closed", 1, 2, func(m *mesh) {
				m.envoys[1].phase, m.envoys[0].address, m.envoys[1].address = m.envoys[0].phase, "", "" // They share a deposit.
				allowed := sum(m.run(2, 1, 1))
				m.run(5)
				m.envoys[0].stop()
				m.envoys[1].stop()
				m.away.Store(outage > 0)
				m.run(outage)
				m.away.Store(false)
				m.run(20)
				m.within("charged", m.used(), allowed, allowed)
			})
		})
	}
}

// The report that would have found the deposit is dropped, because the replica cannot be reached.
func TestLeases_AreNotLostWithADroppedReport(t *testing.T) {
	simulate(t, daily+"fail_closed", 2, 1, func(m *mesh) {
		e := m.envoys[0]
		allowed := sum(m.run(2, 1))
		m.run(5)
		m.replicas[1].kill()
		e.move(1)
		m.run(5)
		e.move(0)
		m.run(20)
		m.within("charged", m.used(), allowed+e.held(), allowed+e.held())
	})
}

func TestLeases_AreClaimedByAnEnvoyThatSendsNoAddress(t *testing.T) {
	simulate(t, daily+"fail_closed", 2, 1, func(m *mesh) {
		e := m.envoys[0]
		e.address = ""
		allowed := sum(m.run(2, 1))
		m.stop(0)
		e.move(1)
		m.run(5)
		m.within("charged", m.used(), allowed+e.held(), allowed+e.held())
	})
}
