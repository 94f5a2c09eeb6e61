package launch

import "syscall"

// endWithParent lets the child end with the thread that starts it.
func endWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
