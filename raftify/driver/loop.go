package driver

import (
	"cmp"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// The sizes of a batch. Messages are handled before functions and before time passes: after a pause the core gets the
// waiting heartbeats first.
const (
	batchMessages = 32
	batchPosts    = 16
)

// runLoop is the goroutine of the owner loop.
func (n *Node) runLoop() {
	n.loop()
	n.cleanUp()
	if err := n.Err(); err != nil {
		n.log.Error("the node stopped", "error", err)
		if n.opt.Fatal != nil {
			n.opt.Fatal(err)
		}
	}
}

// cleanUp makes sure that a stopped node does not look like a running one.
func (n *Node) cleanUp() {
	n.inbox.close()
	n.repeater.stop()
	s := *n.status.Load()
	s.Lease = core.Lease{}
	s.Leader = ""
	s.TakingOver = false
	s.Transferring = false
	if s.Role != core.RoleLearner {
		s.Role = core.RoleFollower
	}
	n.status.Store(&s)
	n.rounds.fail(ErrClosed)
	n.subs.close()
	close(n.stopped)
}

func (n *Node) loop() {
	msgs, posts := make([]core.Message, 0, batchMessages), make([]input, 0, batchPosts)
	timer := time.NewTimer(time.Nanosecond) // timers of 0 crash the race detector in testing/synctest (Go 1.26)
	defer timer.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-timer.C:
		case <-n.inbox.wake:
		}
		quiet, ok := n.drainInbox(msgs, posts)
		if !ok {
			return
		}
		timer.Reset(quiet)
	}
}

// drainInbox handles all waiting inputs, in batches of the capacity of msgs and posts, and lets time pass. It returns
// the time until the next tick if no input arrives. If ok is false, the loop ends.
func (n *Node) drainInbox(msgs []core.Message, posts []input) (quiet time.Duration, ok bool) {
	defer n.publishHighWaterMark()
	for {
		msgs, posts = n.inbox.take(msgs, posts)
		now, ok := n.process(msgs, posts)
		clear(msgs)
		clear(posts)
		if !ok {
			return 0, false
		}
		if n.inbox.empty() {
			return n.sleepFor(now), true
		}
	}
}

// sleepFor returns the time until the next tick if no input arrives. Two ticks are at least a quarter of a heartbeat
// apart.
func (n *Node) sleepFor(now core.Instant) time.Duration {
	return max(n.core.NextTick(now), n.timing.Heartbeat/4-now.SinceMin(n.lastTick))
}

// process handles these inputs and lets time pass whenever that is due, however many inputs there are. It returns the
// time after the last one. If ok is false, the loop ends.
func (n *Node) process(msgs []core.Message, posts []input) (now core.Instant, ok bool) {
	// The clock is read after the messages were received. Stickiness begins at this time, and it must not begin
	// before the heartbeat was sent.
	now = n.clock.Now()
	for _, m := range msgs {
		if err := n.core.Step(now, m); err != nil {
			n.counters.dropped.Add(1)
			n.log.Debug("message dropped", "error", err, "from", string(m.From), "type", m.Type.String())
		} else if m.Type != core.MsgExitNotice { // anybody can repeat a notice, and its node has ended
			n.lastHeard.note(m.From, now)
			if m.Type == core.MsgJoinResp && n.opt.OnJoinAnswer != nil {
				n.opt.OnJoinAnswer(*m.Cfg)
			}
		}
		if !n.applyReady(now) {
			return now, false
		}
		now = n.clock.Now()
	}
	if !n.tick(now) {
		return now, false
	}
	for _, in := range posts {
		in.fn(now, n.core)
		if !n.applyReady(now) {
			return now, false
		}
		if in.after != nil {
			in.after()
		}
		now = n.clock.Now()
		if !n.tick(now) {
			return now, false
		}
	}
	return now, true
}

// tick lets time pass for the core if enough has passed. If it returns false, the loop ends.
func (n *Node) tick(now core.Instant) bool {
	gap := now.SinceMin(n.lastTick)
	if gap < n.timing.Heartbeat/4 {
		return !n.stopping()
	}
	if gap > n.timing.MinElection && n.alarms.allow("pause") {
		n.log.Warn("the election loop did not run for longer than an election timeout: "+
			"the machine is overloaded or was paused", "gap", gap)
	}
	if n.core.WasStalled(now, n.lastTick) {
		n.core.Stalled(now)
	}
	n.lastTick = now
	n.core.Tick(now)
	return n.applyReady(now)
}

