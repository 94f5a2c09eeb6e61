package raftifytest

import (
	"math"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Faults holds the rate of each kind of random fault, in events per second across the whole cluster.
type Faults struct {
	Crash, Kill, CrashAll, Pause, Suspend, StepClock float64
	SlowDisk, HangDisk                               float64
	Partition, OneWay, Isolate, Chain, Heal          float64
	Transfer, Suspect, Read, Notice, Register        float64
	Wipe, Change                                     float64 // only with Config.Membership
	Restore                                          float64 // only with Config.Membership
}

// randomFaults generates random fault rates. Each rate is 0 half of the time, so that faults are also tested without
// the others masking them.
func randomFaults(r *Rand) Faults {
	rate := func(lo, hi float64) float64 {
		if r.Chance(0.5) {
			return 0
		}
		return lo * math.Pow(hi/lo, r.Float64())
	}
	return Faults{
		Crash: rate(0.1, 3), CrashAll: rate(0.05, 0.3), Pause: rate(0.1, 3), Suspend: rate(0.1, 2),
		StepClock: rate(0.1, 2),
		SlowDisk:  rate(0.1, 1), HangDisk: rate(0.1, 1),
		Partition: rate(0.1, 2), OneWay: rate(0.1, 4), Isolate: rate(0.1, 2), Chain: rate(0.1, 1), Heal: rate(0.3, 3),
		Transfer: rate(0.1, 5), Suspect: rate(0.1, 10), Read: rate(1, 20),
		Wipe: rate(0.1, 2), Change: rate(0.3, 10),
		Kill: rate(0.1, 3), Notice: rate(0.3, 10),
	}
}

// Inject schedules random faults at the given rates, up to the true time until. Temporary faults end by themselves,
// possibly after that time. Settle ends any that remain.
func (c *Cluster) Inject(f Faults, until time.Duration) {
	r := c.Rand
	every := func(rate float64, do func()) {
		if rate <= 0 {
			return
		}
		var next func()
		next = func() {
			if c.now < until {
				if c.now >= c.noFaultsBefore {
					do()
				}
				c.After(r.poissonDelay(rate), next)
			}
		}
		c.After(r.poissonDelay(rate), next)
	}
	hosts := NewRand(c.cfg.Seed ^ 0x4057)
	crash := func(n *Node) {
		c.Crash(n.ID)
		if hosts.Chance(0.5) { // the machine stays up, so its kernel refuses connections
			for _, m := range c.nodes {
				if m != n && hosts.Chance(0.9) {
					c.After(hosts.Between(0, c.timing.Heartbeat), func() { c.Refuse(n.ID, m.ID) })
				}
			}
		}
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	}
	every(f.Crash, func() { crash(c.pickVictim()) })
	every(f.Kill, func() {
		n := c.pickVictim()
		c.Kill(n.ID)
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	})
	every(f.Notice, func() { c.StrayNotice(c.pickVictim().ID) })
	every(f.CrashAll, func() {
		for _, n := range c.nodes {
			crash(n)
		}
	})
	every(f.Pause, func() {
		n := c.pickVictim()
		if r.Chance(0.5) {
			c.Stall(n.ID)
		} else {
			c.Pause(n.ID)
		}
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Resume(n.ID) })
	})
	every(f.Suspend, func() { // suspend the whole machine
		n := c.pickVictim()
		c.Pause(n.ID)
		n.Clock.Suspend(c.now, true)
		c.After(r.Between(time.Millisecond, 2*time.Second), func() {
			n.Clock.Suspend(c.now, false)
			c.Resume(n.ID)
		})
	})
	every(f.StepClock, func() { c.StepClock(c.pickVictim().ID, r.Between(-time.Hour, time.Hour)) })
	every(f.SlowDisk, func() {
		n := c.pickVictim()
		was := c.cfg.Disk
		n.Disk.Rates = DiskRates{Min: was.Max, Max: was.Max + r.Between(0, 5*c.timing.MinElection)}
		c.After(r.Between(0, 5*time.Second), func() { n.Disk.Rates = was })
	})
	every(f.HangDisk, func() {
		n := c.pickVictim()
		n.Disk.Hang(true)
		c.After(r.Between(0, 3*time.Second), func() { n.Disk.Hang(false) })
	})
	c.injectCuts(f, every)
	every(f.Transfer, func() {
		to := core.NodeID("")
		if r.Chance(0.7) {
			to = c.randomNode().ID
		}
		c.Do(c.Leader(), func(k *core.Core, now core.Instant) { _ = k.Transfer(now, to) })
	})
	every(f.Suspect, func() {
		c.Do(c.randomNode().ID, func(k *core.Core, now core.Instant) { k.Suspect(now, k.Status().Leader) })
	})
	every(f.Read, func() { c.requestRound(c.randomNode().ID) })
	every(f.Register, func() { c.requestRegister(c.randomNode().ID, c.registerRequests%5 == 0) })
	if c.cfg.Membership == nil {
		return
	}
	every(f.Wipe, func() {
		if n := c.randomNode(); c.MayLoseDisk(n.ID) {
			c.LoseDisk(n.ID)
			c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
		}
	})
	every(f.Restore, func() {
		if n := c.randomNode(); n.backup == nil || r.Chance(0.3) {
			c.Backup(n.ID)
		} else if c.now+3*c.timing.MinElection < until && c.MayRestore(n.ID) {
			c.RestoreWithWitness(n.ID)
		}
	})
	every(f.Change, c.ChangeMembers)
}

