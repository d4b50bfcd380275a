//go:build unix && (!linux || !(amd64 || arm64) || race)

package rawio

import "syscall"

const isSupported = true

// These are ordinary system calls. The race detector knows only of those that a read follows the write that it sees.

func read(fd uintptr, b []byte) (int, error)  { return syscall.Read(int(fd), b) }
func write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }

// IsReadable tells whether Read would return something else than syscall.EAGAIN.
func IsReadable(fd uintptr) bool {
	var first [1]byte
	_, _, err := syscall.Recvfrom(int(fd), first[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	return err != syscall.EAGAIN
}
