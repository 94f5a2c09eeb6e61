// Package faultmachine provides a fullnode.Machine whose clock and disk faults are controlled by the chaos tests. Only
// builds with the `faults` tag use it.
//
// Each of these environment variables contains the path of a control file, which may be changed at any time:
//
//	BATON_CLOCK  two offsets in nanoseconds: one for the wall clock, and one for the boot clock, which keeps
//	             running while the machine is suspended
//	BATON_DISK   a disk fault: fsync-error, write-error, hang (until the file changes), or slow followed by a
//	             duration, such as "slow 120ms"
//
// The names in this package are not part of baton's stable API, and may change in any release.
package faultmachine

import (
	"os"

	"github.com/baton-ha/baton/node/internal/fullnode"
)

// FromEnv returns the machine that the environment variables describe.
func FromEnv() fullnode.Machine {
	var m fullnode.Machine
	if path := os.Getenv("BATON_CLOCK"); path != "" {
		m.Clock = newClock(path)
	}
	if path := os.Getenv("BATON_DISK"); path != "" {
		m.Disk = newDisk(path)
	}
	return m
}
