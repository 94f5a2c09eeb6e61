//go:build !race

package peer

import (
	"syscall"
	"unsafe"
)

// These functions use raw system calls, which is safe because the sockets are non-blocking and TLS transfers only a few
// records at a time. An ordinary system call wakes the Go runtime's monitor thread, which on an idle node costs more
// than the message itself.

func readSocket(fd int, p []byte) (int, error) { return rawIO(syscall.SYS_READ, fd, p) }

func writeSocket(fd int, p []byte) (int, error) { return rawIO(syscall.SYS_WRITE, fd, p) }

func rawIO(trap uintptr, fd int, p []byte) (int, error) {
	n, _, errno := syscall.RawSyscall(trap, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
