// Package rawio reads and writes sockets without telling Go's scheduler.
//
// An ordinary system call wakes the runtime's monitor thread if the process was idle, and that thread then polls every
// 20 µs for calls that block. At low load, that happens several times for each request. The sockets of package net
// never block, so the monitor has nothing to do for them.
package rawio

import (
	"errors"
	"net"
	"os"
	"syscall"
)

// SocketOf returns the socket of a plain TCP or Unix connection, and nil for any other. A wrapper can offer its socket
// too, as gRPC's TLS connection does, but reading and writing there would bypass the wrapper.
func SocketOf(conn net.Conn) syscall.RawConn {
	switch conn.(type) {
	case *net.TCPConn, *net.UnixConn:
		if socket, err := conn.(syscall.Conn).SyscallConn(); err == nil && isSupported {
			return socket
		}
	}
	return nil
}

// Writer writes to a socket of package net, within its deadline. It is not safe for concurrent use.
type Writer struct {
	socket syscall.RawConn
	try    func(fd uintptr) bool // tryWrite, allocated once

	// The argument and the result of tryWrite.
	rest []byte
	err  error
}

// NewWriter returns the Writer of a socket.
func NewWriter(socket syscall.RawConn) *Writer {
	w := &Writer{socket: socket}
	w.try = w.tryWrite
	return w
}

// Write implements io.Writer.
func (w *Writer) Write(b []byte) (int, error) {
	w.rest, w.err = b, nil
	err := w.socket.Write(w.try)
	n := len(b) - len(w.rest)
	if w.rest = nil; err == nil && w.err != nil {
		err = Error("write", w.err)
	}
	return n, err
}

// tryWrite returns false if the socket has no room for the rest yet.
func (w *Writer) tryWrite(fd uintptr) bool {
	for len(w.rest) > 0 {
		switch n, err := write(fd, w.rest); {
		case err == nil:
			w.rest = w.rest[n:]
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			return false
		default:
			w.err = err
			return true
		}
	}
	return true
}

// Read reads into a buffer that is not empty. The error is syscall.EAGAIN if nothing has arrived yet. It returns 0 and
// no error at the end of the connection.
func Read(fd uintptr, b []byte) (n int, err error) {
	for err = syscall.EINTR; errors.Is(err, syscall.EINTR); {
		n, err = read(fd, b)
	}
	return max(n, 0), err
}

// Error wraps the error of a system call as package net does.
func Error(op string, err error) error {
	return &net.OpError{Op: op, Net: "socket", Err: os.NewSyscallError(op, err)}
}