func (c *Cluster) randomNode() *Node { return c.nodes[c.Rand.IntN(len(c.nodes))] }

// pickVictim picks the node to inject a fault into. Half of the time it picks the leader, where a fault does the most
// harm.
func (c *Cluster) pickVictim() *Node {
	if id := c.Leader(); id != "" && c.Rand.Chance(0.5) {
		return c.Node(id)
	}
	return c.randomNode()
}

// ChangeMembers asks the leader to make a random membership change, chosen so that the cluster keeps a majority.
func (c *Cluster) ChangeMembers() {
	r := c.Rand
	kind := core.ChangePromote + core.ChangeKind(r.IntN(3))
	who := c.randomNode().ID
	c.Do(c.Leader(), func(k *core.Core, now core.Instant) {
		cfg := k.Status().Cfg
		if kind != core.ChangePromote &&
			(len(cfg.Voters()) <= 3 || len(c.IntactVoters(cfg, who)) < cfg.Majority()) {
			kind = core.ChangeInvite
		} else if kind == core.ChangeDemote && r.IntN(2) == 0 {
			kind = core.ChangeLeave
		}
		_ = k.Reconfigure(now, core.Change{Kind: kind, Member: core.Member{ID: who}})
	})
}

// StrayNotice sends a misleading exit notice to a random node. It either replays an old notice, or forges a notice
// about node id with the wrong session, incarnation or boot number.
func (c *Cluster) StrayNotice(id core.NodeID) {
	r := c.Rand
	about := c.Node(id)
	to := c.randomNode()
	if len(c.notices) > 0 && r.Chance(0.6) {
		c.Count["exit notice replayed"]++
		c.Notify(to.ID, c.notices[r.IntN(len(c.notices))])
		return
	}
	if about.core == nil {
		return
	}
	d := about.core.ExitNotice()
	switch r.IntN(3) {
	case 0:
		d.Session++
	case 1:
		d.Inc = c.newInc()
	default:
		if d.Boot < 2 {
			return
		}
		d.Boot--
		d.Session = r.Uint64()
	}
	c.Count["false exit notice"]++
	c.Notify(to.ID, d)
}

// MayLoseDisk reports whether every configuration known to any node would still have a majority if node id lost its
// disk. The protocol does not tolerate losing more disks than that at once.
func (c *Cluster) MayLoseDisk(id core.NodeID) bool {
	for _, m := range c.nodes {
		cfgs := []core.Configuration{m.durable.Cfg}
		if m.core != nil {
			cfgs = append(cfgs, m.core.Status().Cfg)
		}
		for _, cfg := range cfgs {
			if cfg.Version.Ver > 0 && len(c.IntactVoters(cfg, id)) < cfg.Majority() {
				return false
			}
		}
	}
	return true
}

// IntactVoters returns the voters in cfg that have not lost their disks, excluding the node but.
func (c *Cluster) IntactVoters(cfg core.Configuration, but core.NodeID) (out []core.NodeID) {
	for _, m := range cfg.Members {
		if m.Voter && m.ID != but && c.Node(m.ID).durable.Inc == m.Inc {
			out = append(out, m.ID)
		}
	}
	return out
}

// injectCuts schedules the network faults: partitions, one-way cuts, isolated nodes and chains, and their repair.
func (c *Cluster) injectCuts(f Faults, every func(float64, func())) {
	r := c.Rand
	cut := func(a, b core.NodeID, both bool) {
		c.Tracef("link %s -> %s is cut (both ways: %v)", a, b, both)
		c.Net.Cut(a, b)
		if both {
			c.Net.Cut(b, a)
		}
		if r.Chance(0.7) {
			c.After(r.Between(time.Millisecond, 2*time.Second), func() {
				c.Net.HealLink(a, b)
				c.Net.HealLink(b, a)
			})
		}
	}
	every(f.Partition, func() { // split the nodes into two groups
		side := map[core.NodeID]bool{}
		for _, n := range c.nodes {
			side[n.ID] = r.Chance(0.5)
		}
		for i, a := range c.nodes {
			for _, b := range c.nodes[:i] {
				if side[a.ID] != side[b.ID] {
					cut(a.ID, b.ID, true)
				}
			}
		}
	})
	every(f.OneWay, func() {
		if a, b := c.pickVictim(), c.randomNode(); a != b {
			cut(a.ID, b.ID, false)
		}
	})
	every(f.Isolate, func() { // cut a node's incoming links, outgoing links, or both
		n := c.pickVictim()
		in := r.Chance(0.6)
		out := r.Chance(0.6)
		for _, m := range c.nodes {
			if m != n && in {
				cut(m.ID, n.ID, false)
			}
			if m != n && out {
				cut(n.ID, m.ID, false)
			}
		}
	})
	every(f.Chain, func() { // each node reaches only its neighbours
		p := r.Perm(len(c.nodes))
		for i := range p {
			for j := range i - 1 {
				cut(c.nodes[p[i]].ID, c.nodes[p[j]].ID, true)
			}
		}
	})
	every(f.Heal, func() { c.Net.Heal() })
}
