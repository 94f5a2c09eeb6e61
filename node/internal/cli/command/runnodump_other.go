//go:build !linux

package command

import (
	"fmt"
	"syscall"
)

// forbidDumps disables core dumps, which would contain the keys.
func forbidDumps() error {
	if err := syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}); err != nil {
		return fmt.Errorf("forbid core dumps: %w", err)
	}
	return nil
}
