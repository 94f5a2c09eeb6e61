//go:build !linux

package launch

import "syscall"

// endWithParent does nothing, because only Linux can kill a child when its parent exits.
func endWithParent(*syscall.SysProcAttr) {}