// stopping reports whether the loop has to end.
func (n *Node) stopping() bool {
	if n.failed.Load() {
		return true
	}
	select {
	case <-n.stop:
		return true
	default:
		return false
	}
}

// applyReady carries out the effects of one input in the order that the protocol needs: the hard state is queued in
// the store, the status with its lease is published, the application queues its own writes and messages, and then
// messages leave. So readers no longer see the lease when a TimeoutNow leaves that gives it up (R22). If applyReady
// returns false, the loop ends.
func (n *Node) applyReady(now core.Instant) bool {
	// The application may step the core in AfterStep, and an input may start a read round. A few passes handle that.
	// The next input handles the rest.
	n.repeater.lastTurn.store(now)
	for range 8 {
		rd := n.core.Ready()
		if n.opt.OnReady != nil {
			n.opt.OnReady(rd)
		}
		if rd.HardState != nil {
			n.save(rd)
		}
		n.publish()
		if n.opt.AfterStep != nil {
			n.opt.AfterStep(now, n.core)
		}
		if n.stopping() {
			return false
		}
		if n.status.Load().Role != core.RoleLeader {
			n.repeater.stop()
		}
		n.send(now, rd.Messages)
		n.publishEvents(rd.Events)
		n.register.answered(rd.Answers)
		n.rounds.advance(now, n.core, n.status.Load())
		if !n.core.HasReady() {
			break
		}
	}
	return true
}

func (n *Node) save(rd core.Ready) {
	state, err := EncodeState(*rd.HardState)
	if err != nil {
		n.Fail(fmt.Errorf("encode hard state: %w", err))
		return
	}
	seq := rd.Seq
	n.opt.Store.Save(state, func(err error) {
		if err != nil {
			n.Fail(fmt.Errorf("save hard state: %w: %w", ErrStoreFailed, err))
			return
		}
		n.Post(func(now core.Instant, c *core.Core) { c.Durable(now, seq) })
	})
}

// Fail stops the node like a failed write of the hard state (R24). An application that owns the store calls it when
// another write fails. It is safe for concurrent use. Options.Fatal gets the first error.
func (n *Node) Fail(err error) {
	n.mu.Lock()
	if n.fatalErr == nil {
		n.fatalErr = err
	}
	n.mu.Unlock()
	n.failed.Store(true)
	n.inbox.signal()
}

// send passes messages to the transport. If the receiver has announced an address, the message goes there. Otherwise
// it goes to the operator's address and to the one in the cluster's configuration, if they differ: either the node
// has moved, or the whole cluster has. A node drops messages for another node.
func (n *Node) send(now core.Instant, ms []core.Message) {
	if len(ms) == 0 {
		return
	}
	s := n.status.Load()
	for _, m := range ms {
		addr, other := n.core.AnnouncedAddr(m), ""
		if addr == "" {
			addr = (*n.peers.Load())[m.To]
			member, _ := s.Cfg.Member(m.To)
			other = member.Addr
			if s.Cfg.Version.Ver == 0 {
				other = cmp.Or(n.core.LearnedAddr(m.To), n.opt.LastAddrs[m.To])
			}
		}
		if addr == "" {
			addr = cmp.Or(other, n.core.LearnedAddr(m.To))
		}
		if addr == "" {
			n.counters.noAddress.Add(1)
			continue
		}
		n.dispatch(now, addr, m)
		if other != "" && other != addr {
			n.dispatch(now, other, m)
		}
	}
}

func (n *Node) dispatch(now core.Instant, addr string, m core.Message) {
	if m.Type == core.MsgHB {
		n.repeater.note(now, m, addr)
	}
	n.transmit(addressed{addr, m})
}

// transmit passes a message to the transport. Any goroutine may call it.
func (n *Node) transmit(p addressed) {
	n.counters.sent.Add(1)
	n.transport.Send(p.m.To, p.addr, p.m)
}

// invariant panics if this package's own code has broken a promise. It never judges input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("raftify: invariant broken: "+format, args...))
	}
}
