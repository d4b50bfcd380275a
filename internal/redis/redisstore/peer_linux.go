package redisstore

import (
	"os"
	"syscall"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// peer tells when the server closes a connection that nobody uses. The zero value never does.
//
// Only go-redis reads from the socket. The kernel is asked with an epoll instance that reports nothing but the end of
// the connection, so that replies wake nobody here and cost no system call.
type peer struct {
	gone  <-chan struct{} // closed when the server has closed the connection, or after close
	epoll *os.File
}

// watchPeer needs a file descriptor of its own. If it gets none, a closed connection is noticed when it is used.
func watchPeer(conn *redisconn.Conn) peer {
	socket := conn.RawConn()
	if socket == nil {
		return peer{gone: conn.PeerClosed()}
	}
	var p peer
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return p
	}
	_ = syscall.SetNonblock(fd, true) // Go's runtime then waits for it as it does for sockets.
	epoll := os.NewFile(uintptr(fd), "epoll")
	wait, err := epoll.SyscallConn()
	controlErr := socket.Control(func(s uintptr) {
		if err == nil {
			err = syscall.EpollCtl(fd, syscall.EPOLL_CTL_ADD, int(s), &syscall.EpollEvent{Events: syscall.EPOLLRDHUP})
		}
	})
	if err != nil || controlErr != nil {
		_ = epoll.Close()
		return p
	}
	gone := make(chan struct{})
	p.epoll, p.gone = epoll, gone
	go func() {
		defer close(gone)
		_ = wait.Read(func(fd uintptr) bool {
			n, err := syscall.EpollWait(int(fd), make([]syscall.EpollEvent, 1), 0)
			return n > 0 || err != nil && err != syscall.EINTR
		})
	}()
	return p
}

// close ends the watch. It must be called once.
func (p *peer) close() {
	if p.epoll != nil {
		_ = p.epoll.Close()
		<-p.gone
	}
}
