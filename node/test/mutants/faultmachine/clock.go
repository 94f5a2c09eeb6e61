package faultmachine

import (
	"fmt"
	"os"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

func newClock(path string) driver.Clock { return shiftedClock{driver.SystemClock(), path} }

// shiftedClock is a driver.Clock that adds offsets, read from a file, to the machine's real clocks.
type shiftedClock struct {
	machine driver.Clock
	path    string
}

// Now implements driver.Clock. It rereads the file on every call, so that a process that was paused sees a clock jump
// immediately. If the file does not exist, no offset is applied.
func (c shiftedClock) Now() core.Instant {
	now := c.machine.Now()
	var wall, asleep int64
	if data, err := os.ReadFile(c.path); err == nil {
		if _, err := fmt.Sscanf(string(data), "%d %d\n", &wall, &asleep); err == nil {
			now.Real += wall
			now.Boot += asleep
		}
	}
	return now
}
