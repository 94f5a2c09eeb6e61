//go:build !linux

package driver

import "errors"

// raiseThreadPriority is implemented only on Linux.
func raiseThreadPriority() (how string, err error) { return "", errors.ErrUnsupported }

func newThreadWaiter() (waiter, error) { return newTimerWaiter() }
