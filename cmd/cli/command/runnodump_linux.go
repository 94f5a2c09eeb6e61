package command

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// forbidDumps disables core dumps and prevents other processes of the same user from reading this process's memory,
// which contains the keys. The systemd units also prevent swapping. Locking all memory here would need a privilege, and
// would end a node whose caches exceed the limit.
func forbidDumps() error {
	if err := unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}); err != nil {
		var now unix.Rlimit // a system call filter may forbid the call if the unit has set the limit
		if unix.Getrlimit(unix.RLIMIT_CORE, &now) != nil || now.Max != 0 {
			return fmt.Errorf("forbid core dumps: %w", err)
		}
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("forbid core dumps and debuggers: %w", err)
	}
	return nil
}
