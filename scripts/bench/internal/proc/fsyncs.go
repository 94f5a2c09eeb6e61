package proc

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Fsyncs starts processes, and counts the fsync and fdatasync calls that they and their children make. Writes to files
// opened with O_SYNC are not counted.
//
// A seccomp filter suspends each call until it has been counted, which slows the call down. This requires Linux 5.5,
// but no privileges.
type Fsyncs struct {
	// Delay suspends each call for this much longer, to simulate a slower disk. Concurrent calls are delayed in
	// parallel.
	Delay time.Duration

	count atomic.Int64
}

// Count returns the number of calls so far.
func (f *Fsyncs) Count() int64 { return f.count.Load() }

// Start implements launch.Host. Each call to Start occupies an OS thread until this program exits.
func (f *Fsyncs) Start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, because a thread cannot remove its filter
		listener, err := filterThread()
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
func filterThread() (listener uintptr, err error) {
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
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("seccomp filter: %w", errno)
	}
	return listener, nil
}

// serve handles the intercepted system calls. If it returns, its thread exits and the kernel kills the child.
func (f *Fsyncs) serve(listener uintptr) {
	for {
		var call [10]uint64 // struct seccomp_notif, which starts with the ID
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV,
			uintptr(unsafe.Pointer(&call)))
		switch {
		case errno == unix.ENOENT, errno == unix.EINTR: // a signal interrupted the caller, which will retry
		case errno != 0:
			return
		case f.Delay > 0:
			go func() {
				// Avoid time.Sleep, because the timers of an idle Go program fire up to a millisecond late.
				left := unix.NsecToTimespec(f.Delay.Nanoseconds())
				for errors.Is(unix.Nanosleep(&left, &left), unix.EINTR) {
					continue
				}
				f.resume(listener, call[0])
			}()
		default:
			f.resume(listener, call[0])
		}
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
