// Package pacetest simulates a busy machine for tests that run in virtual time.
package pacetest

import (
	"sync/atomic"
	"time"
)

// CPU is a pace.CPU with two cores, on which every slice of work costs the same.
type CPU struct {
	// SliceTime is the CPU time that a slice of work is said to take. No virtual time passes.
	SliceTime time.Duration

	delay, used atomic.Int64
}

// SetDelay makes the timers that are set from now on fire late by d.
func (c *CPU) SetDelay(d time.Duration) { c.delay.Store(int64(d)) }

// Used returns the CPU time of all slices that have been measured.
func (c *CPU) Used() time.Duration { return time.Duration(c.used.Load()) }

// Cores implements pace.CPU.
func (*CPU) Cores() int { return 2 }

// AfterFunc implements pace.CPU.
func (c *CPU) AfterFunc(d time.Duration, f func()) {
	time.AfterFunc(d+time.Duration(c.delay.Load()), f)
}

// Measure implements pace.CPU.
func (c *CPU) Measure() (stop func() time.Duration) {
	return func() time.Duration {
		c.used.Add(int64(c.SliceTime))
		return c.SliceTime
	}
}
