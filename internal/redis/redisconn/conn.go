package redisconn

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
)

// The largest reply that a server may send. CLUSTER NODES and CLUSTER SLOTS of a Cluster with a thousand nodes and
// CLIENT LIST with ten thousand clients still fit.
const (
	maxReply    = 8 << 20   // bytes
	maxElements = 256 << 10 // that all arrays of a reply announce together
	maxDepth    = 8         // arrays within arrays
	maxLine     = 64 << 10  // bytes of a line, such as an error
)

var (
	// ErrTooLarge is what reading ends with when a reply is larger than any that Redis has to send.
	ErrTooLarge = errors.New("redis: a reply is too large")
	// ErrProtocol is what reading ends with when a reply is not in version 2 of Redis' protocol.
	ErrProtocol = errors.New("redis: a reply is not in Redis' protocol")
)

// RefusedError is what a server says before it hangs up on a new connection: it is full, or in protected mode.
type RefusedError string

func (e RefusedError) Error() string { return "redis: the connection is refused: " + string(e) }

// Conn is a connection to a server whose replies are bounded. Clients allocate what a reply announces before it has
// arrived, and recurse into nested arrays; reading fails before they see an announcement that exceeds the bounds.
//
// Servers quote commands that they do not know, AUTH with its password for one. Error replies are passed on without
// what they quote, and without the password of the connection.
type Conn struct {
	net.Conn
	socket *socket // below TLS
	r      *bufio.Reader
	secret string
	begun  bool  // a reply has begun to arrive
	err    error // ends the connection

	line  []byte // has arrived, up to its end or not
	ready []byte // the part of a complete line that the caller has not read yet
	bulk  int    // bytes of a string, and of the line break after it, that the caller has not read yet

	missing  []int // elements that each open array still lacks, the outermost first
	size     int   // bytes of the reply so far, and of the string that it has announced
	elements int   // of all arrays of the reply
}

func newConn(conn net.Conn, secret Secret) *Conn {
	return &Conn{Conn: conn, r: bufio.NewReader(conn), secret: string(secret)}
}

// Read implements net.Conn. It returns parts of one line or of one string at a time.
func (c *Conn) Read(b []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	if len(c.ready) == 0 && c.bulk == 0 {
		if err := c.readLine(); err != nil {
			return 0, err
		}
		if c.err = c.follow(); c.err != nil {
			return 0, c.err
		}
	}
	if len(c.ready) > 0 {
		n := copy(b, c.ready)
		c.ready = c.ready[n:]
		return n, nil
	}
	n, err := c.r.Read(b[:min(len(b), c.bulk)])
	if c.bulk -= n; c.bulk == 0 {
		c.end()
	}
	return n, err
}

// Write implements net.Conn. A server that refuses the connection may have closed it before the first command. It has
// said why, which a failed write would hide.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if !c.begun && (errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)) {
		if _, reason := c.Read(make([]byte, 1)); reason != nil {
			err = fmt.Errorf("%w: %w", err, reason)
		}
	}
	return n, err
}

// readLine reads to the end of the line. After a timeout it can go on where it was.
func (c *Conn) readLine() error {
	for {
		part, err := c.r.ReadSlice('\n')
		c.line = append(c.line, part...)
		switch {
		case len(c.line) > maxLine:
			c.err = ErrTooLarge
			return c.err
		case err == nil:
			return nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return err
		}
	}
}

// follow finds out what the line begins or ends, and readies it for the caller.
func (c *Conn) follow() error {
	line := c.line
	c.line = c.line[:0]
	if c.size += len(line); c.size > maxReply {
		return ErrTooLarge
	}
	if line[0] == '-' {
		line = c.redact(line)
		if !c.begun && isRefusal(string(line)) {
			return RefusedError(strings.TrimSpace(string(line[1:])))
		}
	}
	c.begun = true
	c.ready = line
	switch line[0] {
	case '+', '-', ':':
		c.end()
		return nil
	case '$', '*':
		n, err := strconv.Atoi(strings.TrimSuffix(string(line[1:]), "\r\n"))
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			return ErrProtocol
		}
		return c.begin(line[0], n)
	default:
		return ErrProtocol
	}
}

// begin starts a string or an array of length n, which is negative for nothing at all.
func (c *Conn) begin(kind byte, n int) error {
	switch {
	case n > maxReply:
		return ErrTooLarge
	case n < 0 || kind == '*' && n == 0:
		c.end()
	case kind == '*':
		if c.elements += n; c.elements > maxElements || len(c.missing) == maxDepth {
			return ErrTooLarge
		}
		c.missing = append(c.missing, n)
	default:
		c.bulk = n + len("\r\n")
		if c.size += c.bulk; c.size > maxReply {
			return ErrTooLarge
		}
	}
	return nil
}

// end completes one value, and every array whose last element it is.
func (c *Conn) end() {
	for ; len(c.missing) > 0; c.missing = c.missing[:len(c.missing)-1] {
		last := &c.missing[len(c.missing)-1]
		if *last--; *last > 0 {
			return
		}
	}
	c.size, c.elements = 0, 0
}

// redact removes what an error reply quotes of the command. "ERR unknown command 'AUTH', with args beginning with:
// 'user' 'password'" ends before the arguments.
func (c *Conn) redact(line []byte) []byte {
	text, _, quotes := strings.Cut(string(line), ", with args beginning with")
	code, rest, _ := strings.Cut(text, " ")
	if !quotes && (c.secret == "" || !strings.Contains(rest, c.secret)) {
		return line
	}
	if c.secret != "" {
		rest = strings.ReplaceAll(rest, c.secret, "[secret]")
	}
	return []byte(code + " " + strings.TrimSpace(rest) + "\r\n")
}

// isRefusal tells whether a server says the line before it hangs up, whatever it is asked.
func isRefusal(line string) bool {
	return strings.HasPrefix(line, "-ERR max number of clients") || strings.HasPrefix(line, "-DENIED ")
}
