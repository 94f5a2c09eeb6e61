//go:build !linux

package launch

import "syscall"

// endWithParent does nothing on this system. The child outlives a parent that is killed.
func endWithParent(*syscall.SysProcAttr) {}
