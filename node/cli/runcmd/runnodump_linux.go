package runcmd

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// disableCoreDumps disables core dumps and prevents other processes of the same user from reading this process's
// memory, which contains the keys. Swapping is disabled by the systemd units instead: locking all memory here would
// require a privilege, and would kill a node whose caches exceed the locked-memory limit.
func disableCoreDumps() error {
	if err := unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}); err != nil {
		// A system call filter may block setrlimit. That is fine if the unit has already set the limit to 0.
		var now unix.Rlimit
		if unix.Getrlimit(unix.RLIMIT_CORE, &now) != nil || now.Max != 0 {
			return fmt.Errorf("forbid core dumps: %w", err)
		}
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("forbid core dumps and debuggers: %w", err)
	}
	return nil
}
