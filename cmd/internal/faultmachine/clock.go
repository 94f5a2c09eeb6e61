package faultmachine

import (
	"fmt"
	"os"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

func newClock(path string) driver.Clock { return shiftedClock{driver.SystemClock(), path} }

// shiftedClock adds the numbers in a file to the machine's clocks.
type shiftedClock struct {
	machine driver.Clock
	path    string
}

// Now implements driver.Clock. It reads the file each time, so that a process that was paused notices a jump at once.
// Without the file the clocks are right.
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
