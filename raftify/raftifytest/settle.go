package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Settle ends the faults and repairs a majority around one node, the hub. Its nodes run with good clocks and disks,
// and the hub reaches each of them in both directions. Other links may stay cut, and other nodes may be down. Settle
// then requires a leader with a valid lease within 10 MinElection, and no other election in the same time after that
// (I14). If a leader has changed the membership meanwhile, cut links may have cost it the majority: then Settle
// repairs another one.
func (c *Cluster) Settle() error {
	for range 4 {
		ver := c.NewestConfig().Version.Ver
		done, err := c.settle()
		if done || err != nil {
			return err
		}
		if c.NewestConfig().Version.Ver == ver {
			c.Checker.Fail("I14", "no leader, or more than one election, in a healed majority")
			return c.Err()
		}
	}
	c.Checker.Fail("I14", "the membership does not settle")
	return c.Err()
}

// settle is one attempt. done is false if it did not end with one leader.
func (c *Cluster) settle() (done bool, err error) {
	c.cancelActions()
	voters, majority := c.voters()
	if len(voters) < majority {
		// Disks were lost, and a voter was removed before the leader could know it.
		c.Count["tolerance exceeded"]++
		return true, c.Err()
	}
	r := c.Rand
	r.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	quorum := map[core.NodeID]bool{}
	for _, id := range voters[:majority+r.IntN(len(voters)-majority+1)] {
		quorum[id] = true
	}
	c.ExtendQuorum(quorum)
	hub := voters[0]
	star := r.Chance(0.5)
	c.Tracef("a majority is healed around %s: %v, star: %v", hub, quorum, star)
	c.Net.Heal()
	c.Net.Rates.Loss = 0
	c.Net.Rates.Slow = 0
	c.Net.Rates.Dup = 0
	c.Net.Rates.MaxDelay = min(c.Net.Rates.MaxDelay, c.timing.MinElection/10)
	for i, a := range c.nodes {
		c.repair(a)
		switch {
		case quorum[a.ID]:
			c.Start(a.ID)
		case r.Chance(0.3):
			c.Crash(a.ID)
		}
		for _, b := range c.nodes[:i] {
			switch in := quorum[a.ID] && quorum[b.ID]; {
			case in && (!star || a.ID == hub || b.ID == hub):
			case in:
				c.Net.CutBoth(a.ID, b.ID)
			default:
				if one := r.IntN(4); one > 0 {
					if one&1 > 0 {
						c.Net.Cut(a.ID, b.ID)
					}
					if one&2 > 0 {
						c.Net.Cut(b.ID, a.ID)
					}
				}
			}
		}
	}
	limit := 10 * c.timing.MinElection
	if err := c.Run(limit + c.coldStart(hub)); err != nil || c.Holder() == "" {
		return false, err
	}
	c.Tracef("%s leads", c.Holder())
	before := c.elected
	if err := c.Run(limit); err != nil {
		return false, err
	}
	return c.elected == before, nil
}

// coldStart returns how long a majority around hub may wait for missing members before it elects a leader (R3).
func (c *Cluster) coldStart(hub core.NodeID) time.Duration {
	if s := c.Node(hub).core.Status(); s.CheckingDir || s.Cfg.Version.Ver == 0 {
		return c.timing.ColdStart()
	}
	return 0
}

// NewestConfig returns the newest configuration on any disk.
func (c *Cluster) NewestConfig() (cfg core.Configuration) {
	for _, n := range c.nodes {
		if n.durable.Cfg.Version.Ver > 0 && n.durable.Cfg.Version.Compare(cfg.Version) >= 0 {
			cfg = n.durable.Cfg
		}
	}
	return cfg
}

// voters returns the voters of the newest configuration that can come back, sorted by id.
func (c *Cluster) voters() (ids []core.NodeID, majority int) {
	if newest := c.NewestConfig(); newest.Version.Ver > 0 {
		return c.IntactVoters(newest, ""), newest.Majority()
	}
	var all []core.NodeID
	for i, n := range c.nodes {
		if c.cfg.Expect == 0 || i < c.cfg.Expect {
			all = append(all, n.ID)
		}
	}
	return all, len(all)/2 + 1
}

// ExtendQuorum adds nodes until the majority of the newest configuration is one of each older configuration that its
// nodes have. Otherwise the nodes that could send them the newest one may be outside.
func (c *Cluster) ExtendQuorum(quorum map[core.NodeID]bool) {
	for again := true; again; {
		again = false
		for _, n := range c.nodes {
			cfg := n.durable.Cfg
			if !quorum[n.ID] || cfg.Version.Ver == 0 {
				continue
			}
			in := 0
			for _, id := range c.IntactVoters(cfg, "") {
				if quorum[id] {
					in++
				}
			}
			for _, id := range c.IntactVoters(cfg, "") {
				if in < cfg.Majority() && !quorum[id] {
					quorum[id] = true
					again = true
					in++
				}
			}
		}
	}
}

// repair ends the faults of a node, its disk and its clock.
func (c *Cluster) repair(n *Node) {
	n.Disk.Rates = DiskRates{
		Min: min(c.cfg.Disk.Min, 10*time.Millisecond),
		Max: min(c.cfg.Disk.Max, 10*time.Millisecond),
	}
	n.Disk.FailNext = false
	n.Disk.Hang(false)
	n.Clock.Suspend(c.now, false)
	c.Resume(n.ID)
}
