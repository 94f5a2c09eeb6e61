package raftifytest

import (
	"io"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// runSeed runs the random simulation for one seed. It creates a cluster of three, four or five nodes, sometimes with
// empty directories, injects random faults for a few seconds, and then calls Settle. It returns the cluster so that
// the caller can read its counters. onCore is called with the new core each time a node starts. trace and onCore may
// be nil.
func runSeed(seed uint64, trace io.Writer, onCore func(*core.Core)) (*Cluster, error) {
	r := NewRand(seed ^ 0x5eed)
	cfg := Config{
		Seed: seed, Nodes: []int{3, 3, 3, 5, 5, 4}[r.IntN(6)], Net: randomNet(r), Disk: randomDisk(r),
		Trace: trace, OnCore: onCore,
	}
	// These parameters use separate generators, so that they do not change the values that a seed produces for the
	// other parameters.
	own := NewRand(seed ^ 0x01df01de4)
	leases := NewRand(seed ^ 0x1ea5e)
	if r.Chance(0.1) {
		cfg.Timing = core.DefaultTiming(1)
		cfg.Timing.Lease = 0
	} else if leases.Chance(0.5) {
		cfg.Timing = core.DefaultTiming(1)
		cfg.Timing.Lease = leases.Between(3*cfg.Timing.Heartbeat, cfg.Timing.MinElection)
	}
	if r.Chance(0.3) {
		cfg.Expect = cfg.Nodes
	}
	cfg.MinTerms = seed%2 == 0
	if cfg.Expect == 0 && r.Chance(0.5) { // enable automatic membership changes
		cfg.Membership = &core.Membership{MaxVoters: 3 + 2*r.IntN(2)}
		if r.Chance(0.5) {
			cfg.Membership.DemoteAfter = r.Between(4*cfg.timing().MinElection, 10*cfg.timing().MinElection)
		}
		cfg.Voters = cfg.Nodes
		cfg.Nodes += r.IntN(3)
	}
	cfg.Hook = func(core.NodeID) core.Hook { return NewApp(func() bool { return r.Chance(0.8) }) }
	faults := randomFaults(r)
	if own.Chance(0.5) {
		faults.Restore = 0.5 + 4*own.Float64()
	}
	if registers := NewRand(seed ^ 0x4e615); registers.Chance(0.5) {
		faults.Register = 1 + 50*registers.Float64()
	}
	c := NewCluster(cfg)
	switch {
	case c.timing.Lease == 0:
		c.Count["no leases"]++
	case c.timing.Lease < c.timing.MinElection:
		c.Count["short leases"]++
	}
	if cfg.Expect > 0 { // bootstrap under faults, and require a leader once they have ended
		c.Inject(faults, r.Between(0, time.Second))
		if err := c.Run(2 * time.Second); err != nil {
			return c, err
		}
		c.endFaults()
		if !c.RunUntil(20*cfg.timing().MinElection, func() bool { return c.LeaseHolder() != "" }) {
			if c.Err() == nil {
				c.Checker.Fail("I14", "the bootstrap does not succeed")
			}
			return c, c.Err()
		}
	}
	c.Inject(faults, c.now+r.Between(time.Second, 6*time.Second))
	if err := c.Run(6 * time.Second); err != nil {
		return c, err
	}
	if err := c.Settle(); err != nil || faults.Register == 0 || c.LeaseHolder() == "" {
		return c, err
	}
	return c, c.settleRegister()
}

func (c Config) timing() core.Timing {
	if c.Timing == (core.Timing{}) {
		return core.DefaultTiming(1)
	}
	return c.Timing
}

// endFaults cancels all scheduled faults, heals the network, and repairs and starts every node.
func (c *Cluster) endFaults() {
	c.cancelActions()
	c.Net.Heal()
	for _, n := range c.nodes {
		c.repair(n)
		c.Start(n.ID)
	}
}
