package labtest

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"unsafe"
)

// OpenTerminal returns the two ends of a new pseudo-terminal: screen reads what a program writes to tty.
func OpenTerminal(t testing.TB) (screen, tty *os.File) {
	t.Helper()
	// The file is made afterwards, because File.Fd would keep Close from interrupting a Read.
	fd, err := syscall.Open("/dev/ptmx", syscall.O_RDWR|syscall.O_NOCTTY|syscall.O_CLOEXEC|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	ioctl := func(request uintptr, value *uint32) error {
		_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(value)))
		if errno != 0 {
			return errno
		}
		return nil
	}
	var unlocked, number uint32
	if err := errors.Join(ioctl(syscall.TIOCSPTLCK, &unlocked), ioctl(syscall.TIOCGPTN, &number)); err != nil {
		t.Fatal(err)
	}
	if tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	return os.NewFile(uintptr(fd), "/dev/ptmx"), tty
}
