package sentinel

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

const (
	// minPause and maxPause bound the time before a Sentinel that failed is tried again. It doubles with every failure.
	minPause = 100 * time.Millisecond
	maxPause = 2 * time.Second
	// askSpacing is the shortest time between two questions to a Sentinel, however many events it sends.
	askSpacing = 5 * time.Millisecond
	// A Sentinel that announces more than eventBurst events within eventPause is not listened to for the rest of that
	// time. It is still asked.
	eventBurst = 1000
	eventPause = 5 * time.Second
)

// sentinelConn is a Sentinel and the two connections to it: one to ask who the master is, one to listen to its events.
// Each has a goroutine of its own, so a Sentinel that hangs delays nobody else.
type sentinelConn struct {
	w          *Watcher
	address    string        // as configured or announced
	configured bool          // by the user, and therefore never forgotten
	askNow     chan struct{} // has a token if the Sentinel is to be asked without waiting
	stop       context.CancelFunc

	// The rest is guarded by Watcher.mu.

	reachable   bool   // it answered the last question
	answer      answer // the last one that it gave
	silentSince time.Time
	subscribed  bool
	epoch       uint64 // the newest that it has named
	err         error  // the last one; nil if there never was any
	reported    string // the last problem that was reported
}

// id is how the vote knows the Sentinel: by its own id if it has told one, so that it counts once even if it is known
// by two addresses.
func (c *sentinelConn) id() string { return cmp.Or(c.answer.id, c.address) }

// start begins both sessions. They end with ctx, or when stop is called.
func (c *sentinelConn) start(ctx context.Context) {
	ctx, c.stop = context.WithCancel(ctx)
	c.w.running.Go(func() { repeat(ctx, c.poll) })
	c.w.running.Go(func() { repeat(ctx, c.listen) })
}

// repeat runs a session again whenever it has ended, after a pause that doubles unless the session took longer than the
// longest pause.
func repeat(ctx context.Context, session func(context.Context)) {
	pause := minPause
	for ctx.Err() == nil {
		began := time.Now()
		session(ctx)
		if time.Since(began) > maxPause {
			pause = minPause
		}
		redisconn.Sleep(ctx, redisconn.Jitter(pause))
		pause = min(2*pause, maxPause)
	}
}

// hurry has the Sentinel asked without waiting.
func (c *sentinelConn) hurry() {
	select {
	case c.askNow <- struct{}{}:
	default:
	}
}

// poll asks the Sentinel again and again, until that fails.
func (c *sentinelConn) poll(ctx context.Context) {
	conn, err := c.connect(ctx)
	for err == nil {
		var a answer
		if a, err = ask(conn, c.w.cfg.Master); err != nil {
			break
		}
		c.w.answered(c, a)
		select {
		case <-time.After(redisconn.Jitter(c.w.interval())):
		case <-c.askNow:
		case <-ctx.Done():
		}
		if !redisconn.Sleep(ctx, askSpacing-time.Since(a.asked)) {
			err = ctx.Err()
		}
	}
	if conn != nil {
		conn.close()
	}
	if ctx.Err() == nil {
		c.w.failed(c, err)
	}
}

// listen takes the Sentinel's events, until that fails.
func (c *sentinelConn) listen(ctx context.Context) {
	conn, err := c.connect(ctx)
	if err == nil {
		if _, err = conn.do([]string{"PSUBSCRIBE", "*"}); err == nil {
			c.w.subscribed(c)
			err = c.hear(ctx, conn)
		} else {
			err = fmt.Errorf("PSUBSCRIBE: %w", err)
		}
		conn.close()
	}
	if ctx.Err() == nil {
		c.w.unsubscribed(c, err)
	}
}

func (c *sentinelConn) hear(ctx context.Context, conn *connection) error {
	began := time.Now()
	for n := 1; ; n++ {
		if n%eventBurst == 0 {
			redisconn.Sleep(ctx, time.Until(began.Add(eventPause)))
			began = time.Now()
		}
		reply, err := conn.next(c.w.timing.poll)
		if err != nil {
			return err
		}
		if words, _ := reply.([]any); len(words) == 4 && words[0] == "pmessage" {
			channel, _ := words[2].(string)
			payload, _ := words[3].(string)
			c.w.heard(c, channel, payload)
		}
	}
}

// connection is one connection to a Sentinel. go-redis would do for questions, but its subscriptions panic when a
// server sends an array of an unexpected shape.
type connection struct {
	net.Conn
	r        *bufio.Reader
	patience redisconn.Patience // with every answer
	release  func() bool
}

