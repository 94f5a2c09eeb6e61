package driver

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// raiseThreadPriority gives the calling thread the highest priority that this process may use. Threads that it starts
// do not inherit it.
func raiseThreadPriority() (how string, err error) {
	realtime := unix.SchedAttr{
		Size: unix.SizeofSchedAttr, Policy: unix.SCHED_RR, Priority: 1, Flags: unix.SCHED_FLAG_RESET_ON_FORK,
	}
	if err = unix.SchedSetAttr(0, &realtime, 0); err == nil {
		return "SCHED_RR 1", nil
	}
	err = fmt.Errorf("real-time priority: %w", err)
	if nice := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), -20); nice != nil {
		return "", errors.Join(err, fmt.Errorf("nice: %w", nice))
	}
	return "nice -20", nil
}

// threadWaiter lets one thread wait in the kernel, so that no other thread of the program has to run before it
// continues.
type threadWaiter struct{ event, timer int }

func newThreadWaiter() (waiter, error) {
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("event descriptor: %w", err)
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("timer descriptor: %w", err), unix.Close(event))
	}
	return &threadWaiter{event, timer}, nil
}

func (w *threadWaiter) wait() {
	fds := []unix.PollFd{{Fd: int32(w.event), Events: unix.POLLIN}, {Fd: int32(w.timer), Events: unix.POLLIN}}
	if n, err := unix.Ppoll(fds, nil, nil); err != nil || n == 0 {
		return
	}
	var b [8]byte
	for _, fd := range fds {
		if fd.Revents != 0 {
			_, _ = unix.Read(int(fd.Fd), b[:])
		}
	}
}

func (w *threadWaiter) limit(d time.Duration) {
	_ = unix.TimerfdSettime(w.timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(d, 1)))}, nil)
}

func (w *threadWaiter) wake() {
	var b [8]byte
	binary.NativeEndian.PutUint64(b[:], 1)
	_, _ = unix.Write(w.event, b[:])
}

func (w *threadWaiter) close() { _, _ = unix.Close(w.event), unix.Close(w.timer) }
