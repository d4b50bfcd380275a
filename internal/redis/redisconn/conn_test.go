package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// replies is a connection that a test has filled.
type replies struct {
	net.Conn
	io.Reader
}

func (r replies) Read(b []byte) (int, error) { return r.Reader.Read(b) }

func connTo(r io.Reader) *Conn { return newConn(replies{Reader: r}, "hunter2") }

// read reads everything and returns how much that is.
func read(r io.Reader) (int64, error) {
	return io.Copy(io.Discard, struct{ io.Reader }{connTo(r)})
}

func TestConn_RefusesWhatNoRedisSends(t *testing.T) {
	for name, test := range map[string]struct {
		reply string
		want  error
	}{
		"a huge string":            {"$999999999999\r\n", ErrTooLarge},
		"a length beyond integers": {"$" + strings.Repeat("9", 100) + "\r\n", ErrTooLarge},
		"a huge array":             {"*999999999\r\n", ErrTooLarge},
		"many large arrays":        {strings.Repeat("*100000\r\n", 3), ErrTooLarge},
		"deep nesting":             {strings.Repeat("*1\r\n", 9), ErrTooLarge},
		"deep nesting at the end":  {strings.Repeat("*2\r\n:1\r\n", 9), ErrTooLarge},
		"a length that is none":    {"$4x\r\nabcd\r\n", ErrProtocol},
		"another protocol":         {"HTTP/1.1 400 Bad Request\r\n", ErrProtocol},
		"version 3":                {"%1\r\n+a\r\n+b\r\n", ErrProtocol},
		"a huge string in an array": {
			"*2\r\n$3\r\nabc\r\n$9999999\r\n", ErrTooLarge,
		},
		"many strings that are large together": {
			"*100\r\n" + strings.Repeat("$1000000\r\n"+strings.Repeat("x", 1e6)+"\r\n", 9), ErrTooLarge,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if n, err := read(strings.NewReader(test.reply)); !errors.Is(err, test.want) {
				t.Errorf("%v after %d bytes, want %v", err, n, test.want)
			}
		})
	}
}

// endless sends the same text for ever.
type endless struct {
	text string
	rest string
}

func (e *endless) Read(b []byte) (n int, err error) {
	if e.rest == "" {
		e.rest = e.text
	}
	n = copy(b, e.rest)
	e.rest = e.rest[n:]
	return n, nil
}

func TestConn_EndsAnEndlessReply(t *testing.T) {
	for name, reply := range map[string]io.Reader{
		"a line":   io.MultiReader(strings.NewReader("+"), &endless{text: strings.Repeat("x", 1000)}),
		"a length": io.MultiReader(strings.NewReader("$"), &endless{text: strings.Repeat("0", 1000)}),
		"an array": io.MultiReader(strings.NewReader("*200000\r\n"), &endless{text: "$90\r\n" + strings.Repeat("x", 90) + "\r\n"}),
	} {
		t.Run(name, func(t *testing.T) {
			if n, err := read(reply); !errors.Is(err, ErrTooLarge) || n > maxReply {
				t.Errorf("%v after %d bytes, want %v after at most %d", err, n, ErrTooLarge, maxReply)
			}
		})
	}
}

