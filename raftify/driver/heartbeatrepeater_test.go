package driver

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// manualClock is a clock that the test advances manually. It counts how often it is read.
type manualClock struct{ now, looks atomic.Int64 }

func (c *manualClock) Now() core.Instant {
	c.looks.Add(1)
	t := c.now.Load()
	return core.Instant{Mono: t, Boot: t, Real: t}
}

func (c *manualClock) instant() core.Instant {
	t := c.now.Load()
	return core.Instant{Mono: t, Boot: t, Real: t}
}

func (c *manualClock) add(d time.Duration) { c.now.Add(int64(d)) }

// When the owner loop is late, the repeater resends the last heartbeat, but only while the node is the leader and the
// loop has run recently.
func TestHeartbeatIsRepeated(t *testing.T) {
	const after, maxLag = 10 * time.Millisecond, 45 * time.Millisecond
	var clock manualClock
	var failed atomic.Bool
	var repeated, sent, asked atomic.Int64
	var last atomic.Uint64
	p := &heartbeatRepeater{
		clock: &clock, after: after, maxLoopLag: maxLag, count: func() { repeated.Add(1) },
		stopped: func() bool {
			asked.Add(1)
			return failed.Load()
		},
		send: func(o addressedMessage) {
			sent.Add(1)
			last.Store(o.m.Seq)
		},
	}
	p.start()
	defer p.shutdown()
	// looks waits until the repeater has read the clock twice, which means that it has completed a full pass since the
	// call.
	looks := func() {
		t.Helper()
		from := clock.looks.Load()
		eventually(t, "another look", func() bool { return clock.looks.Load() >= from+2 })
	}
	expect := func(what string, want int64) {
		t.Helper()
		looks()
		if got := repeated.Load(); got != want {
			t.Fatalf("%s: repeated %d times, want %d", what, got, want)
		}
	}
	beat := func(seq uint64) {
		for _, to := range []core.NodeID{"b", "c"} {
			p.record(clock.instant(), core.Message{Type: core.MsgHB, Seq: seq, Header: core.Header{To: to}}, string(to))
		}
	}
	clock.add(time.Hour)
	p.lastTurn.store(clock.instant())
	beat(1)
	expect("the loop is on time", 0)
	clock.add(after)
	expect("the loop is late", 1)
	clock.add(after)
	expect("it is still late", 2)
	if sent.Load() != 4 || last.Load() != 1 {
		t.Errorf("%d messages, the last number %d", sent.Load(), last.Load())
	}
	p.lastTurn.store(clock.instant())
	beat(2)
	expect("the loop has run", 2)
	clock.add(after)
	expect("the loop is late again", 3)
	if last.Load() != 2 {
		t.Errorf("repeated heartbeat %d", last.Load())
	}
	clock.add(maxLag - after)
	expect("the loop hangs", 3)
	clock.add(time.Hour)
	expect("the loop still hangs", 3)
	p.lastTurn.store(clock.instant())
	expect("the loop runs again, and the next heartbeat is overdue", 4)
	failed.Store(true)
	before := asked.Load() // from now on the repeater checks this before it sends
	clock.add(after)
	p.lastTurn.store(clock.instant())
	eventually(t, "another question", func() bool {
		p.late.Reset(0)
		return asked.Load() >= before+2
	})
	if got := repeated.Load(); got != 4 {
		t.Errorf("after a write failed: repeated %d times, want 4", got)
	}
	p.stop()
	failed.Store(false)
	beat(3)
	expect("the node leads again", 4)
	clock.add(after)
	expect("the new leader is late", 5)
}

// If a leader's owner loop hangs, its heartbeats are repeated for at most half an election timeout. Then another node
// takes over.
func TestHungLoopIsReplaced(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.checkI1()
	old := c.leader()
	n := c.node(old)
	hang, hung := make(chan struct{}), make(chan struct{})
	defer close(hang)
	var before uint64
	if !n.Post(func(core.Instant, *core.Core) {
		before = n.Stats().Repeated // some heartbeats may have been repeated already
		close(hung)
		<-hang
	}) {
		t.Fatal("refused")
	}
	<-hung
	c.leader(old)
	// The interval between two repeats limits their number.
	if got, most := n.Stats().Repeated-before, uint64(n.repeater.maxLoopLag/n.repeater.after)+1; got > most {
		t.Errorf("%d heartbeats were repeated, at most %d can be", got, most)
	}
}

// A leader sends its heartbeats twice only after two of them have gone unanswered.
func TestUnansweredHeartbeatsAreDoubled(t *testing.T) {
	net := newTestNet()
	n := &Node{timing: TimingOf(1), repeater: &heartbeatRepeater{late: time.NewTimer(time.Hour)}}
	n.transport, _ = net.open("a")(nil)
	var clock manualClock
	n.status.Store(&core.Status{Lease: core.Lease{Valid: true, Start: clock.instant()}})
	var total []int
	for seq := range uint64(4) {
		clock.add(n.timing.Heartbeat)
		n.dispatch(clock.instant(), "b", heartbeat("a", "b", seq))
		total = append(total, net.count("a", core.MsgHB))
	}
	if want := []int{1, 2, 4, 6}; !slices.Equal(total, want) {
		t.Errorf("messages sent after each heartbeat: %v, want %v", total, want)
	}
}
