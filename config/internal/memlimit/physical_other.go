//go:build !linux

package memlimit

import "golang.org/x/sys/unix"

// physicalBytes returns the size of the machine's memory, or 0 if it is unknown.
func physicalBytes() uint64 {
	for _, name := range []string{"hw.memsize", "hw.physmem"} { // macOS and FreeBSD, respectively
		if bytes, err := unix.SysctlUint64(name); err == nil {
			return bytes
		}
	}
	return 0
}
