package sim

import (
	"context"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// upgrade installs a program with one more version on one node after the other, and proposes that version meanwhile.
// Other faults go on.
func (c *cluster) upgrade(f *Fault, _, _ *machine) {
	if !c.upgrading.CompareAndSwap(false, true) {
		return
	}
	c.active.Add(1)
	go func() {
		defer c.active.Add(-1)
		defer c.upgrading.Store(false)
		app := c.version(len(c.apps()))
		version := app.CodeVersion()
		// nodes that have the program before the proposal; without any it is refused
		early := 1 + int(f.Force*float64(len(c.machines)))
		for _, m := range c.replicas {
			m.install(app)
			c.restart(m)
		}
		for i, m := range c.machines {
			if i == early {
				c.propose(version, f.Other > 1)
			}
			m.install(app)
			c.restart(m)
			<-time.After(f.For)
		}
		if early == len(c.machines) {
			c.propose(version, f.Other > 1)
		}
		if !c.until(recoveryLimit+2*c.plan.For, func() bool { return c.runs(version) }) {
			c.problem("the chain has not switched to %s: %s", version, c.heights())
		}
	}()
}

func (c *cluster) restart(m *machine) {
	c.shutDown(m)
	m.start()
}

// install adds a version to the program of the machine. The running node keeps its program.
func (m *machine) install(app chain.App) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.apps = append([]chain.App{app}, m.apps...)
}

// apps returns all versions that were ever installed.
func (c *cluster) apps() (all []chain.App) {
	for _, m := range c.machines {
		m.mu.Lock()
		if len(m.apps) > len(all) {
			all = m.apps
		}
		m.mu.Unlock()
	}
	return all
}

// propose proposes a version until the chain knows of it. With force, a majority with the code is enough for the
// switch.
func (c *cluster) propose(version string, force bool) {
	for end := time.Now().Add(recoveryLimit); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
		leader := c.leader()
		if leader == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		n := leader.node()
		err := n.ProposeUpgrade(ctx, version, force)
		cancel()
		c.logf("%s proposes %s (force %t): %v", leader.id, version, force, err)
		if n.State().ChainVersion() == version {
			return
		}
		if p := n.State().Proposal(); p != nil && p.Version == version {
			c.confirmUpgrade(version, p.Height)
			return
		}
	}
}

// runs reports whether all nodes execute blocks with a version.
func (c *cluster) runs(version string) bool {
	for _, m := range c.all() {
		if n := m.server(); n == nil || n.State().ChainVersion() != version {
			return false
		}
	}
	return true
}
