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

// Fsyncs starts processes and counts their calls of fsync and fdatasync, and those of their children. Writes to files
// with O_SYNC are not counted.
//
// A seccomp filter holds each call until it is counted, which makes the call slower. This needs Linux 5.5, but no
// privileges.
type Fsyncs struct {
	// Delay holds each call for so much longer, as a slower disk would. Calls do not wait for each other.
	Delay time.Duration

	count atomic.Int64
}

// Count returns the number of calls so far.
func (f *Fsyncs) Count() int64 { return f.count.Load() }

// Start implements launch.Host. Each call takes a thread until this program ends.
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
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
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

// serve receives each call. If serve returns, the thread ends and the kernel kills the child.
func (f *Fsyncs) serve(listener uintptr) {
	for {
		var call [10]uint64 // struct seccomp_notif, which starts with the ID
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV,
			uintptr(unsafe.Pointer(&call)))
		switch {
		case errno == unix.ENOENT, errno == unix.EINTR: // a signal has interrupted the caller, which repeats the call
		case errno != 0:
			return
		case f.Delay > 0:
			go func() {
				// The timers of an idle Go program are up to a millisecond late.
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

// resume counts a call and lets it continue. A call that a signal has interrupted does not count, because it is
// repeated.
func (f *Fsyncs) resume(listener uintptr, id uint64) {
	f.count.Add(1)
	answer := struct { // struct seccomp_notif_resp
		id, value    uint64
		errno, flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND,
		uintptr(unsafe.Pointer(&answer)))
	if errno != 0 {
		f.count.Add(-1)
	}
}
