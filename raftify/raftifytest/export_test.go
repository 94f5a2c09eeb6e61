package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Exported for the tests in package raftifytest_test.
var (
	Branches = branches
	NewClock = newClock
	RunSeed  = runSeed
)

func (c *Clock) StepReal(t, by time.Duration) { c.stepReal(t, by) }

func (c *Checker) Undetected(inc core.Inc) { c.markUndetected(inc) }
