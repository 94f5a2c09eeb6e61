package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Settle checks liveness (I14). It stops injecting faults and heals a majority of the voters around one node, the hub.
// Those nodes get working clocks and disks, and the hub can reach each of them in both directions. Other links may
// stay cut, and other nodes may be down. A leader must then hold a valid lease within 10 MinElection, and there must
// be no further election for another 10 MinElection.
//
// If the leader changes the membership in the meantime, the healed nodes may no longer be a majority. Settle then
// heals a majority of the new configuration and tries again.
func (c *Cluster) Settle() error {
	for range 4 {
		ver := c.LatestConfig().Version.Ver
		done, err := c.settle()
		if done || err != nil {
			return err
		}
		if c.LatestConfig().Version.Ver == ver {
			c.Checker.Fail("I14", "no stable leader although a majority is healthy")
			return c.Err()
		}
	}
	c.Checker.Fail("I14", "the membership does not settle")
	return c.Err()
}

// settle makes one attempt for Settle. done is false if the attempt did not end with a stable leader.
func (c *Cluster) settle() (done bool, err error) {
	c.cancelActions()
	voters, majority := c.voters()
	if len(voters) < majority {
		// Too few voters remain to require liveness: a voter was removed before the leader could know that other
		// voters had lost their disks.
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
	if err := c.Run(limit + c.coldStart(hub)); err != nil || c.LeaseHolder() == "" {
		return false, err
	}
	c.Tracef("%s leads", c.LeaseHolder())
	before := c.elected
	if err := c.Run(limit); err != nil {
		return false, err
	}
	return c.elected == before, nil
}

// coldStart returns the extra time that the majority around hub may spend waiting for missing members after a restart,
// before it elects a leader (R3).
func (c *Cluster) coldStart(hub core.NodeID) time.Duration {
	if s := c.Node(hub).core.Status(); s.CheckingDir || s.Cfg.Version.Ver == 0 {
		return c.timing.ColdStart()
	}
	return 0
}

// LatestConfig returns the latest configuration stored on any node's disk.
func (c *Cluster) LatestConfig() (cfg core.Configuration) {
	for _, n := range c.nodes {
		if n.durable.Cfg.Version.Ver > 0 && n.durable.Cfg.Version.Compare(cfg.Version) >= 0 {
			cfg = n.durable.Cfg
		}
	}
	return cfg
}

// voters returns the voters in the latest configuration that still have their disks, sorted by id, and the size of a
// majority.
func (c *Cluster) voters() (ids []core.NodeID, majority int) {
	if latest := c.LatestConfig(); latest.Version.Ver > 0 {
		return c.IntactVoters(latest, ""), latest.Majority()
	}
	var all []core.NodeID
	for i, n := range c.nodes {
		if c.cfg.Expect == 0 || i < c.cfg.Expect {
			all = append(all, n.ID)
		}
	}
	return all, len(all)/2 + 1
}

// ExtendQuorum adds nodes to quorum until it also contains a majority of every older configuration that one of its
// nodes still uses. Otherwise, the only nodes that could send them the latest configuration might be outside the
// quorum.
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

// repair resumes a node and clears all faults in its disk and clock.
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
