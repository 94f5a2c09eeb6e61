package driver

import (
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// heartbeatRepeater repeats a leader's newest heartbeat when the owner loop is late with the next one, so that a busy
// machine does not lose its leader without a failure. It runs in its own thread, with a higher priority if the
// process may have one.
//
// A repeated heartbeat is the same message again, like one that the network has repeated. So it acknowledges and
// promises nothing new (I3). Its answer has the old number, so the lease (R21), the quorum time (R18) and reads (R20)
// still count from the moment at which the loop sent it. The followers stay sticky for at most half a MinElection
// longer: the thread stops when the loop has not run for that time (R23), and after a failed write (R24).
type heartbeatRepeater struct {
	clock      Clock
	after      time.Duration // time after a heartbeat at which the next one is late
	maxLoopLag time.Duration // the thread stops if the loop has not run for this time
	stopped    func() bool   // the node has stopped, and nothing may be sent
	send       func(addressed)
	count      func() // counts repeated heartbeats
	log        *slog.Logger
	waiter     waiter

	lastTurn  atomicInstant                 // when the owner loop ran last
	heartbeat atomic.Pointer[sentHeartbeat] // nil: this node does not lead
	ended     atomic.Bool
	done      chan struct{}
}

// waiter lets the heartbeatRepeater wait.
type waiter interface {
	// wait returns when the time of the newest call of limit has passed, or after wake.
	wait()
	// limit sets the end of the wait to d from now, and replaces an earlier limit. It does not wake the thread. It is
	// safe for concurrent use.
	limit(d time.Duration)
	// wake ends the present wait, or else the next one. It is safe for concurrent use.
	wake()
	close()
}

// timerWaiter is a waiter for an ordinary goroutine.
type timerWaiter struct {
	token chan struct{}
	timer *time.Timer
}

func newTimerWaiter() (waiter, error) {
	w := &timerWaiter{token: make(chan struct{}, 1)}
	w.timer = time.AfterFunc(time.Hour, w.wake)
	return w, nil
}

func (w *timerWaiter) wait() { <-w.token }

func (w *timerWaiter) limit(d time.Duration) { w.timer.Reset(d) }

func (w *timerWaiter) wake() {
	select {
	case w.token <- struct{}{}:
	default:
	}
}

func (w *timerWaiter) close() { w.timer.Stop() }

// sentHeartbeat is one heartbeat to all of its receivers.
type sentHeartbeat struct {
	at  core.Instant
	seq uint64
	out []addressed
}

// addressed is a message with the address of its receiver.
type addressed struct {
	addr string
	m    core.Message
}

// atomicInstant is an instant that one goroutine writes and others read. A reader may get the clocks of two writes.
// Each clock was right when it was written.
type atomicInstant struct{ mono, boot, real atomic.Int64 }

func (s *atomicInstant) store(t core.Instant) {
	s.mono.Store(t.Mono)
	s.boot.Store(t.Boot)
	s.real.Store(t.Real)
}

func (s *atomicInstant) load() core.Instant {
	return core.Instant{Mono: s.mono.Load(), Boot: s.boot.Load(), Real: s.real.Load()}
}

// note records each heartbeat before it is sent. It moves the thread's timer and does not wake the thread, which runs
// only if the loop is late.
func (p *heartbeatRepeater) note(now core.Instant, m core.Message, addr string) {
	b := p.heartbeat.Load()
	if b == nil || b.seq != m.Seq {
		b = &sentHeartbeat{at: now, seq: m.Seq}
		defer p.waiter.limit(p.after)
	}
	next := *b
	next.out = append(slices.Clip(b.out), addressed{addr, m})
	p.heartbeat.Store(&next)
}

// stop is called when this node no longer leads, before any message shows it.
func (p *heartbeatRepeater) stop() {
	if p.heartbeat.Load() != nil {
		p.heartbeat.Store(nil)
	}
}

// end stops the thread and waits for it.
func (p *heartbeatRepeater) end() {
	p.ended.Store(true)
	p.waiter.wake()
	<-p.done
	p.waiter.close()
}

// runThread is run in a thread of its own.
func (p *heartbeatRepeater) runThread() {
	runtime.LockOSThread() // forever: the thread has its own priority, and ends with this goroutine
	if how, err := raiseThreadPriority(); err != nil {
		p.log.Info("the heartbeat thread has no priority over other programs: this needs CAP_SYS_NICE or a limit on "+
			"real-time priority (LimitRTPRIO=1)",
			"error", err)
	} else {
		p.log.Debug("the heartbeat thread has priority over other programs", "priority", how)
	}
	p.run()
}

// run repeats late heartbeats until end is called.
func (p *heartbeatRepeater) run() {
	defer close(p.done)
	var said uint64 // the heartbeat that was repeated last, and when
	var saidAt core.Instant
	for !p.ended.Load() {
		b := p.heartbeat.Load()
		if b == nil || p.stopped() {
			p.waiter.wait()
			continue
		}
		now, last := p.clock.Now(), b.at
		if said == b.seq {
			last = saidAt
		}
		if due := p.after - now.SinceMin(last); due > 0 {
			p.waiter.limit(due)
			p.waiter.wait()
			continue
		}
		if now.SinceMax(p.lastTurn.load()) >= p.maxLoopLag {
			p.waiter.limit(p.after) // the loop seems to hang
			p.waiter.wait()
			continue
		}
		for _, o := range b.out {
			p.send(o)
		}
		p.count()
		said, saidAt = b.seq, now
	}
}
