//go:build unix

package driver

import (
	"os"

	"golang.org/x/sys/unix"
)

// lockFile takes an advisory lock. The kernel releases it when the file is closed, also by a crash.
func lockFile(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }
