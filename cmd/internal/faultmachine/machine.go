// Package faultmachine is this machine with clocks and disks that chaos runs control. Only builds with the tag `faults`
// use it.
//
// The environment variables name files, which may change at any time:
//
//	BATON_CLOCK  two numbers of nanoseconds, added to the wall clock and to the clock that runs on while the machine
//	             sleeps
//	BATON_DISK   a fault: fsync-error, write-error, hang (until the file changes), or slow with a duration, such as
//	             slow 120ms
package faultmachine

import (
	"os"

	"github.com/baton-ha/baton/node"
)

// FromEnv returns the machine that the environment variables describe.
func FromEnv() node.Machine {
	var m node.Machine
	if path := os.Getenv("BATON_CLOCK"); path != "" {
		m.Clock = newClock(path)
	}
	if path := os.Getenv("BATON_DISK"); path != "" {
		m.Disk = newDisk(path)
	}
	return m
}
