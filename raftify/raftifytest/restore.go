package raftifytest

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// backup is a copy of a node's directory. The Application stores its own data separately.
type backup struct {
	core.HardState
	pos core.Position
}

// Backup takes a snapshot of a node's directory. The node may be running.
func (c *Cluster) Backup(id core.NodeID) {
	n := c.Node(id)
	hs := n.durable
	n.backup = &backup{hs, n.App.Backup()}
	c.Tracef("%s is backed up: boot %d, term %d, vote %v", id, hs.Boot, hs.Term, hs.Vote)
}

// Restore crashes a node and replaces its directory with its latest backup. From then on, the checker reports a
// violation if the node votes, campaigns or leads with that directory.
func (c *Cluster) Restore(id core.NodeID) {
	n := c.Node(id)
	c.Crash(id)
	n.durable = n.backup.HardState
	n.restored = true
	n.App.Restore()
	c.Checker.OnRestore(n.durable.Inc)
	c.Tracef("%s is restored: boot %d, term %d, vote %v", id, n.durable.Boot, n.durable.Term, n.durable.Vote)
}

// onStaleDir stops a node that has concluded that its directory is a stale copy, and checks that it really is one.
func (c *Cluster) onStaleDir(n *Node) {
	c.Count["restored directory found"]++
	if !c.Checker.IsStaleCopy(n.Inc()) {
		c.Checker.Fail("R3", "%s abandons its directory as stale, but it was never restored", n.ID)
	}
	c.Crash(n.ID)
}

// MayRestore reports whether it is safe to test restoring node id from its backup: the cluster must be able to
// tolerate losing the disk, and the protocol must be guaranteed to detect the stale copy (R3). Detection requires a
// witness, which is a member of the backup's configuration that is running, can respond immediately, and has proof
// that the node has progressed beyond the backup.
func (c *Cluster) MayRestore(id core.NodeID) bool {
	n := c.Node(id)
	b := n.backup
	if b == nil || b.Inc != n.durable.Inc || n.restored || b.Cfg.Version.Ver == 0 || !c.MayLoseDisk(n.ID) {
		return false
	}
	return c.findWitness(n) != nil
}

// findWitness returns a member that can prove that n's backup is stale (see MayRestore), or nil if there is none.
func (c *Cluster) findWitness(n *Node) *Node {
	for _, o := range c.nodes {
		if _, named := n.backup.Cfg.Member(o.ID); o == n || o.core == nil || len(o.Disk.queue) > 0 || !named {
			continue
		}
		if m, _ := o.core.Status().Cfg.Member(n.ID); m.Inc != n.backup.Inc {
			continue
		}
		if m, _ := o.Status.Cfg.Member(o.ID); m.Inc != o.Inc() {
			continue // o is not a member yet, so n would ignore its response
		}
		if o.core.ProvenStaleReason(n.backup.highWaterMark()) != "" {
			return o
		}
	}
	return nil
}

// highWaterMark returns the high-water mark that a process started from the backup would report.
func (b *backup) highWaterMark() core.HighWaterMark {
	return core.HighWaterMark{ID: b.ID, Inc: b.Inc, Boot: b.Boot + 1, Term: b.Term, Cfg: b.Cfg.Version, Pos: b.pos}
}

// NoFaultsBefore returns the true time before which no new fault may be injected (see RestoreWithWitness).
func (c *Cluster) NoFaultsBefore() time.Duration { return c.noFaultsBefore }

// RestoreWithWitness restarts a node from its backup, and makes sure that it can reach a member who can prove that the
// backup is stale. MayRestore must be true. No other faults are injected until the node has checked its directory.
// After that, the directory is wiped, as an operator would have to do.
func (c *Cluster) RestoreWithWitness(id core.NodeID) {
	n := c.Node(id)
	c.Count["restored directory"]++
	o := c.findWitness(n)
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
		// The node should have stopped by now, with two exceptions. First, n may have been in the process of being
		// removed: a member whose configuration does not include n ignores n's messages (R3), so n never gets the
		// proof. Second, another member may have objected before n asked o: n then stops asking, but is also never
		// allowed to vote or lead (R3.8).
		m, _ := o.durable.Cfg.Member(n.ID)
		runsAsMember := n.core != nil && m.Inc == n.durable.Inc
		if runsAsMember && n.objected {
			c.Count["objection before evidence"]++ // too rare to be listed in branches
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
