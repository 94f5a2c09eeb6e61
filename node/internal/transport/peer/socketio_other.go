//go:build unix && (!linux || race)

package peer

import "syscall"

// Only Linux has a stable interface for raw system calls. The race detector also needs the ordinary calls, which tell
// it that a write happens before the matching read.

func readSocket(fd int, p []byte) (int, error) { return syscall.Read(fd, p) }

func writeSocket(fd int, p []byte) (int, error) { return syscall.Write(fd, p) }
