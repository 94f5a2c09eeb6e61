package driver

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// heartbeatRepeater resends a leader's latest heartbeat when the owner loop is late with the next heartbeat, so that a
// busy machine does not cause an unnecessary election. It runs in a goroutine of its own.
//
// A repeated heartbeat is identical to the original, as if the network had duplicated it, so it acknowledges and
// promises nothing new (I3). The response carries the original sequence number, so the lease (R21), the quorum time
// (R18) and reads (R20) still count from the moment at which the loop sent the heartbeat. The followers stay sticky for
// at most half a MinElection longer: the repeater pauses when the loop has not run for that long (R23), and stops after
// a failed write (R24).
type heartbeatRepeater struct {
	clock      Clock
	after      time.Duration // how long after a heartbeat the next heartbeat counts as late
	maxLoopLag time.Duration // nothing is repeated if the loop has not run for this long
	stopped    func() bool   // reports whether the node has failed and must not send anything
	send       func(addressedMessage)
	count      func()      // counts repeated heartbeats
	late       *time.Timer // fires when the next heartbeat is late

	lastTurn  atomicInstant                 // when the owner loop last ran
	heartbeat atomic.Pointer[sentHeartbeat] // the latest heartbeat; nil if this node is not the leader
	quit      chan struct{}                 // closed by shutdown
	done      chan struct{}                 // closed when run returns
}

// sentHeartbeat records the messages that one heartbeat round sent to all of its receivers.
type sentHeartbeat struct {
	at  core.Instant
	seq uint64
	out []addressedMessage
}

// addressedMessage is a message together with its destination address.
type addressedMessage struct {
	addr string
	m    core.Message
}

// atomicInstant is a [core.Instant] that one goroutine writes while others read it. A reader may see a mix of clock
// values from two writes, but each value was a genuine reading of its clock.
type atomicInstant struct{ mono, boot, real atomic.Int64 }

func (s *atomicInstant) store(t core.Instant) {
	s.mono.Store(t.Mono)
	s.boot.Store(t.Boot)
	s.real.Store(t.Real)
}

func (s *atomicInstant) load() core.Instant {
	return core.Instant{Mono: s.mono.Load(), Boot: s.boot.Load(), Real: s.real.Load()}
}

// record records each heartbeat before it is sent. It postpones the timer, so the goroutine wakes up only if the loop
// is late, and an idle leader spends no CPU time on it.
func (p *heartbeatRepeater) record(now core.Instant, m core.Message, addr string) {
	b := p.heartbeat.Load()
	if b == nil || b.seq != m.Seq {
		b = &sentHeartbeat{at: now, seq: m.Seq}
		defer p.postpone()
	}
	next := *b
	next.out = append(slices.Clip(b.out), addressedMessage{addr, m})
	p.heartbeat.Store(&next)
}

// postpone restarts the timer. The runtime postpones timers lazily, and would still wake a thread at the old deadline.
// Advancing the timer first makes it drop that deadline. If the timer fires in between, run finds that nothing is late.
func (p *heartbeatRepeater) postpone() {
	p.late.Reset(time.Nanosecond)
	p.late.Reset(p.after)
}

// stop stops repeating heartbeats. It must be called when this node loses leadership, before any message that reveals
// this is sent.
func (p *heartbeatRepeater) stop() {
	if p.heartbeat.Load() != nil {
		p.heartbeat.Store(nil)
	}
}

// start starts the goroutine. It must be called before [heartbeatRepeater.record].
func (p *heartbeatRepeater) start() {
	p.late, p.quit, p.done = time.NewTimer(p.after), make(chan struct{}), make(chan struct{})
	go p.run()
}

// shutdown stops the goroutine and waits for it to return.
func (p *heartbeatRepeater) shutdown() {
	close(p.quit)
	<-p.done
}

// run repeats late heartbeats until shutdown is called.
func (p *heartbeatRepeater) run() {
	defer close(p.done)
	defer p.late.Stop()
	var repeated uint64 // the sequence number of the heartbeat that was last repeated
	var repeatedAt core.Instant
	for {
		select {
		case <-p.quit:
			return
		case <-p.late.C:
		}
		b := p.heartbeat.Load()
		if b == nil || p.stopped() {
			continue // [heartbeatRepeater.record] restarts the timer when this node leads again
		}
		now, last := p.clock.Now(), b.at
		if repeated == b.seq {
			last = repeatedAt
		}
		if due := p.after - now.SinceMin(last); due > 0 {
			p.late.Reset(due)
			continue
		}
		p.late.Reset(p.after)
		if now.SinceMax(p.lastTurn.load()) >= p.maxLoopLag {
			continue // the loop appears to be stuck, so let the followers elect a new leader
		}
		for _, o := range b.out {
			p.send(o)
		}
		p.count()
		repeated, repeatedAt = b.seq, now
	}
}
