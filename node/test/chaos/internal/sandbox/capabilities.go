package sandbox

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// dropCapabilities ensures that the programs that the calling thread starts have no capabilities and cannot gain
// any, as with CapabilityBoundingSet= and NoNewPrivileges=yes in baton.service. A program that root starts receives
// the capabilities in the thread's bounding and inheritable sets, so both are emptied.
func dropCapabilities() error {
	for c := uintptr(0); ; c++ {
		err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
		if errors.Is(err, unix.EINVAL) {
			break // c is past the kernel's last capability
		}
		if err != nil {
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData // the low and the high 32 bits
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return fmt.Errorf("read capabilities: %w", err)
	}
	sets[0].Inheritable, sets[1].Inheritable = 0, 0
	if err := unix.Capset(&header, &sets[0]); err != nil {
		return fmt.Errorf("drop inheritable capabilities: %w", err)
	}
	return unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

// CheckNoCapabilities returns an error unless /proc shows that a process has no capabilities and cannot gain any.
func CheckNoCapabilities(pid int) error {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return err
	}
	const none = "0000000000000000"
	for _, field := range [][2]string{
		{"CapInh", none}, {"CapPrm", none}, {"CapEff", none}, {"CapBnd", none}, {"CapAmb", none}, {"NoNewPrivs", "1"},
	} {
		_, rest, _ := strings.Cut(string(status), "\n"+field[0]+":\t")
		if got, _, _ := strings.Cut(rest, "\n"); got != field[1] {
			return fmt.Errorf("process %d has %s %q, want %q", pid, field[0], got, field[1])
		}
	}
	return nil
}
