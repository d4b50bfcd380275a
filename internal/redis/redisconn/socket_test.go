package redisconn_test

import (
	"net"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// pinged returns a connection that has sent a command, and the server's end of it.
func pinged(t *testing.T) (*redisconn.Conn, net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := redisconn.Dial(t.Context(), redisconn.Target{Address: listener.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); server.Close() })
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		t.Fatal(err)
	}
	return conn, server
}

func TestConn_IsSilentOnlyWhileItWaitsForTheServer(t *testing.T) {
	conn, server := pinged(t)
	if got := conn.Silence(); got != 0 {
		t.Errorf("silent for %v, although nothing has tried to read the reply", got)
	}
	read := make(chan error)
	go func() { _, err := conn.Read(make([]byte, 16)); read <- err }()
	labtest.Eventually(t, "the silence to grow", func() bool { return conn.Silence() > 5*time.Millisecond })
	if _, err := server.Write([]byte("+PONG\r\n")); err != nil {
		t.Fatal(err)
	}
	if err := <-read; err != nil || conn.Silence() != 0 {
		t.Errorf("after the reply: error %v, silent for %v", err, conn.Silence())
	}
}

func TestConn_ReadsAReplyThatHasArrivedAlsoAfterTheDeadline(t *testing.T) {
	conn, server := pinged(t)
	if _, err := server.Write([]byte("+PONG\r\n")); err != nil {
		t.Fatal(err)
	}
	labtest.Eventually(t, "the reply to arrive", conn.HasUnread)
	for i, wantErr := range []bool{false, true} {
		if err := conn.SetReadDeadline(time.Now().Add(-time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 16)); (err != nil) != wantErr {
			t.Errorf("read %d: error %v, want one: %v", i, err, wantErr)
		}
	}
}
