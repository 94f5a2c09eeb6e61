package localnet

import "syscall"

// killOnParentExit asks the kernel to kill the child when the thread that started it exits.
func killOnParentExit(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
