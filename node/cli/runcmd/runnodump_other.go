//go:build !linux

package runcmd

import (
	"fmt"
	"syscall"
)

// disableCoreDumps disables core dumps, which would contain the keys.
func disableCoreDumps() error {
	if err := syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}); err != nil {
		return fmt.Errorf("forbid core dumps: %w", err)
	}
	return nil
}