// maxReply bounds what a reply takes in memory, in bytes. The longest ones describe a few dozen instances in a kilobyte
// or two each.
const maxReply = 512 << 10

// serverError is an error reply. It is a redis.Error, so that its cause is found like that of others.
type serverError string

func (e serverError) Error() string { return clean(string(e)) }

// RedisError implements redis.Error.
func (serverError) RedisError() {}

// connect opens a connection and logs in, with the password and certificates as they are now.
func (c *sentinelConn) connect(ctx context.Context) (*connection, error) {
	target, err := c.w.cfg.Sentinels.TargetAt(c.address, c.w.cfg.reachedAt(c.address))
	if err != nil {
		return nil, err
	}
	dialing, cancel := context.WithTimeout(ctx, c.w.timing.connect)
	defer cancel()
	dialed, err := redisconn.Dial(dialing, target)
	if err != nil {
		return nil, err
	}
	conn := &connection{Conn: dialed, r: bufio.NewReader(dialed), patience: c.w.timing.patience()}
	conn.release = context.AfterFunc(ctx, func() { _ = dialed.Close() })
	if target.Password == "" {
		return conn, nil
	}
	login := []string{"AUTH", string(target.Password)}
	if target.Username != "" {
		login = []string{"AUTH", target.Username, string(target.Password)}
	}
	if _, err := conn.do(login); err != nil {
		conn.close()
		return nil, fmt.Errorf("login: %w", err)
	}
	return conn, nil
}

func (c *connection) close() {
	c.release()
	_ = c.Close()
}

// do sends one command and returns its reply.
func (c *connection) do(command []string) (any, error) {
	replies, err := c.pipeline(command)
	if err != nil {
		return nil, err
	}
	if refused, ok := replies[0].(serverError); ok {
		return nil, refused
	}
	return replies[0], nil
}

// pipeline sends commands in one piece and returns their replies: string, int64, nil, serverError, or a slice of these.
func (c *connection) pipeline(commands ...[]string) ([]any, error) {
	var b []byte
	for _, words := range commands {
		b = fmt.Appendf(b, "*%d\r\n", len(words))
		for _, word := range words {
			b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(word), word)
		}
	}
	asked := time.Now()
	if err := c.SetDeadline(asked.Add(c.patience.Timeout())); err != nil {
		return nil, err
	}
	if _, err := c.Write(b); err != nil {
		return nil, err
	}
	replies := make([]any, len(commands))
	for i := range replies {
		var err error
		if replies[i], err = readReply(c.r); err != nil {
			return nil, err
		}
	}
	c.patience.Answered(time.Since(asked))
	return replies, nil
}

// next waits for an event. After a silence it sends a PING, because a peer that has lost its power looks the same as
// one that has nothing to say.
func (c *connection) next(silence time.Duration) (any, error) {
	if err := c.SetDeadline(time.Now().Add(silence)); err != nil {
		return nil, err
	}
	_, err := c.r.Peek(1) // leaves everything in place if it runs out of time
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		return c.do([]string{"PING"})
	}
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(c.patience.Timeout())); err != nil {
		return nil, err
	}
	return readReply(c.r)
}

// readReply reads one reply. The connection has checked the protocol and bounds what it passes on; Sentinels need far
// less than other servers.
func readReply(r *bufio.Reader) (any, error) {
	left := maxReply
	return readValue(r, &left)
}

func readValue(r *bufio.Reader, left *int) (any, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return nil, err
	}
	if len(line) < 3 {
		return nil, redisconn.ErrProtocol
	}
	kind, text := line[0], strings.TrimSuffix(line[1:], "\r\n")
	n, notNumber := strconv.Atoi(text)
	switch {
	case kind == '+':
		return text, nil
	case kind == '-':
		return serverError(text), nil
	case notNumber != nil || kind != ':' && n < -1:
		return nil, redisconn.ErrProtocol
	case kind == ':':
		return int64(n), nil
	case n < 0:
		return nil, nil
	case n > *left:
		return nil, redisconn.ErrTooLarge
	case kind == '*':
		*left -= 16 * n // the size of an interface
	default:
		*left -= n
	}
	if *left < 0 {
		return nil, redisconn.ErrTooLarge
	}
	if kind == '$' {
		b := make([]byte, n+len("\r\n"))
		_, err := io.ReadFull(r, b)
		return string(b[:n]), err
	}
	list := make([]any, n)
	for i := range list {
		if list[i], err = readValue(r, left); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// reason is what err says, without the addresses and ports that the operating system adds. They change with every
// attempt.
func reason(err error) string {
	var op *net.OpError
	if errors.As(err, &op) {
		err = op.Err
	}
	return clean(err.Error())
}
