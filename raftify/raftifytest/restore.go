package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Backup copies the present folder of a node. The node may be running.
func (c *Cluster) Backup(id core.NodeID) {
	n := c.Node(id)
	hs := n.durable
	n.backup = &hs
	c.trace("%s is backed up: boot %d, term %d, vote %v", id, hs.Boot, hs.Term, hs.Vote)
}

// Restore crashes a node and replaces its folder by its last backup. From then on the checker fails if the node uses
// a right of that folder.
func (c *Cluster) Restore(id core.NodeID) {
	n := c.Node(id)
	c.Crash(id)
	n.durable, n.restored = *n.backup, true
	c.Checker.Restored(n.durable.Inc)
	c.trace("%s is restored: boot %d, term %d, vote %v", id, n.durable.Boot, n.durable.Term, n.durable.Vote)
}

// folderGivenUp ends a process that has learned that its folder is an old copy.
func (c *Cluster) folderGivenUp(n *Node) {
	c.Count["restored folder found"]++
	if _, old := c.Checker.restored[n.durable.Inc]; !old {
		c.Checker.Fail(c.now, "R3", "%s gives up a folder that nobody restored", n.ID)
	}
	c.Crash(n.ID)
}

// mayRestore reports whether R3 must detect the backup, and whether the cluster can do without the disk. A member
// that the backup names must run, be able to answer at once, and have evidence that the node has shown more than the
// backup has.
func (c *Cluster) mayRestore(n *Node) bool {
	b := n.backup
	if b.Inc != n.durable.Inc || n.restored || b.Cfg.Version.Ver == 0 || !c.mayWipe(n) {
		return false
	}
	return c.witness(n) != nil
}

func (c *Cluster) witness(n *Node) *Node {
	for _, o := range c.nodes {
		if _, named := n.backup.Cfg.Member(o.ID); o == n || o.core == nil || o.Disk.Pending() > 0 || !named {
			continue
		}
		if m, _ := o.core.Status().Cfg.Member(n.ID); m.Inc != n.backup.Inc {
			continue
		}
		if o.core.Proves(shownByNextRun(*n.backup)) != "" {
			return o
		}
	}
	return nil
}

// shownByNextRun returns what the next run on a folder shows.
func shownByNextRun(hs core.HardState) core.Shown {
	return core.Shown{ID: hs.ID, Inc: hs.Inc, Boot: hs.Boot + 1, Term: hs.Term, Cfg: hs.Cfg.Version}
}

// restore replaces a node's folder by a backup while a member with evidence can answer. No other fault begins until
// the node has checked its folder. Then it does what an operator must do: it empties the folder.
func (c *Cluster) restore(n *Node) {
	c.Count["restored folder"]++
	o := c.witness(n)
	if n.backup.Boot == n.durable.Boot {
		c.Count["restored copy of the newest run"]++
	}
	c.repair(o)
	c.repair(n)
	rates := c.Net.Rates
	c.Net.Rates.Loss, c.Net.Rates.Slow, c.Net.Rates.MaxDelay = 0, 0, min(rates.MaxDelay, c.timing.MinElection/10)
	c.Net.Mend(c.now, o.ID, n.ID)
	c.Net.Mend(c.now, n.ID, o.ID)
	c.Restore(n.ID)
	wait := 2 * c.timing.MinElection
	c.noFaultsBefore = c.now + wait
	c.Start(n.ID)
	c.After(wait, func() {
		c.Net.Rates = rates
		// The removal of n may have been in progress. A member whose configuration does not have n neither answers n
		// nor counts its messages (R3), so n may run on.
		m, _ := o.durable.Cfg.Member(n.ID)
		if member := m.Inc == n.durable.Inc; n.core != nil && member {
			c.Checker.Fail(c.now, "R3",
				"%s still runs on an old copy of its folder %v after its start, although %s has evidence", n.ID, wait,
				o.ID)
			return
		}
		c.LoseDisk(n.ID)
		n.restored = false
		c.After(c.Rand.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	})
}
