package launch

import "syscall"

// endWithParent asks the kernel to kill the child when the thread that started it exits.
func endWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
