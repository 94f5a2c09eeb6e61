package raftifytest

import (
	"cmp"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// Start starts a node that is down. The new boot number is durable before anything else happens. A node whose folder
// is marked as an old copy does not start.
func (c *Cluster) Start(id core.NodeID) {
	n := c.Node(id)
	if n.core != nil || n.durable.Stale {
		return
	}
	n.durable.Boot++
	n.session = c.Rand.Uint64()
	hook := NewApp(nil)
	if c.cfg.Hook != nil {
		hook = c.cfg.Hook(id)
	}
	var peers []core.Peer
	for _, p := range c.nodes {
		if c.cfg.Knows == nil || c.cfg.Knows(id, p.ID) {
			peers = append(peers, core.Peer{ID: p.ID, Addr: addr(p.ID)})
		}
	}
	sign := func(core.Shown) []byte { return signature }
	if c.cfg.NoNodeKeys {
		sign = nil
	}
	c.Checker.Started(c.now, n.durable)
	k, err := core.New(core.Options{
		State: n.durable, Session: n.session, Addr: cmp.Or(n.addr, addr(id)), Peers: peers, Expect: c.cfg.Expect,
		Membership: c.cfg.Membership,
		Timing:     cmp.Or(c.cfg.Timings[id], c.timing), Hook: hook, Rand: c.Rand.Int64N, Now: n.Clock.Now(c.now),
		Sign: sign, ChangeRegister: changeRegister,
	})
	if err != nil {
		panic(fmt.Sprintf("raftifytest: %v", err))
	}
	n.core, n.paused, n.inbox, n.fsynced, n.lease, n.ticked = k, false, nil, 0, core.Lease{}, n.Clock.Now(c.now)
	n.turned, n.heartbeat = n.ticked, nil
	will := k.ExitNotice()
	will.Sig = signature
	n.exitNotice = &will
	if c.cfg.OnCore != nil {
		c.cfg.OnCore(k)
	}
	c.trace("%s starts: boot %d, term %d, vote %v, configuration %v", id, n.durable.Boot, n.durable.Term,
		n.durable.Vote, n.durable.Cfg.Version)
	n.tick = c.now
}

// Crash stops a node and its machine. Some of the newest writes that are not durable are lost.
func (c *Cluster) Crash(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil {
		return
	}
	pending := n.Disk.Pending()
	left := n.Disk.Crash()
	if len(left) > 0 {
		n.durable = left[len(left)-1].hs
	}
	if len(left) < pending {
		c.Count["crash loses writes"]++
	}
	if n.lease.Left(n.Clock.Now(c.now)) > 0 {
		c.Count["crash of a lease holder"]++
	}
	n.core, n.paused, n.inbox, n.lease, n.exitNotice = nil, false, nil, core.Lease{}, nil
	c.trace("%s crashes, %d of %d writes survive", id, len(left), pending)
}

// Kill ends a node's process. Its supervisor sees that and sends an exit notice to all others (R23). Writes are lost
// as in Crash.
func (c *Cluster) Kill(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil {
		return
	}
	will, leads := *n.exitNotice, n.core.Status().Role == core.RoleLeader
	c.Crash(id)
	c.notices = append(c.notices, will)
	c.Count["killed"]++
	if leads {
		c.Count["killed a leader"]++
	}
	for _, o := range c.nodes {
		if o != n {
			c.Notify(o.ID, will)
		}
	}
}

// Notify sends an exit notice to a node, from the host of the node that it names.
func (c *Cluster) Notify(to core.NodeID, d core.ExitNotice) {
	if to == d.ID {
		return
	}
	c.trace("an exit notice for %v is sent to %s", d, to)
	c.Net.Send(c.now, d.ID, to, core.Message{
		Type: core.MsgExitNotice, Header: core.Header{From: d.ID, To: to},
		ExitNotice: &d,
	})
}

// LoseDisk crashes a node and replaces its folder by an empty one with a new incarnation.
func (c *Cluster) LoseDisk(id core.NodeID) {
	c.Crash(id)
	n := c.Node(id)
	n.folderReplaced = n.folderReplaced || n.durable.Cfg.Version.Ver > 0
	n.durable = core.HardState{ID: id, Inc: c.newInc()}
	c.trace("%s loses its disk", id)
}

// Pause stops a node's process. Its lease can still be read, and messages wait.
func (c *Cluster) Pause(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || n.paused {
		return
	}
	n.paused = true
	if n.lease.Left(n.Clock.Now(c.now)) > 0 {
		c.Count["pause of a lease holder"]++
	}
	c.trace("%s is paused", id)
}

// Stall is Pause, but the thread that repeats a leader's heartbeats runs on for a while (R23).
func (c *Cluster) Stall(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || n.paused {
		return
	}
	c.Pause(id)
	session, every, limit := n.session, c.timing.Heartbeat*5/4, cmp.Or(c.cfg.RepeatFor, c.timing.MinElection/2)
	turned := n.turned
	var pulse func()
	pulse = func() {
		if n.core == nil || n.session != session || !n.paused || n.turned != turned ||
			n.Clock.Now(c.now).SinceMax(turned) >= limit {
			return
		}
		for _, m := range n.heartbeat {
			c.trace("%s -> %s %v, again", m.From, m.To, show(m))
			c.Count["heartbeat repeated"]++
			c.Net.Send(c.now, m.From, m.To, m)
		}
		c.After(every, pulse)
	}
	c.After(every, pulse)
}

// Resume continues a paused node. Whether it ticks or handles messages first is random.
func (c *Cluster) Resume(id core.NodeID) {
	n := c.Node(id)
	if n.core == nil || !n.paused {
		return
	}
	n.paused = false
	c.trace("%s resumes", id)
	if c.Rand.Chance(0.5) {
		c.tick(n)
	}
	in := n.inbox
	n.inbox = nil
	for _, m := range in {
		c.Do(id, func(k *core.Core, now core.Instant) { _ = k.Step(now, m) })
	}
	if n.fsynced > 0 {
		seq := n.fsynced
		n.fsynced = 0
		c.Do(id, func(k *core.Core, now core.Instant) { k.Durable(now, seq) })
	}
}

// Refuse makes the host of a node refuse a connection of another one. The node may be running, as behind a firewall.
func (c *Cluster) Refuse(host, to core.NodeID) {
	c.Do(to, func(k *core.Core, now core.Instant) { k.Suspect(now, host) })
}
