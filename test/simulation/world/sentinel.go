package world

import (
	"bufio"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

const (
	sentinelCount  = 3
	sentinelQuorum = 2
	sentinelPort   = 26379
	masterName     = "limits"
)

// sentinels watch a master. They never fail, always agree, and replace a master only in a failover of the history.
type sentinels []*sentinel

type sentinel struct {
	master      *master
	address     netip.AddrPort
	host        *memnet.Host
	subscribers map[*memnet.Conn]bool
}

func newSentinels(m *master) (all sentinels) {
	for i := range sentinelCount {
		ip := ipOf(sentinelRole, i, 0)
		s := &sentinel{
			master: m, address: netip.AddrPortFrom(ip, sentinelPort), host: m.run.network.Host(ip),
			subscribers: map[*memnet.Conn]bool{},
		}
		m.run.serve(s.host, s.address, s.serve)
		all = append(all, s)
	}
	return all
}

func (all sentinels) url() redisconn.URL {
	url := redisconn.URL{Topology: redisconn.Sentinel, Master: masterName}
	for _, s := range all {
		url.Addresses = append(url.Addresses, s.address.String())
	}
	return url
}

func (all sentinels) announceDown(s *redisServer) {
	instance := fmt.Sprintf("master %s %s %d", masterName, s.address.Addr(), redisPort)
	all.publish("+sdown", instance)
	all.publish("+odown", fmt.Sprintf("%s #quorum %d/%d", instance, sentinelCount, sentinelQuorum))
}

func (all sentinels) announceSwitch(from, to *redisServer) {
	all.publish("+new-epoch", strconv.Itoa(to.master.epoch))
	all.publish("+switch-master",
		fmt.Sprintf("%s %s %d %s %d", masterName, from.address.Addr(), redisPort, to.address.Addr(), redisPort))
}

func (all sentinels) publish(channel, payload string) {
	message := appendValue(nil, []string{"pmessage", "*", channel, payload})
	for _, s := range all {
		for conn := range s.subscribers {
			_, _ = conn.Write(message) // It fails only if the subscriber has left.
		}
	}
}

func (s *sentinel) id() string { return fmt.Sprintf("%040x", s.address.Addr().AsSlice()) }

// serve answers the commands of a pipeline in one write, as Redis does.
func (s *sentinel) serve(conn *memnet.Conn) {
	var replies []byte
	for in := bufio.NewReader(conn); ; {
		command, err := readStrings(in)
		if err != nil {
			return
		}
		s.master.mu.Lock()
		replies = appendValue(replies, s.answer(conn, command))
		if in.Buffered() == 0 {
			_, _ = conn.Write(replies) // It fails only after the end of the run.
			replies = replies[:0]
		}
		s.master.mu.Unlock()
	}
}

func (s *sentinel) answer(conn *memnet.Conn, command []string) any {
	m := s.master
	switch name := strings.ToLower(strings.Join(command[:min(len(command), 2)], " ")); name {
	case "psubscribe *":
		s.subscribers[conn] = true
		return []any{"psubscribe", "*", 1}
	case "ping": // Only subscribers send it.
		return []string{"pong", ""}
	case "sentinel get-master-addr-by-name":
		return []string{m.server().address.Addr().String(), strconv.Itoa(redisPort)}
	case "sentinel master":
		return describeInstance(m.server().address, "master", m.server().isFailingOver(),
			"name", masterName, "config-epoch", strconv.Itoa(m.epoch), "quorum", strconv.Itoa(sentinelQuorum))
	case "sentinel myid":
		return s.id()
	case "sentinel sentinels":
		return s.describePeers()
	case "sentinel replicas":
		return s.describeReplicas()
	case "sentinel ckquorum":
		return encoded("+OK 3 usable Sentinels. Quorum and failover authorization can be reached\r\n")
	default:
		m.run.t.Errorf("the command %s of a Sentinel is not simulated", name)
		return errorReply("ERR unknown command")
	}
}

func (s *sentinel) describePeers() (list []any) {
	for _, peer := range s.master.sentinels {
		if peer != s {
			list = append(list, describeInstance(peer.address, "sentinel", false, "runid", peer.id()))
		}
	}
	return list
}

// describeReplicas lists former masters too, as replicas that are down.
func (s *sentinel) describeReplicas() (list []any) {
	for i, server := range s.master.servers {
		if !server.isMaster() {
			list = append(list, describeInstance(server.address, "slave", i < s.master.failovers,
				"master-link-status", "ok", "slave-priority", "100"))
		}
	}
	return list
}

func describeInstance(address netip.AddrPort, flags string, isDown bool, more ...string) []string {
	if isDown {
		flags = "s_down," + flags + ",disconnected"
	}
	return append(more, "ip", address.Addr().String(), "port", strconv.Itoa(int(address.Port())), "flags", flags)
}

func (s *redisServer) isFailingOver() bool { return s.has(CrashFailover) || s.has(FreezeFailover) }
