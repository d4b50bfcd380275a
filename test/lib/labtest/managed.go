package labtest

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// Provider is a company's Redis, which lacks some commands.
type Provider uint8

// The providers. Azure Managed Redis and Redis Software refuse what Redis Cloud refuses.
const (
	ElastiCacheServerless Provider = 1 + iota
	ElastiCache
	MemoryDB
	Memorystore
	RedisCloud
	Upstash
	Aiven
)

// administration is what most providers keep to themselves.
var administration = []string{"config", "acl", "debug", "replicaof", "slaveof", "shutdown"}

// offers are what each provider refuses, by its own list of commands.
var offers = map[Provider]struct {
	name    string
	refused []string
	noPerm  bool // the commands are there, but forbidden
	noKeys  bool // scripts without keys are refused as well
}{
	ElastiCacheServerless: {name: "elasticache-serverless", refused: administration, noKeys: true},
	ElastiCache:           {name: "elasticache", refused: append([]string{"save"}, administration...)},
	MemoryDB:              {name: "memorydb", refused: append([]string{"save"}, administration...)},
	Memorystore:           {name: "memorystore", refused: administration, noPerm: true},
	RedisCloud:            {name: "redis-cloud", refused: append([]string{"role"}, administration...)},
	Upstash:               {name: "upstash", refused: []string{"role", "config", "cluster", "debug", "wait"}},
	Aiven:                 {name: "aiven", refused: administration},
}

// Providers lists every provider, in order.
func Providers() []Provider {
	return []Provider{ElastiCacheServerless, ElastiCache, MemoryDB, Memorystore, RedisCloud, Upstash, Aiven}
}

// String is the name of the offer in lower case.
func (p Provider) String() string { return offers[p].name }

// refusal is the provider's error about the command, without its "-" and line break; "" if the server may answer.
func (p Provider) refusal(args []string) string {
	offer := offers[p]
	script := args[0] == "eval" || args[0] == "evalsha"
	switch {
	case offer.noKeys && script && len(args) > 2 && args[2] == "0":
		return "ERR Lua scripts without any input keys are not supported."
	case !slices.Contains(offer.refused, args[0]):
		return ""
	case offer.noPerm:
		name := args[0]
		if len(args) > 1 && (name == "config" || name == "acl") {
			name += "|" + strings.ToLower(args[1])
		}
		return "NOPERM User default has no permissions to run the '" + name + "' command"
	default:
		text := "ERR unknown command '" + args[0] + "', with args beginning with: "
		for _, arg := range args[1:] {
			text += "'" + arg + "' "
		}
		return text
	}
}

// Managed is a server as a provider offers it: it refuses what the provider refuses, in the provider's words, and the
// server behind it answers everything else. Subscriptions do not work through it.
type Managed struct {
	*lab.Listener
	provider Provider
	network  string // of the server: tcp or unix
	upstream string
}

// NewManaged puts the provider in front of the server at the address.
func NewManaged(t testing.TB, provider Provider, network, addr string) *Managed {
	t.Helper()
	l, err := lab.Listen()
	if err != nil {
		t.Fatal(err)
	}
	m := &Managed{Listener: l, provider: provider, network: network, upstream: addr}
	l.Accept(m.serve)
	t.Cleanup(func() { _ = l.Close() })
	return m
}

// URL is the address as the service takes it, without credentials.
func (m *Managed) URL() string { return "redis://" + m.Addr() }

// serve passes commands on as they come, and remembers where refusals belong among the answers.
func (m *Managed) serve(client net.Conn) {
	server, err := net.Dial(m.network, m.upstream)
	if err != nil {
		if tcp, ok := client.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // The client sees a reset, as if nothing listened.
		}
		return
	}
	if !m.Track(server) {
		return
	}
	refusals := make(chan string, 1024) // one for each command, "" if the server answers it
	var answering sync.WaitGroup
	answering.Go(func() {
		if answerInOrder(client, server, refusals) != nil {
			_, _ = client.Close(), server.Close() // so that no more commands come
		}
		for range refusals { // so that sending to it does not block
		}
	})
	_ = m.pass(server, client, refusals) // Both ends may close at any time.
	m.Drop(server)
	close(refusals)
	answering.Wait()
}

// pass sends the server what it may answer.
func (m *Managed) pass(server io.Writer, client io.Reader, refusals chan<- string) error {
	var raw bytes.Buffer
	commands, out := bufio.NewReader(io.TeeReader(client, &raw)), bufio.NewWriter(server)
	for {
		args, err := readCommand(commands)
		if err != nil || len(args) == 0 {
			return err
		}
		// The reader may have taken the beginning of later commands along.
		command := raw.Next(raw.Len() - commands.Buffered())
		refusal := m.provider.refusal(args)
		if refusal == "" {
			_, _ = out.Write(command) // Flush returns the error.
		}
		refusals <- refusal
		if commands.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
}

// answerInOrder sends the client refusals, and the server's answers in the place of those that are empty.
func answerInOrder(client io.Writer, server io.Reader, refusals <-chan string) error {
	replies, out := bufio.NewReader(server), bufio.NewWriter(client)
	for refusal := range refusals {
		if refusal != "" {
			fmt.Fprintf(out, "-%s\r\n", refusal)
		} else if err := copyReply(out, replies); err != nil {
			return err
		}
		if len(refusals) == 0 || replies.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyReply passes one reply on, in version 2 or 3 of the protocol.
func copyReply(w io.Writer, r *bufio.Reader) error {
	var reply bytes.Buffer
	for missing := 1; missing > 0; missing-- {
		line, err := r.ReadString('\n')
		if err != nil {
			return err
		}
		reply.WriteString(line)
		if !strings.ContainsAny(line[:1], "$*%~") {
			continue
		}
		n, err := strconv.Atoi(strings.TrimSpace(line[1:]))
		if err != nil {
			return err
		}
		switch line[0] {
		case '$':
			if n >= 0 {
				if _, err := io.CopyN(&reply, r, int64(n)+2); err != nil {
					return err
				}
			}
		case '%':
			missing += 2 * n
		default:
			missing += max(0, n)
		}
	}
	_, err := w.Write(reply.Bytes())
	return err
}
