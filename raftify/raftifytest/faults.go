package raftifytest

import (
	"math"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Faults are the rates of random faults, in events a second for the whole cluster.
type Faults struct {
	Crash, Kill, CrashAll, Pause, Suspend, StepClock float64
	SlowDisk, HangDisk                               float64
	Partition, OneWay, Isolate, Chain, Heal          float64
	Transfer, Suspect, Read, Notice, Register        float64
	Wipe, Change                                     float64 // only with Config.Membership
	Restore                                          float64 // only with Config.Membership
}

// DrawFaults returns random rates. Many are 0 in each run, so that each fault also occurs without the others.
func DrawFaults(r *Rand) Faults {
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

// Inject starts random faults until true time until. A temporary fault ends by itself, maybe later than that. Settle
// ends the rest.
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
				c.After(r.Every(rate), next)
			}
		}
		c.After(r.Every(rate), next)
	}
	hosts := NewRand(c.cfg.Seed ^ 0x4057)
	crash := func(n *Node) {
		c.Crash(n.ID)
		if hosts.Chance(0.5) { // only the process ends, and the machine runs on
			for _, m := range c.nodes {
				if m != n && hosts.Chance(0.9) {
					c.After(hosts.Between(0, c.timing.Heartbeat), func() { c.Refuse(n.ID, m.ID) })
				}
			}
		}
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	}
	every(f.Crash, func() { crash(c.victim()) })
	every(f.Kill, func() {
		n := c.victim()
		c.Kill(n.ID)
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	})
	every(f.Notice, func() { c.StrayNotice(c.victim().ID) })
	every(f.CrashAll, func() {
		for _, n := range c.nodes {
			crash(n)
		}
	})
	every(f.Pause, func() {
		n := c.victim()
		if r.Chance(0.5) {
			c.Stall(n.ID)
		} else {
			c.Pause(n.ID)
		}
		c.After(r.Between(time.Millisecond, time.Second), func() { c.Resume(n.ID) })
	})
	every(f.Suspend, func() { // the whole machine sleeps
		n := c.victim()
		c.Pause(n.ID)
		n.Clock.Suspend(c.now, true)
		c.After(r.Between(time.Millisecond, 2*time.Second), func() {
			n.Clock.Suspend(c.now, false)
			c.Resume(n.ID)
		})
	})
	every(f.StepClock, func() { c.StepClock(c.victim().ID, r.Between(-time.Hour, time.Hour)) })
	every(f.SlowDisk, func() {
		n := c.victim()
		was := c.cfg.Disk
		n.Disk.Rates = DiskRates{Min: was.Max, Max: was.Max + r.Between(0, 5*c.timing.MinElection)}
		c.After(r.Between(0, 5*time.Second), func() { n.Disk.Rates = was })
	})
	every(f.HangDisk, func() {
		n := c.victim()
		n.Disk.Hang(true)
		c.After(r.Between(0, 3*time.Second), func() { n.Disk.Hang(false) })
	})
	c.injectCuts(f, every)
	every(f.Transfer, func() {
		to := core.NodeID("")
		if r.Chance(0.7) {
			to = c.anyNode().ID
		}
		c.Do(c.Leader(), func(k *core.Core, now core.Instant) { _ = k.Transfer(now, to) })
	})
	every(f.Suspect, func() {
		c.Do(c.anyNode().ID, func(k *core.Core, now core.Instant) { k.Suspect(now, k.Status().Leader) })
	})
	every(f.Read, func() { c.AskRound(c.anyNode().ID) })
	every(f.Register, func() { c.requestRegister(c.anyNode().ID, c.registerRequests%5 == 0) })
	if c.cfg.Membership == nil {
		return
	}
	every(f.Wipe, func() {
		if n := c.anyNode(); c.MayLoseDisk(n.ID) {
			c.LoseDisk(n.ID)
			c.After(r.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
		}
	})
	every(f.Restore, func() {
		if n := c.anyNode(); n.backup == nil || r.Chance(0.3) {
			c.Backup(n.ID)
		} else if c.now+3*c.timing.MinElection < until && c.MayRestore(n.ID) {
			c.RestoreWithWitness(n.ID)
		}
	})
	every(f.Change, c.ChangeMembers)
}

func (c *Cluster) anyNode() *Node { return c.nodes[c.Rand.IntN(len(c.nodes))] }

// victim returns the node for a fault. Half of the faults affect the leader, where they do the most harm.
func (c *Cluster) victim() *Node {
	if id := c.Leader(); id != "" && c.Rand.Chance(0.5) {
		return c.Node(id)
	}
	return c.anyNode()
}

// ChangeMembers asks the leader for a random change of the configuration that the cluster survives.
func (c *Cluster) ChangeMembers() {
	r := c.Rand
	kind := core.ChangePromote + core.ChangeKind(r.IntN(3))
	who := c.anyNode().ID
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

// StrayNotice sends an old exit notice to a random node, or a false one about id: with another session, with another
// incarnation, or for an earlier run.
func (c *Cluster) StrayNotice(id core.NodeID) {
	r := c.Rand
	about := c.Node(id)
	to := c.anyNode()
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

// MayLoseDisk reports whether every known configuration keeps a majority without the disk of id. The protocol does
// not survive the loss of more disks at a time.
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

// IntactVoters returns the voters of a configuration that still have their disk, except for one.
func (c *Cluster) IntactVoters(cfg core.Configuration, but core.NodeID) (out []core.NodeID) {
	for _, m := range cfg.Members {
		if m.Voter && m.ID != but && c.Node(m.ID).durable.Inc == m.Inc {
			out = append(out, m.ID)
		}
	}
	return out
}

// injectCuts starts the faults of links.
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
	every(f.Partition, func() { // two groups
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
		if a, b := c.victim(), c.anyNode(); a != b {
			cut(a.ID, b.ID, false)
		}
	})
	every(f.Isolate, func() { // receives nothing, sends nothing, or both
		n := c.victim()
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
