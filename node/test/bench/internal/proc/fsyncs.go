package proc

import (
	"fmt"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/node/test/bench/internal/delay"
)

// Fsyncs starts processes, and counts the fsync and fdatasync calls that they and their children make. Writes to files
// opened with O_SYNC are not counted.
//
// A seccomp filter suspends each call until it has been counted, which slows the call down. This requires Linux 5.5,
// but no privileges.
type Fsyncs struct {
	// Line, if set, delays each call to simulate a slower disk. This requires Linux 5.19.
	Line *delay.Line
	// Meter records the delays of Line.
	Meter delay.Meter

	count atomic.Int64
}

// Count returns the number of calls so far.
func (f *Fsyncs) Count() int64 { return f.count.Load() }

// Start implements localnet.Host. Each call to Start occupies an OS thread until this program exits.
func (f *Fsyncs) Start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, because a thread cannot remove its filter
		listener, err := f.filterThread()
		if err == nil && f.Line != nil {
			err = f.Line.Watch(listener, f, &f.Meter)
		}
		if err == nil {
			err = cmd.Start()
		}
		started <- err
		if err == nil {
			f.serve(listener)
		}
	}()
	return <-started
}

// filterThread installs the filter on the calling thread, whose children inherit it.
func (f *Fsyncs) filterThread() (int, error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // load the system call number
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("no new privileges: %w", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	flags := uintptr(unix.SECCOMP_FILTER_FLAG_NEW_LISTENER)
	if f.Line != nil {
		// Signals do not interrupt a real fsync. Without this flag, each signal would restart the delay.
		flags |= unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("seccomp filter: %w", errno)
	}
	return int(listener), nil
}

// serve handles the intercepted system calls, unless [Fsyncs.Line] does. It never returns, because the kernel would
// kill the child when this thread exits.
func (f *Fsyncs) serve(listener int) {
	if f.Line != nil {
		select {}
	}
	for {
		if resume := f.Receive(listener); resume != nil {
			resume()
		}
	}
}

// Receive implements [delay.Source].
func (f *Fsyncs) Receive(listener int) func() {
	var call [10]uint64 // struct seccomp_notif, which starts with the ID
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV,
		uintptr(unsafe.Pointer(&call)))
	switch errno {
	case 0:
		return func() { f.resume(uintptr(listener), call[0]) }
	case unix.ENOENT, unix.EINTR: // a signal interrupted the caller, which will retry
		return nil
	default:
		panic(fmt.Errorf("receive an intercepted fsync: %w", errno))
	}
}

// resume counts a system call and lets it continue. A call that was interrupted by a signal is not counted, because the
// caller will retry it.
func (f *Fsyncs) resume(listener uintptr, id uint64) {
	f.count.Add(1)
	response := struct { // struct seccomp_notif_resp
		id, value    uint64
		errno, flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND,
		uintptr(unsafe.Pointer(&response)))
	if errno != 0 {
		f.count.Add(-1)
	}
}
