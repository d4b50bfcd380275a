package labtest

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
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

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
	*lab.Listener

	mu     sync.Mutex
	answer Answer
	dials  []time.Time
}

// NewFake starts a fake on a free loopback port.
func NewFake(t testing.TB, answer Answer) *Fake {
	t.Helper()
	f := &Fake{answer: answer}
	f.Listener = NewListener(t, func(c net.Conn) {
		f.mu.Lock()
		f.dials = append(f.dials, time.Now())
		f.mu.Unlock()
		f.serve(c)
	})
	return f
}

// Dials are the times at which connections were accepted, the oldest first.
func (f *Fake) Dials() []time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.dials)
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
