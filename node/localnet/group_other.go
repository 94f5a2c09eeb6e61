//go:build !linux

package localnet

import "syscall"

// killOnParentExit does nothing, because only Linux can kill a child when its parent exits.
func killOnParentExit(*syscall.SysProcAttr) {}
