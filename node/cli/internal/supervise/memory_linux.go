package supervise

import (
	"os"

	"golang.org/x/sys/unix"
)

// memoryFile returns a new file that exists only in memory.
func memoryFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("transactions", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "transactions"), nil
}
