package rawio

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

// pair returns the two ends of a connection, and the socket of the first.
func pair(t *testing.T) (near, far net.Conn, socket syscall.RawConn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if near, err = net.Dial("tcp", l.Addr().String()); err == nil {
		far, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	return near, far, SocketOf(near)
}

func TestSocketOf_DoesNotReachThroughAWrapper(t *testing.T) {
	near, _, socket := pair(t)
	if socket == nil {
		t.Error("a TCP connection has no socket")
	}
	type encrypting struct{ *net.TCPConn }
	if SocketOf(encrypting{near.(*net.TCPConn)}) != nil {
		t.Error("a wrapper has given its socket away")
	}
}

func TestWriter_WritesMoreThanTheSocketHolds(t *testing.T) {
	near, far, socket := pair(t)
	sent := bytes.Repeat([]byte("0123456"), 3<<20)
	received := make(chan []byte)
	go func() { all, _ := io.ReadAll(far); received <- all }()
	n, err := NewWriter(socket).Write(sent)
	near.Close()
	if got := <-received; n != len(sent) || err != nil || !bytes.Equal(got, sent) {
		t.Errorf("wrote %d of %d with %v, and %d arrived", n, len(sent), err, len(got))
	}
}

func TestWriter_FailsAsPackageNetDoes(t *testing.T) {
	near, far, socket := pair(t)
	w, large := NewWriter(socket), make([]byte, 64<<20)
	_ = near.SetDeadline(time.Now().Add(10 * time.Millisecond))
	if n, err := w.Write(large); n == len(large) || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("wrote %d with %v, want a timeout", n, err)
	}
	_ = near.SetDeadline(time.Time{})
	far.Close()
	_, err := w.Write(large)
	if _, ok := errors.AsType[*net.OpError](err); !ok || !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		t.Errorf("got %v, want a reset", err)
	}
}

func TestRead_TellsNothingYetFromTheEnd(t *testing.T) {
	_, far, socket := pair(t)
	b := make([]byte, 8)
	_ = socket.Control(func(fd uintptr) {
		if n, err := Read(fd, b); n != 0 || !errors.Is(err, syscall.EAGAIN) || IsReadable(fd) {
			t.Errorf("an empty socket gives %d, %v", n, err)
		}
	})
	_, _ = far.Write([]byte("abc"))
	far.Close()
	for _, want := range []string{"abc", ""} {
		_ = socket.Read(IsReadable)
		_ = socket.Control(func(fd uintptr) {
			if n, err := Read(fd, b); string(b[:n]) != want || err != nil {
				t.Errorf("got %q, %v, want %q", b[:n], err, want)
			}
		})
	}
}
