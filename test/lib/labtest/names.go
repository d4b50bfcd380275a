package labtest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// Names returns a resolver whose name server takes delay for each answer, and says that every name stands for these
// addresses. Write names with a dot at the end: others are looked up in every search domain.
func Names(delay time.Duration, addresses ...string) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer func() { _ = server.Close() }()
			for answerStream(server, delay, addresses) == nil {
			}
		}()
		return client, nil
	}}
}

// answerStream reads one question and answers it, in the format of RFC 1035 over TCP.
func answerStream(server net.Conn, delay time.Duration, addresses []string) error {
	var size [2]byte
	if _, err := io.ReadFull(server, size[:]); err != nil {
		return err
	}
	question := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(server, question); err != nil {
		return err
	}
	time.Sleep(delay)
	reply := answerName(question, addresses)
	_, err := server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
	return err
}

// NameServer is a name server for whole programs, which find it by /etc/resolv.conf.
type NameServer struct {
	socket  net.PacketConn
	serving sync.WaitGroup

	mu    sync.Mutex
	names map[string]hostName
}

type hostName struct {
	delay     time.Duration
	addresses []string
}

// StartNameServer starts a name server that knows no name, at the host:port. The caller must Close it.
func StartNameServer(addr string) (*NameServer, error) {
	socket, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, fmt.Errorf("labtest: %w", err)
	}
	n := &NameServer{socket: socket, names: map[string]hostName{}}
	n.serving.Go(n.serve)
	return n, nil
}

// Close ends it.
func (n *NameServer) Close() error {
	defer n.serving.Wait()
	return n.socket.Close()
}

// Set makes the name stand for these addresses, in this order. Each answer about it takes delay.
func (n *NameServer) Set(name string, delay time.Duration, addresses ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[name] = hostName{delay: delay, addresses: addresses}
}

func (n *NameServer) serve() {
	for {
		question := make([]byte, 512)
		size, from, err := n.socket.ReadFrom(question)
		if err != nil {
			return
		}
		n.serving.Go(func() {
			n.mu.Lock()
			host := n.names[askedName(question[:size])]
			n.mu.Unlock()
			time.Sleep(host.delay)
			_, _ = n.socket.WriteTo(answerName(question[:size], host.addresses), from) // an error means that the client is gone
		})
	}
}

// The format of RFC 1035: a header, then the name in parts with their lengths, its type and its class.
const headerSize = 12

// askedName is the name that is looked up, without a dot at the end.
func askedName(question []byte) string {
	var parts []string
	for at := headerSize; question[at] != 0; at += 1 + int(question[at]) {
		parts = append(parts, string(question[at+1:at+1+int(question[at])]))
	}
	return strings.Join(parts, ".")
}

// answerName says that the name stands for those of the addresses that have the version which is asked for.
func answerName(question []byte, addresses []string) []byte {
	end := headerSize
	for question[end] != 0 {
		end += 1 + int(question[end])
	}
	end += 1 + 4 // the end of the name, the type and the class
	reply := append([]byte{}, question[:end]...)
	copy(reply[2:headerSize], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0})
	kind := question[end-3]
	for _, address := range addresses {
		ip := net.ParseIP(address)
		data, version := ip.To16(), byte(28)
		if ip.To4() != nil {
			data, version = ip.To4(), 1
		}
		if version == kind {
			reply[7]++
			reply = append(reply, 0xc0, headerSize, 0, kind, 0, 1, 0, 0, 0, 1, 0, byte(len(data)))
			reply = append(reply, data...)
		}
	}
	return reply
}
