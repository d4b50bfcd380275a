package redisstore

import (
	"bufio"
	"context"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/scripts"
)

// A Redis that hangs runs what it has received when it continues, even if the connection was closed meanwhile. The
// requests have long been answered then, and only the reply tells what must be given back for them, and that a
// usage report must not be repeated. So a connection that has timed out is replaced, but stays open for that reply.

// lingerTime is the longest that it stays open.
const lingerTime = 10 * time.Minute

// keptOpen is a connection that go-redis cannot close, as it would after a timeout.
type keptOpen struct{ net.Conn }

func (keptOpen) Close() error { return nil }

// unanswered is a command whose reply is missing.
type unanswered struct {
	asking bool
	calls  []*failure.Call // copies, because the store has failed the calls themselves
	wanted []*failure.Call // those among them that must be completed
}

// noteUnanswered remembers the commands of a round trip that have timed out.
func (c *connection) noteUnanswered(commands []command) {
	for i := range commands {
		if commands[i].err == nil || CauseOf(commands[i].err) != failure.CauseIOTimeout {
			continue
		}
		u := unanswered{asking: commands[i].asking}
		for _, e := range commands[i].entries {
			call := e.call.Unanswered()
			if call != nil {
				u.wanted = append(u.wanted, call)
			} else {
				call = failure.NewCall(slices.Clone(e.call.Charges), time.Time{})
			}
			u.calls = append(u.calls, call)
		}
		c.unanswered = append(c.unanswered, u)
	}
}

// lingering has the connection of a worker that waits for such replies. There is at most one.
type lingering struct {
	sync.WaitGroup
	isBusy atomic.Bool
}

// close closes a connection to a master, now or when its missing replies have arrived.
func (l *lingering) close(ctx context.Context, c *connection, m *master) {
	giveUp := func() {
		c.close()
		for _, u := range c.unanswered {
			for _, call := range u.wanted {
				call.Fail(failure.CauseIOTimeout)
			}
		}
	}
	isWanted := slices.ContainsFunc(c.unanswered, func(u unanswered) bool { return u.wanted != nil })
	if !isWanted || l.isBusy.Swap(true) {
		giveUp()
		return
	}
	l.Go(func() {
		defer l.isBusy.Store(false)
		defer giveUp()
		defer context.AfterFunc(ctx, c.sever)()
		defer context.AfterFunc(m.left, c.sever)() // The next master does not have what this one charges.
		c.readUnanswered()
	})
}

// readUnanswered stops at the first reply that is not the expected one: go-redis may have read a part of it.
func (c *connection) readUnanswered() {
	_ = c.watch.conn.SetDeadline(time.Now().Add(lingerTime)) // The read reports what is wrong with the socket.
	in := bufio.NewReader(c.watch.conn)
	for _, u := range c.unanswered {
		if u.asking {
			_, _ = in.ReadString('\n') // The next read meets the same error.
		}
		reply, ok := readBulkString(in)
		for _, call := range u.calls {
			var reading scripts.Reading
			reply, reading = scripts.ReadResults(reply, call.Charges, call.Results)
			ok = ok && reading == scripts.Decided
		}
		if !ok || reply != "" {
			return
		}
		c.unanswered = c.unanswered[1:]
		for _, call := range u.wanted {
			call.Finish()
		}
	}
}

// readBulkString reads such a reply. The connection bounds its length.
func readBulkString(in *bufio.Reader) (reply string, ok bool) {
	line, err := in.ReadString('\n')
	digits, isBulk := strings.CutPrefix(strings.TrimSpace(line), "$")
	size, invalid := strconv.ParseUint(digits, 10, 31)
	if err != nil || !isBulk || invalid != nil {
		return "", false
	}
	text := make([]byte, size+uint64(len("\r\n")))
	_, err = io.ReadFull(in, text)
	return string(text[:size]), err == nil
}
