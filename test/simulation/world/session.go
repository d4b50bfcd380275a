package world

import (
	"bufio"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

// noReplica stands for a client that is no service replica.
const noReplica = -1

var (
	scriptSHA  = scripts.SHA()
	errLoading = errorReply("LOADING Redis is loading the dataset in memory")
)

// session is a connection to a Redis server.
type session struct {
	*redisServer
	conn    *memnet.Conn
	client  netip.Addr
	replica int
	opened  time.Duration
	// isAsking is true if the last command was ASKING.
	isAsking bool
	// isCut is true once a fault has closed the connection. It is still read, to learn which calls are lost with it.
	isCut bool
	// isFreed is true if the client left during a pause. Redis then discards all that it has received from it.
	isFreed bool
}

func (s *redisServer) serve(conn *memnet.Conn) {
	c := &session{redisServer: s, conn: conn, client: conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr()}
	c.replica, c.opened = noReplica, s.master.run.now()
	if role, index := roleOf(c.client); role == replicaRole {
		c.replica = index
	}
	mu := &s.master.mu
	mu.Lock()
	s.sessions[c] = true
	if c.isPartitioned() || s.has(Restart) || s.has(CrashFailover) { // The fault began during the handshake.
		c.cut()
	}
	mu.Unlock()
	for in := bufio.NewReader(conn); ; {
		command, err := readStrings(in)
		mu.Lock()
		if err != nil {
			delete(s.sessions, c)
			mu.Unlock()
			return
		}
		c.execute(command)
		mu.Unlock()
	}
}

func (c *session) isPartitioned() bool { return c.isCutOffFrom(c.replica) }

func (c *session) cut() {
	c.isCut = true
	_ = c.conn.CloseWrite() // It never fails.
}

// isDeaf tells whether the server will never run a command of this connection again.
func (c *session) isDeaf() bool { return c.isCut || c.isGone }

func (c *session) reply(value any) {
	_, _ = c.conn.Write(appendValue(nil, value)) // It fails only after the end of the run.
}

// execute runs a command and sends its reply, as far as the faults allow.
func (c *session) execute(command []string) {
	name, isAsking := strings.ToLower(command[0]), c.isAsking
	c.isAsking = name == "asking"
	if name == "evalsha" {
		c.executeScript(command, isAsking)
		return
	}
	for c.has(Freeze) {
		c.block()
	}
	if !c.isDeaf() {
		c.reply(c.answer(name, command[1:]))
	}
}

// answer returns the reply to any command but EVALSHA.
func (c *session) answer(name string, args []string) any {
	m := c.master
	switch {
	case name == "hello":
		return []any{"server", "redis", "version", "7.0.15", "proto", 2}
	case name == "ping" && c.has(Loading):
		return errLoading
	case name == "ping":
		return encoded("+PONG\r\n")
	case name == "role" && c.isMaster():
		return []any{"master", 0, []any{}}
	case name == "role":
		return []any{"slave", m.server().address.Addr().String(), redisPort, "connected", 0}
	case name == "script" && args[1] == scripts.Decide():
		c.hasScript = true
		return scriptSHA
	case name == "asking" && m.slots != nil:
		return replyOK
	case name == "cluster" && m.slots != nil && strings.EqualFold(args[0], "nodes"):
		return m.clusterNodes(c.redisServer)
	case name == "cluster" && m.slots != nil && strings.EqualFold(args[0], "slots"):
		return m.clusterSlots()
	default:
		m.run.t.Errorf("the command %s is not simulated", name)
		return errorReply("ERR unknown command")
	}
}

// executeScript is execute for EVALSHA. Without an argument the script only checks the connection.
func (c *session) executeScript(command []string, isAsking bool) {
	m := c.master
	count, err := strconv.Atoi(command[2])
	m.run.must(err)
	call := &call{session: c, keys: command[3 : 3+count], arrived: m.run.now()}
	if len(command) > 3+count {
		call.argument = command[3+count]
		m.calls = append(m.calls, call)
	}
	isPaused := func() bool { return c.has(ClientPause) && c.redirect(call.keys, isAsking) == "" }
	for c.has(Freeze) || isPaused() {
		wasPaused := c.has(ClientPause)
		c.block()
		c.isFreed = c.isFreed || wasPaused && c.hasClientLeft()
	}
	call.at = m.run.now()
	if call.isOfRequests() && c.has(DropBefore) {
		c.cut()
	}
	switch {
	case c.isDeaf():
		call.isUnanswered = true
	case !c.isFreed:
		call.reply = c.evaluate(call, isAsking)
		if call.isOfRequests() && c.has(DropAfter) {
			call.isUnanswered = true
			c.cut()
			return
		}
		call.replyArrives = m.run.now() + m.run.latency(c.address.Addr(), c.client)
		c.reply(call.reply)
	}
}

func (c *session) hasClientLeft() bool {
	select {
	case <-c.conn.PeerClosed():
		return true
	default:
		return false
	}
}

// evaluate returns the reply to a script call: a string, or an encoded error.
func (c *session) evaluate(call *call, isAsking bool) any {
	m := c.master
	if c.has(Loading) {
		return errLoading
	}
	if redirection := c.redirect(call.keys, isAsking); redirection != "" {
		return redirection
	}
	if !c.hasScript {
		return errorReply("NOSCRIPT No matching script. Please use EVAL.")
	}
	if call.argument == "" {
		return ""
	}
	var values []string
	for _, key := range call.keys {
		ttl := m.keys[key].expires - m.run.now().Truncate(time.Millisecond)
		values = append(values, m.get(key), strconv.FormatInt(ttl.Milliseconds(), 10))
	}
	reply, writes, err := m.engine.decide(call.keys, values, call.argument)
	// The script declares no flags, so Redis runs it until its first write.
	switch {
	case !m.run.must(err):
		return errorReply("ERR the script has failed")
	case len(writes) > 0 && !c.isMaster():
		return errorReply("READONLY You can't write against a read only replica. script: %s", scriptSHA)
	case len(writes) > 0 && c.has(RefuseWrites):
		return errorReply("NOREPLICAS Not enough good replicas to write. script: %s", scriptSHA)
	case len(writes) > 0 && c.has(OutOfMemory):
		return errorReply("OOM command not allowed when used memory > 'maxmemory'. script: %s", scriptSHA)
	}
	m.store(call, writes)
	return reply
}
