package raftifytest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Start starts a node that is down. The new boot number is durable before anything else happens. A node whose directory
// is marked as a stale copy does not start.
func (c *Cluster) Start(id core.NodeID) {
	n := c.Node(id)
	if n.core != nil || n.durable.Stale {
		return
	}
	n.durable.Boot++
	var peers []core.Peer
	for _, p := range c.nodes {
		if c.cfg.Knows == nil || c.cfg.Knows(id, p.ID) {
			peers = append(peers, core.Peer{ID: p.ID, Addr: addr(p.ID)})
		}
	}
	sign := func(core.HighWaterMark) []byte { return signature }
	if c.cfg.NoNodeKeys {
		sign = nil
	}
	var minTerm core.Term
	if c.cfg.MinTerms {
		minTerm = n.durable.Term + core.Term(c.Rand.IntN(50))
	}
	c.Checker.OnStart(n.durable)
	k, err := core.New(core.Options{
		State: n.durable, Session: c.Rand.Uint64(), Addr: cmp.Or(n.addr, addr(id)), Peers: peers, Expect: c.cfg.Expect,
		Membership: c.cfg.Membership,
		Timing:     cmp.Or(c.cfg.Timings[id], c.timing), Hook: n.App.Open(n.now()), Rand: c.Rand.Int64N, Now: n.now(),
		Sign: sign, ChangeRegister: changeRegister, MinTerm: minTerm,
	})
	if err != nil {
		panic(fmt.Sprintf("raftifytest: %v", err))
	}
	n.process = process{core: k, lastTick: n.now(), lastTurn: n.now()}
	n.Status = k.Status()
	if c.cfg.OnCore != nil {
		c.cfg.OnCore(k)
	}
	c.Tracef("%s starts: boot %d, term %d, vote %v, configuration %v", id, n.durable.Boot, n.durable.Term,
		n.durable.Vote, n.durable.Cfg.Version)
	n.startTicker()
	n.App.Started()
}

// Crash simulates a power failure on a node's machine. At random, none, some or all of its pending writes are lost.
func (c *Cluster) Crash(id core.NodeID) {
	pending := c.Node(id).Disk.Pending()
	c.CrashKeeping(id, []int{0, c.Rand.IntN(pending + 1), pending}[c.Rand.IntN(3)])
}

// CrashKeeping is like Crash, but exactly the oldest keep pending writes survive. keep must not exceed Disk.Pending.
func (c *Cluster) CrashKeeping(id core.NodeID, keep int) {
	n := c.Node(id)
	if n.core == nil {
		return
	}
	c.Tracef("%s crashes, %d of %d writes survive", id, keep, n.Disk.Pending())
	if keep < n.Disk.Pending() {
		c.Count["crash loses writes"]++
	}
	if n.leaseLeft() > 0 {
		c.Count["crash of a lease holder"]++
	}
	n.Disk.crash(keep)
	n.process = process{}
	n.App.Stopped()
}

// Kill terminates a node's process, after which its supervisor sends an exit notice to all other nodes (R23). Pending
// writes are lost as in Crash.
func (c *Cluster) Kill(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil {
		return
	}
	notice := n.core.ExitNotice()
	notice.Sig = signature
	c.Crash(id)
	c.notices = append(c.notices, notice)
	c.Count["killed"]++
	if n.Status.Role == core.RoleLeader {
		c.Count["killed a leader"]++
	}
	for _, o := range c.nodes {
		if o != n {
			c.Notify(o.ID, notice)
		}
	}
}

// ExitNotices returns all notices that supervisors have sent.
func (c *Cluster) ExitNotices() []core.ExitNotice { return slices.Clone(c.notices) }

// Notify sends exit notice d to a node, from the host of the node that d is about.
func (c *Cluster) Notify(to core.NodeID, d core.ExitNotice) {
	if to == d.ID {
		return
	}
	c.Tracef("an exit notice for %v is sent to %s", d, to)
	c.Net.sendMessage(core.Message{
		Type: core.MsgExitNotice, Header: core.Header{From: d.ID, To: to},
		ExitNotice: &d,
	})
}

// LoseDisk crashes a node and replaces its directory with an empty directory that has a new incarnation.
func (c *Cluster) LoseDisk(id core.NodeID) {
	c.Crash(id)
	n := c.Node(id)
	n.durable = core.HardState{ID: id, Inc: c.newInc()}
	n.App.Erase()
	c.Count["disk lost"]++
	c.Tracef("%s loses its disk", id)
}

// Pause freezes a node's process, like SIGSTOP. Its published lease remains visible, and incoming messages are queued.
func (c *Cluster) Pause(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || n.paused {
		return
	}
	n.paused = true
	if n.leaseLeft() > 0 {
		c.Count["pause of a lease holder"]++
	}
	c.Tracef("%s is paused", id)
}

// Stall is like Pause, but freezes only the owner loop: a leader's heartbeat repeater keeps running for a while (R23).
func (c *Cluster) Stall(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || n.paused {
		return
	}
	c.Pause(id)
	every := c.timing.Heartbeat * 5 / 4
	limit := cmp.Or(c.cfg.RepeatFor, c.timing.MinElection/2)
	stalled := n.process
	var repeat func()
	repeat = func() {
		if n.core != stalled.core || !n.paused || n.lastTurn != stalled.lastTurn ||
			n.now().SinceMax(n.lastTurn) >= limit {
			return
		}
		for _, m := range n.heartbeat {
			c.Count["heartbeat repeated"]++
			c.Net.sendMessage(m)
		}
		c.After(every, repeat)
	}
	c.After(every, repeat)
}

// Resume resumes a paused node. It chooses at random whether the node ticks before it handles its queued messages.
func (c *Cluster) Resume(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || !n.paused {
		return
	}
	n.paused = false
	c.Tracef("%s resumes", id)
	if c.Rand.Chance(0.5) {
		n.Input(n.tick)
	}
	inbox := n.inbox
	n.inbox = nil
	for _, fn := range inbox {
		n.Input(fn)
	}
}

// Refuse simulates host refusing a connection from node to. The node on host may still be running, for example behind
// a firewall that rejects connections.
func (c *Cluster) Refuse(host, to core.NodeID) {
	c.Do(to, func(k *core.Core, now core.Instant) { k.Suspect(now, host) })
}

// StepClock moves a node's wall clock by the given amount, which may be negative.
func (c *Cluster) StepClock(id core.NodeID, by time.Duration) {
	c.Node(id).Clock.stepReal(c.now, by)
	c.checkLeases()
}
