package lab

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// maxDials bounds how many times a Listener remembers: the newest are kept.
const maxDials = 1 << 16

// Listener accepts connections on a free port of 127.0.0.1 and gives each one to a function. Closing it ends all of
// them, and waits for the function.
type Listener struct {
	listener net.Listener
	handling sync.WaitGroup

	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
	dials  []time.Time
}

// NewListener starts a Listener. handle has a connection for itself until it returns.
func NewListener(t T, handle func(net.Conn)) *Listener {
	t.Helper()
	l, err := listen()
	if err != nil {
		t.Fatal(err)
	}
	l.accept(handle)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func listen() (*Listener, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Listener{listener: l, conns: map[net.Conn]struct{}{}}, nil
}

func (l *Listener) accept(handle func(net.Conn)) {
	l.handling.Go(func() {
		for {
			c, err := l.listener.Accept()
			if err != nil {
				return
			}
			l.record()
			if !l.add(c) {
				return
			}
			l.handling.Go(func() {
				defer l.drop(c)
				handle(c)
			})
		}
	})
}

// Addr is the host:port to connect to.
func (l *Listener) Addr() string { return l.listener.Addr().String() }

// Dials are the times at which connections were accepted, the oldest first.
func (l *Listener) Dials() []time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.dials)
}

// Cut closes every connection there is. New ones are accepted.
func (l *Listener) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		_ = c.Close()
	}
}

// Close ends it.
func (l *Listener) Close() error {
	err := l.listener.Close()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.Cut()
	l.handling.Wait()
	return err
}

func (l *Listener) record() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.dials) == maxDials {
		l.dials = slices.Delete(l.dials, 0, maxDials/2)
	}
	l.dials = append(l.dials, time.Now())
}

// add makes Cut and Close end the connection too. It is false if Close was called before, and then c is closed.
func (l *Listener) add(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = c.Close()
		return false
	}
	l.conns[c] = struct{}{}
	return true
}

func (l *Listener) drop(c net.Conn) {
	_ = c.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

// NewDead makes the host:port behave as if its machine were gone: it loses what is sent to it, and refuses nothing.
func NewDead(t T, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	// The kernel drops the packets of new clients while a listener has as many waiting as it may.
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var listen error
	if err := raw.Control(func(fd uintptr) { listen = syscall.Listen(int(fd), 0) }); err != nil || listen != nil {
		t.Fatal(err, listen)
	}
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
}

// Answer is what a Fake says to one command: raw bytes of the protocol, "" to say nothing. args are the words of the
// command, the first one in lower case.
type Answer func(args []string) string

// HangUp makes a Fake close the connection instead of answering.
const HangUp = "\x00hang up"

// Forever makes a Fake answer with start, and then with piece again and again until the connection ends.
func Forever(start, piece string) string { return forever + start + forever + piece }

const forever = "\x00forever"

// Fake is a server that answers whatever a test wants, for the states that are hard to bring a real Redis into.
type Fake struct {
	*Listener

	mu     sync.Mutex
	answer Answer
}

// NewFake starts a fake on a free loopback port.
func NewFake(t T, answer Answer) *Fake {
	t.Helper()
	f := &Fake{answer: answer}
	f.Listener = NewListener(t, f.serve)
	return f
}

// Healthy answers what a master says to a client that connects, and asks decide about everything else.
func Healthy(decide Answer) Answer {
	return func(args []string) string {
		switch args[0] {
		case "hello":
			return "*2\r\n$5\r\nproto\r\n:2\r\n"
		case "auth", "select":
			return "+OK\r\n"
		case "ping":
			return "+PONG\r\n"
		case "role":
			return "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n"
		case "script":
			return "$40\r\n" + strings.Repeat("0", 40) + "\r\n"
		case "evalsha":
			if args[2] == strconv.Itoa(len(args)-3) { // the script has keys at most, and nothing to decide
				return "$0\r\n\r\n"
			}
		}
		return decide(args)
	}
}

// Decided is the script's reply about one bucket, as scripts/reply.go documents it.
func Decided(code byte, remaining, wait int64) string {
	reply := []byte{code}
	for _, n := range []int64{remaining, wait} {
		reply = append(reply, binary.BigEndian.AppendUint64(nil, uint64(n))[1:]...)
	}
	return fmt.Sprintf("$%d\r\n%s\r\n", len(reply), reply)
}

// URL is the address as the service takes it.
func (f *Fake) URL() string { return "redis://" + f.Addr() }

// Say changes what the fake answers from now on.
func (f *Fake) Say(answer Answer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answer = answer
}

func (f *Fake) serve(c net.Conn) {
	r := bufio.NewReader(c)
	for {
		args, err := readCommand(r)
		if err != nil {
			return
		}
		f.mu.Lock()
		answer := f.answer
		f.mu.Unlock()
		reply := answer(args)
		if reply == HangUp {
			return
		}
		if rest, endless := strings.CutPrefix(reply, forever); endless {
			start, piece, _ := strings.Cut(rest, forever)
			_, err = io.WriteString(c, start)
			for piece = strings.Repeat(piece, 1+32<<10/len(piece)); err == nil; {
				_, err = io.WriteString(c, piece)
			}
			return
		}
		if _, err := io.WriteString(c, reply); err != nil {
			return
		}
	}
}

func readCommand(r *bufio.Reader) ([]string, error) {
	n, err := readLength(r)
	if err != nil {
		return nil, err
	}
	args := make([]string, n)
	for i := range args {
		size, err := readLength(r)
		if err != nil {
			return nil, err
		}
		word := make([]byte, size+2)
		if _, err := io.ReadFull(r, word); err != nil {
			return nil, err
		}
		args[i] = string(word[:size])
	}
	if n > 0 {
		args[0] = strings.ToLower(args[0])
	}
	return args, nil
}

// readLength reads the number of a "*3" or "$5" line.
func readLength(r *bufio.Reader) (int, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return 0, err
	}
	if len(line) < 2 {
		return 0, io.ErrUnexpectedEOF
	}
	return strconv.Atoi(strings.TrimSpace(line[1:]))
}