// TestConn_PassesRepliesOn: honest replies arrive as they were sent, whatever the size of the pieces that are sent and
// read, and however many there are.
func TestConn_PassesRepliesOn(t *testing.T) {
	nodes := strings.Repeat("07c37dfeb235213a872192d90877d0cd55635b91 127.0.0.1:30004@31004,host slave - 0 1 4 connected\n", 1000)
	sent := strings.Repeat(strings.Join([]string{
		"+OK\r\n", "-ERR no\r\n", ":-12\r\n", "$-1\r\n", "*-1\r\n", "$0\r\n\r\n", "*0\r\n", "$6\r\n*9\r\n$9\r\n",
		"*3\r\n*2\r\n:1\r\n$1\r\n\n\r\n*0\r\n*1\r\n*1\r\n$-1\r\n", "*2\r\n*2\r\n:1\r\n-ERR no\r\n+a\r\n",
		"-" + strings.Repeat("x", 10_000) + "\r\n", fmt.Sprintf("$%d\r\n%s\r\n", len(nodes), nodes),
	}, ""), 100) // more than the largest reply in total
	server, client := net.Pipe()
	writes, reads := rand.New(rand.NewPCG(1, 1)), rand.New(rand.NewPCG(1, 2))
	go func() {
		for rest := sent; len(rest) > 0; {
			n := min(len(rest), 1+writes.IntN(5000))
			if _, err := io.WriteString(server, rest[:n]); err != nil {
				t.Error(err)
				return
			}
			rest = rest[n:]
		}
		_ = server.Close()
	}()
	c := newConn(client, "")
	var got strings.Builder
	for piece := make([]byte, 20_000); ; {
		n, err := c.Read(piece[:1+reads.IntN(len(piece))])
		got.Write(piece[:n])
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if got.String() != sent {
		t.Errorf("%d bytes arrived of %d, or other ones", got.Len(), len(sent))
	}
	if len(c.missing) > 0 || c.bulk > 0 || c.size > 0 || c.elements > 0 {
		t.Errorf("after complete replies something is missing: %+v", c)
	}
}

// TestConn_SurvivesTimeouts: whoever waits for an event in vain can go on waiting, in the middle of a line too.
func TestConn_SurvivesTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := net.Pipe()
		go func() {
			for _, piece := range []string{"+O", "K", "\r\n$3\r", "\nab", "c\r\n"} {
				time.Sleep(5 * time.Millisecond)
				_, _ = io.WriteString(server, piece) // the reader tells
			}
			_ = server.Close()
		}()
		c := newConn(client, "")
		var got strings.Builder
		for timeouts := 0; ; {
			_ = c.SetReadDeadline(time.Now().Add(time.Millisecond)) // fails once the server has closed the pipe
			piece := make([]byte, 2)
			n, err := c.Read(piece)
			got.Write(piece[:n])
			switch {
			case errors.Is(err, os.ErrDeadlineExceeded):
				timeouts++
			case errors.Is(err, io.EOF):
				if got.String() != "+OK\r\n$3\r\nabc\r\n" || timeouts < 10 {
					t.Errorf("%q arrived in spite of %d timeouts", got.String(), timeouts)
				}
				return
			case err != nil:
				t.Fatal(err)
			}
		}
	})
}

// TestConn_HidesWhatServersQuote uses the words of Redis 5, 6 and 7, and those of a server that nobody knows.
func TestConn_HidesWhatServersQuote(t *testing.T) {
	for said, want := range map[string]string{
		"-ERR unknown command `AUTH`, with args beginning with: `svc`, `hunter2`, ": "-ERR unknown command `AUTH`",
		"-ERR unknown command 'HELLO', with args beginning with: '2' 'AUTH' 'svc' ": "-ERR unknown command 'HELLO'",
		"-ERR what is AUTH svc hunter2?":                                            "-ERR what is AUTH svc [secret]?",
		"-ERR Client sent AUTH, but no password is set":                             "-ERR Client sent AUTH, but no password is set",
		"-LOADING":                      "-LOADING",
		"$22\r\n-ERR args of hunter2..": "$22\r\n-ERR args of hunter2..", // no error, but what was asked for
	} {
		got, err := io.ReadAll(connTo(strings.NewReader(said + "\r\n")))
		if err != nil || string(got) != want+"\r\n" {
			t.Errorf("%q becomes %q, %v; want %q", said, got, err, want)
		}
	}
}

// TestConn_SaysWhyItIsRefused: a server that is full says so to whoever connects and hangs up, which a client would take
// for the answer to its first command.
func TestConn_SaysWhyItIsRefused(t *testing.T) {
	for _, reason := range []string{"ERR max number of clients reached", "DENIED Redis is running in protected mode"} {
		var refused RefusedError
		if _, err := read(strings.NewReader("-" + reason + "\r\n")); !errors.As(err, &refused) || string(refused) != reason {
			t.Errorf("%v, want the refusal %q", err, reason)
		}
	}
}

// The server has said why and hung up before the first command could be written.
func TestConn_SaysWhyItIsRefused_BeforeTheFirstCommand(t *testing.T) {
	c := newConn(closed{replies{Reader: strings.NewReader("-ERR max number of clients reached\r\n")}}, "")
	_, err := c.Write([]byte("PING\r\n"))
	if refused, ok := errors.AsType[RefusedError](err); !ok {
		t.Errorf("the error is %v, want %T", err, refused)
	}
}

type closed struct{ net.Conn }

func (closed) Write([]byte) (int, error) { return 0, syscall.ECONNRESET }

func TestDial_EndsWithItsContext(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	var failed *net.OpError
	target := Target{Address: silent.Addr().String(), TLS: &tls.Config{ServerName: "localhost"}}
	if _, err := Dial(ctx, target); !errors.As(err, &failed) || failed.Op != "dial" {
		t.Errorf("a server that never shakes hands: %v, want an error of dialing", err)
	}
}

// BenchmarkConn_Read reads the answer to a batch of 64 decisions, as a client does.
func BenchmarkConn_Read(b *testing.B) {
	reply := "$1415\r\n" + strings.Repeat("x", 1415) + "\r\n"
	c := connTo(&endless{text: reply})
	into := make([]byte, 32<<10)
	for b.Loop() {
		for read := 0; read < len(reply); {
			n, err := c.Read(into)
			if err != nil {
				b.Fatal(err)
			}
			read += n
		}
	}
}
