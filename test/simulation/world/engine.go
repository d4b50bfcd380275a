package world

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// wrapper runs the service's script with the time of the bubble, and on values that the simulation keeps. ARGV has the
// script's argument, the time in microseconds, and for each key its value, which is empty if there is none, and its
// TTL. It returns the script's reply, and then the key, the value and the TTL of each SET.
const wrapper = `
local clock, stored, ttls, results = tonumber(ARGV[2]), {}, {}, {''}
for i, key in ipairs(KEYS) do stored[key], ttls[key] = ARGV[1 + 2 * i] ~= '' and ARGV[1 + 2 * i], ARGV[2 + 2 * i] end
local function call(command, key, value, unit, ttl)
  if command == 'TIME' then return {tostring(math.floor(clock / 1000000)), tostring(clock % 1000000)} end
  assert(stored[key] ~= nil, 'the key is not among KEYS')
  if command == 'GET' then return stored[key] end
  if command == 'PTTL' then return tonumber(ttls[key]) end
  if unit == 'KEEPTTL' then unit, ttl = 'PX', ttls[key] end
  assert(command == 'SET' and unit == 'PX', 'the command is not simulated')
  stored[key] = value
  results[#results + 1], results[#results + 2], results[#results + 3] = key, value, ttl
end
local function decide(redis, ARGV)
`

const wrapperEnd = `
end
results[1] = decide({call = call, pcall = call}, {ARGV[1]})
return results
`

// engine is a real Redis that runs the script for all simulated ones, and stores nothing. The clock of a bubble stands
// still while a goroutine waits for it. It is not safe for concurrent use.
type engine struct {
	conn net.Conn
	in   *bufio.Reader
	out  []byte
	sha  string
}

func newEngine(t testing.TB) *engine {
	t.Helper()
	conn, err := net.Dial("unix", labtest.NewServer(t, lab.Config{Unix: true}).Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	e := &engine{conn: conn, in: bufio.NewReader(conn)}
	if err = e.send([]string{"script", "load", wrapper + scripts.Decide() + wrapperEnd}); err == nil {
		e.sha, err = readString(e.in)
	}
	if err != nil {
		t.Fatalf("loading the script: %v", err)
	}
	return e
}

func (e *engine) send(command []string) error {
	e.out = appendValue(e.out[:0], command)
	_, err := e.conn.Write(e.out)
	return err
}

// write is a SET of the script.
type write struct {
	key, value string
	ttl        time.Duration
}

// decide runs the script on keys. Values has a value and a TTL for each.
func (e *engine) decide(keys, values []string, argument string) (reply string, writes []write, err error) {
	clock := strconv.FormatInt(time.Now().UnixMicro(), 10)
	command := slices.Concat([]string{"evalsha", e.sha, strconv.Itoa(len(keys))}, keys, []string{argument, clock}, values)
	if err := e.send(command); err != nil {
		return "", nil, fmt.Errorf("sending the script: %w", err)
	}
	results, err := readStrings(e.in)
	if err != nil {
		return "", nil, fmt.Errorf("running the script: %w", err)
	}
	for set := range slices.Chunk(results[1:], 3) {
		milliseconds, err := strconv.ParseInt(set[2], 10, 64)
		if err != nil || milliseconds <= 0 {
			return "", nil, fmt.Errorf("the script sets the TTL %q, which Redis rejects", set[2])
		}
		const longest = int64(100 * 365 * 24 * time.Hour / time.Millisecond) // More could overflow.
		writes = append(writes, write{set[0], set[1], time.Duration(min(milliseconds, longest)) * time.Millisecond})
	}
	return results[0], writes, nil
}
