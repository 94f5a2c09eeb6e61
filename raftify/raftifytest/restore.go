package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// backup is a copy of a directory. The Application keeps its own part.
type backup struct {
	core.HardState
	pos core.Position
}

// Backup copies the present directory of a node. The node may be running.
func (c *Cluster) Backup(id core.NodeID) {
	n := c.Node(id)
	hs := n.durable
	n.backup = &backup{hs, n.App.Backup()}
	c.Tracef("%s is backed up: boot %d, term %d, vote %v", id, hs.Boot, hs.Term, hs.Vote)
}

// Restore crashes a node and replaces its directory by its last backup. From then on the checker fails if the node uses
// a right of that directory.
func (c *Cluster) Restore(id core.NodeID) {
	n := c.Node(id)
	c.Crash(id)
	n.durable = n.backup.HardState
	n.restored = true
	n.App.Restore()
	c.Checker.Restored(n.durable.Inc)
	c.Tracef("%s is restored: boot %d, term %d, vote %v", id, n.durable.Boot, n.durable.Term, n.durable.Vote)
}

// dirGivenUp ends a process that has learned that its directory is a stale copy.
func (c *Cluster) dirGivenUp(n *Node) {
	c.Count["restored directory found"]++
	if !c.Checker.IsCopy(n.Inc()) {
		c.Checker.Fail("R3", "%s gives up a directory that nobody restored", n.ID)
	}
	c.Crash(n.ID)
}

// MayRestore reports whether R3 must detect the backup, and whether the cluster can do without the disk. A member
// that the backup names must run, be able to answer at once, and have evidence that the node has shown more than the
// backup has.
func (c *Cluster) MayRestore(id core.NodeID) bool {
	n := c.Node(id)
	b := n.backup
	if b == nil || b.Inc != n.durable.Inc || n.restored || b.Cfg.Version.Ver == 0 || !c.MayLoseDisk(n.ID) {
		return false
	}
	return c.witness(n) != nil
}

// witness returns the member that MayRestore requires, or nil.
func (c *Cluster) witness(n *Node) *Node {
	for _, o := range c.nodes {
		if _, named := n.backup.Cfg.Member(o.ID); o == n || o.core == nil || len(o.Disk.queue) > 0 || !named {
			continue
		}
		if m, _ := o.core.Status().Cfg.Member(n.ID); m.Inc != n.backup.Inc {
			continue
		}
		if m, _ := o.Status.Cfg.Member(o.ID); m.Inc != o.Inc() {
			continue // o is not a member yet, so n ignores its answer
		}
		if o.core.Proves(n.backup.shown()) != "" {
			return o
		}
	}
	return nil
}

// shown returns the state that the next run on the backup shows.
func (b *backup) shown() core.HighWaterMark {
	return core.HighWaterMark{ID: b.ID, Inc: b.Inc, Boot: b.Boot + 1, Term: b.Term, Cfg: b.Cfg.Version, Pos: b.pos}
}

// NoFaultsBefore returns the true time before which no new fault may begin (see RestoreWithWitness).
func (c *Cluster) NoFaultsBefore() time.Duration { return c.noFaultsBefore }

// RestoreWithWitness starts a node from its backup while a member with evidence can answer. MayRestore must hold. No
// other fault may begin until the node has checked its directory. Then the directory is emptied, as an operator must
// do.
func (c *Cluster) RestoreWithWitness(id core.NodeID) {
	n := c.Node(id)
	c.Count["restored directory"]++
	o := c.witness(n)
	if n.backup.Boot == n.durable.Boot {
		c.Count["restored copy of the newest run"]++
	}
	c.repair(o)
	c.repair(n)
	c.Net.SetReliable(o.ID, n.ID, true)
	c.Net.HealLink(o.ID, n.ID)
	c.Net.HealLink(n.ID, o.ID)
	c.Restore(n.ID)
	wait := 2 * c.timing.MinElection
	c.noFaultsBefore = c.now + wait
	c.Start(n.ID)
	c.After(wait, func() {
		c.Net.SetReliable(o.ID, n.ID, false)
		// The removal of n may have been in progress. A member whose configuration does not have n neither answers n
		// nor counts its messages (R3), so n may run on. So may a run to which a member has objected before it asked o:
		// it asks nobody any more, and never gets its rights (R3.8).
		m, _ := o.durable.Cfg.Member(n.ID)
		runsAsMember := n.core != nil && m.Inc == n.durable.Inc
		if runsAsMember && n.objected {
			c.Count["objection before evidence"]++ // too rare for Branches
		} else if runsAsMember {
			c.Checker.Fail("R3",
				"%s still runs on a stale copy of its directory %v after its start, although %s has evidence", n.ID,
				wait, o.ID)
			return
		}
		c.LoseDisk(n.ID)
		n.restored = false
		c.After(c.Rand.Between(time.Millisecond, time.Second), func() { c.Start(n.ID) })
	})
}
