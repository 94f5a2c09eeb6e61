// Package delay delays events, such as packets and system calls, by fractions of a millisecond. Go's timers cannot do
// that, because they fire up to a millisecond late, and not every kernel includes netem. It requires Linux 5.11.
package delay

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Source produces the events that a [Line] delays.
type Source interface {
	// Receive reads one event from fd, which is readable, and returns the function that delivers the event. It returns
	// nil if there is nothing to deliver. Neither function may block.
	Receive(fd int) (deliver func())
}

// Line holds each event for the same time, and delivers events in order. Concurrent events are delayed in parallel. A
// Line runs until the program exits, and is safe for concurrent use.
type Line struct {
	delay   time.Duration
	epoll   int
	sources sync.Map // file descriptor to watched
}

type watched struct {
	source Source
	meter  *Meter
}

type event struct {
	received time.Time
	deliver  func()
	meter    *Meter
}

// NewLine starts a line with the given delay.
func NewLine(delay time.Duration) (*Line, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an epoll instance: %w", err)
	}
	l := &Line{delay: delay, epoll: epoll}
	if _, err := l.wait(make([]unix.EpollEvent, 1), &unix.Timespec{}); err != nil {
		return nil, errors.Join(err, unix.Close(epoll))
	}
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1) // the line occupies a processor even while it waits
	go l.run()
	return l, nil
}

// Watch delays the events that source reads from fd, and records their actual delays in meter.
func (l *Line) Watch(fd int, source Source, meter *Meter) error {
	l.sources.Store(fd, watched{source, meter})
	return unix.EpollCtl(l.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

func (l *Line) run() {
	var queue []event
	ready := make([]unix.EpollEvent, 16)
	for {
		var timeout *unix.Timespec
		if len(queue) > 0 {
			timeout = new(unix.NsecToTimespec(max(l.delay-time.Since(queue[0].received), 0).Nanoseconds()))
		}
		n, err := l.wait(ready, timeout)
		if err != nil {
			panic(err) // the same call succeeded in NewLine
		}
		now := time.Now()
		for _, r := range ready[:n] {
			value, _ := l.sources.Load(int(r.Fd))
			w := value.(watched)
			if deliver := w.source.Receive(int(r.Fd)); deliver != nil {
				queue = append(queue, event{now, deliver, w.meter})
			}
		}
		for ; len(queue) > 0 && time.Since(queue[0].received) >= l.delay; queue = queue[1:] {
			queue[0].meter.add(time.Since(queue[0].received))
			queue[0].deliver()
		}
	}
}

// wait returns the number of readable descriptors, or 0 after the timeout or a signal. It hides the system call from
// Go's scheduler, whose monitor would otherwise wake up thousands of times per second to take the processor away. The
// scheduler can still preempt the goroutine, because it does so with a signal.
func (l *Line) wait(ready []unix.EpollEvent, timeout *unix.Timespec) (int, error) {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT2, uintptr(l.epoll), uintptr(unsafe.Pointer(&ready[0])),
		uintptr(len(ready)), uintptr(unsafe.Pointer(timeout)), 0, 0)
	switch errno {
	case 0:
		return int(n), nil
	case unix.EINTR:
		return 0, nil
	default:
		return 0, fmt.Errorf("epoll_pwait2: %w", errno)
	}
}

// Meter records how long a [Line] actually held events. It is safe for concurrent use.
type Meter struct {
	mu     sync.Mutex
	events int64
	total  time.Duration
}

func (m *Meter) add(held time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events++
	m.total += held
}

// Reset returns the mean delay since the previous call, or 0 if there were no events.
func (m *Meter) Reset() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	mean := m.total / time.Duration(max(m.events, 1))
	m.events, m.total = 0, 0
	return mean
}

// WithPriority gives this process real-time priority while f runs. Without it, a line waits for a core like any other
// thread, so a system with more busy threads would suffer longer delays. f must not start processes, because they would
// inherit the priority. WithPriority requires root.
func WithPriority(f func() error) error {
	err := setScheduler(unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1})
	if err == nil {
		err = f()
	}
	return errors.Join(err, setScheduler(unix.SchedAttr{Policy: unix.SCHED_NORMAL}))
}

// setScheduler applies attr to all threads of this process, including those that start in the meantime.
func setScheduler(attr unix.SchedAttr) error {
	done := map[int]bool{}
	for before := -1; len(done) > before; {
		before = len(done)
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name()) // always numeric
			done[id] = true
			if err := unix.SchedSetAttr(id, &attr, 0); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("set the scheduling policy: %w", err)
			}
		}
	}
	return nil
}
