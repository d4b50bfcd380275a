package server

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// gRPC keeps a read buffer for each idle connection of any other type.
func TestListen_CapsConnectionsWithoutWrappingThem(t *testing.T) {
	s := &Server{cfg: Config{GRPC: "127.0.0.1:0", Admin: "127.0.0.1:0"}}
	l, admin, err := s.listen()
	if err != nil {
		t.Fatal(err)
	}
	defer admin[0].Close()
	defer l.Close()
	l.limit = 2
	for range 4 {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
	}
	synctest.Test(t, func(t *testing.T) {
		accepted := make(chan net.Conn, 4)
		go func() {
			defer close(accepted)
			for {
				conn, err := l.Accept()
				if err != nil {
					if !errors.Is(err, net.ErrClosed) {
						t.Error(err)
					}
					return
				}
				if _, ok := conn.(*net.TCPConn); !ok {
					t.Errorf("accepted a %T", conn)
				}
				accepted <- conn
			}
		}()
		for range 2 {
			time.Sleep(time.Second)
			if len(accepted) != 2 {
				t.Errorf("%d connections are open, want 2", len(accepted))
			}
			(<-accepted).Close()
		}
		time.Sleep(time.Second)
		l.Close()
		time.Sleep(time.Second)
		for conn := range accepted {
			conn.Close()
		}
	})
}
