package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file handles upgrades, in which the chain switches to a new version of the application's code at a particular
// height. It affects only liveness: nothing here decides which block is committed.
//
// A node whose binary lacks the new version stops at the last block of the old version. If too many voters stop there,
// no new block can be committed. Each Ack therefore reports whether its sender can execute the next block. Before the
// leader builds the first block of the new version, it can demote outdated voters and promote upgraded learners. See
// rules U2, U3 and U9 in internals/execution.md.

// allVotersTimeouts limits how long the leader delays the first block of a new application version for a membership
// change, once a majority of the voters supports that version. The unit is election timeouts.
const allVotersTimeouts = 2

// NextCode describes the application version that is needed to execute the block after a given block.
type NextCode struct {
	// Missing is true if this node's binary does not contain that version.
	Missing bool
	// Since is the height of the last block of the preceding version, or 0 if the chain has never been upgraded.
	Since block.Height
}

// codeAfter describes the application version that is needed for the block after the block with hash h. It returns the
// zero value if that is unknown, for example because the block has not been executed.
func (c *Chain) codeAfter(h block.Hash) NextCode {
	if c.opt.CodeAfter == nil {
		return NextCode{}
	}
	return c.opt.CodeAfter(h)
}

// lacksVersionAfter reports whether this binary lacks the application version that is needed for the block after the
// block with hash h.
func (c *Chain) lacksVersionAfter(h block.Hash) bool {
	return c.codeAfter(h).Missing
}

// lacksVersionFor reports whether this binary lacks the application version that is needed to execute b.
//
// Such a block may well be valid, so the node stops at its parent and does not report the block as invalid. Otherwise,
// such reports from outdated nodes would make each leader drop the first block of the new version and step down (U2).
func (c *Chain) lacksVersionFor(b *block.Block) bool { return c.lacksVersionAfter(b.Header.Parent) }

// needsNewerBinary reports whether this node cannot advance beyond its commit, because its binary lacks the application
// version for the next block (U3).
func (c *Chain) needsNewerBinary() bool { return c.lacksVersionAfter(c.commit.Hash) }

// supportsNextVersion reports whether a follower is known to have the application version for the block after the
// leader's commit.
//
// An Ack reports only whether the follower can execute the block after the acknowledged block. If the follower has not
// reached the latest upgrade yet, its Ack describes an older version and proves nothing (U9).
func (c *Chain) supportsNextVersion(p *followerProgress) bool {
	return !p.noCode && p.match.Height >= c.codeAfter(c.commit.Hash).Since
}

// Outdated implements [core.Hook]. It reports whether a member is stuck because its binary lacks the application
// version for the next block, in which case it should be demoted (U9). The block at which the member has stopped must
// be committed. Until then, that block could be replaced with one that does not start an upgrade.
func (c *Chain) Outdated(id core.NodeID) bool {
	p := c.peers[id]
	if !c.leading || p == nil {
		return false
	}
	return p.noCode && p.match.Height <= c.commit.Height
}

// atVersionSwitch reports whether the tip is the last block of an application version, so that the next block starts a
// new version.
func (c *Chain) atVersionSwitch() bool {
	since := c.codeAfter(c.tip.Hash).Since
	return since > 0 && since == c.tip.Height
}

// Election is the part of [core.Core] that [Chain.MayActivate] needs.
type Election interface {
	PendingVotes(now core.Instant) []core.NodeID
}

// MayActivate reports whether this leader may build the first block of a new application version. The last block of the
// old version must be committed, and a majority of the voters must be known to support the new version (U9).
//
// Without that majority, the cluster would be stuck. The new block could not be committed. A later leader that
// inherited the block could not replace the outdated voters either, because [Chain.MayReconfigure] requires a majority
// to acknowledge all inherited blocks first.
//
// With only a bare majority, one failed voter would also leave the cluster stuck. The leader therefore waits briefly if
// some voters may lack the new version and a promotion or demotion is pending.
func (c *Chain) MayActivate(e Election) bool {
	if !c.awaitsActivation() || !c.status.DurableCfg.HasQuorum(c.isUpgraded) {
		return false
	}
	return !c.AwaitsVoters() || !c.votersChanging(e)
}

// AwaitsVoters implements [core.Hook]. It reports whether the leader is waiting for more voters to support a new
// application version before it builds that version's first block. The election core then promotes learners without the
// usual delay (U9).
func (c *Chain) AwaitsVoters() bool {
	if !c.awaitsActivation() {
		return false
	}
	cfg := c.status.DurableCfg
	if !cfg.HasQuorum(c.isUpgraded) {
		return true
	}
	// A majority is enough to continue, so wait only a limited time for the remaining voters.
	all := cfg.CountVoters(c.isUpgraded) == len(cfg.Voters())
	return !all && c.now.SinceMin(c.lastCommit) < allVotersTimeouts*c.opt.MinElection
}

// awaitsActivation reports whether this node is the leader and its next block would start a new application version:
// the tip is the last block of the old version, and is committed.
func (c *Chain) awaitsActivation() bool { return c.leading && c.atVersionSwitch() && c.commit == c.tip }

// isUpgraded reports whether a member is known to store the tip and to support the application version of the next
// block.
func (c *Chain) isUpgraded(id core.NodeID) bool {
	return id == c.opt.ID && !c.lacksVersionAfter(c.tip.Hash) || c.TransferReady(id)
}

// votersChanging reports whether the set of voters is about to change.
func (c *Chain) votersChanging(e Election) bool {
	if c.status.Cfg.Version != c.status.DurableCfg.Version {
		return true // a new configuration is being written
	}
	return slices.ContainsFunc(e.PendingVotes(c.now), func(id core.NodeID) bool {
		if c.status.Cfg.IsVoter(id) {
			return true // this voter is about to be demoted
		}
		// Assume that this learner will be promoted, unless it has acknowledged the tip and reported that it lacks the
		// new version. A silent learner may well have that version: if its binary contains only the new version, it can
		// acknowledge nothing until it has installed a snapshot of the tip.
		p := c.peers[id]
		lacksCode := p != nil && p.match == c.tip && p.noCode
		return !lacksCode
	})
}
