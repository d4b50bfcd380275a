//go:build !unix

package rawio

import "errors"

// SocketOf finds no socket on these systems, so the functions below are never called.
const isSupported = false

func read(uintptr, []byte) (int, error)  { return 0, errors.ErrUnsupported }
func write(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }

// IsReadable tells whether Read would return something else than syscall.EAGAIN.
func IsReadable(uintptr) bool { return true }
