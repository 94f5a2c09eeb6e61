package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file handles the switch of a chain to another version of the application's code. It concerns progress only: no
// rule here decides which block is committed.
//
// A node whose program lacks the new code stays at the last block of the old version. If too many voters are such
// nodes, no new block can be committed. So each Ack reports whether its sender has the code of the next block, and the
// leader moves the votes to the nodes that have it before it builds the first new block. These are the rules U2, U3 and
// U9 of node/chain/PROTOCOL.md.

// allVotersTimeouts is how long the leader waits for votes that move to nodes with the code, in election timeouts.
const allVotersTimeouts = 2

// NextCode describes the code that is needed for the block after a given block.
type NextCode struct {
	// Missing is set if the node's program does not have that code.
	Missing bool
	// Since is the last block of the version before, 0 if there is none.
	Since block.Height
}

// codeAfter returns the code that the blocks after an executed block need. It returns the zero value if that is not
// known.
func (c *Chain) codeAfter(h block.Hash) NextCode {
	if c.opt.CodeAfter == nil {
		return NextCode{}
	}
	return c.opt.CodeAfter(h)
}

// lacksVersionAfter reports whether this node has no code for the blocks on top of a block.
func (c *Chain) lacksVersionAfter(h block.Hash) bool {
	return c.codeAfter(h).Missing
}

// lacksVersionFor reports whether this node has no code for b. The block may well be valid, so the node sends no Nack;
// otherwise old programs would make every leader drop the first new block and step down. The node's chain ends at the
// parent, and it acknowledges that (U2).
func (c *Chain) lacksVersionFor(b *block.Block) bool { return c.lacksVersionAfter(b.Header.Parent) }

// needsNewerBinary reports whether this node has committed the last block that its program can execute (U3).
func (c *Chain) needsNewerBinary() bool { return c.lacksVersionAfter(c.commit.Hash) }

// supportsNextVersion reports whether a follower is known to have the code of the block after the latest commit. An Ack
// describes only the block after the acknowledged one, so it proves nothing about the current version until the
// follower has reached the last switch (U9).
func (c *Chain) supportsNextVersion(p *followerProgress) bool {
	return !p.noCode && p.match.Height >= c.codeAfter(c.commit.Hash).Since
}

// Outdated implements core.Hook. It reports whether a member's program cannot execute the next block, so that the
// member should lose its vote (U9). The member's last block must be committed: an uncommitted block may still be
// replaced by one that switches nothing.
func (c *Chain) Outdated(id core.NodeID) bool {
	p := c.peers[id]
	if !c.leading || p == nil {
		return false
	}
	return p.noCode && p.match.Height <= c.commit.Height
}

// atVersionSwitch reports whether the tip is the last block of a version.
func (c *Chain) atVersionSwitch() bool {
	since := c.codeAfter(c.tip.Hash).Since
	return since > 0 && since == c.tip.Height
}

// Election is the election core of the same node: *core.Core.
type Election interface {
	PendingVotes(now core.Instant) []core.NodeID
}

// MayActivate reports whether this leader may build the first block of a version. The last block of the previous
// version must be committed, and a majority of the voters must be known to have the new code (U9).
//
// Without that majority the new block could not be committed. Nor could the voters be changed to fix that: a later
// leader would inherit the block, and MayReconfigure waits until a majority has acknowledged it. With a bare majority,
// one more failure has the same effect. So the leader also waits a while if votes are about to move to nodes with the
// code.
func (c *Chain) MayActivate(e Election) bool {
	if !c.awaitsActivation() || c.countUpgradedVoters() < c.status.DurableCfg.Majority() {
		return false
	}
	return !c.AwaitsVoters() || !c.votersChanging(e)
}

// AwaitsVoters implements core.Hook. It reports whether the first block of a version waits for more voters with its
// code. The election core then promotes learners without the usual delay (U9).
func (c *Chain) AwaitsVoters() bool {
	if !c.awaitsActivation() {
		return false
	}
	have, cfg := c.countUpgradedVoters(), c.status.DurableCfg
	if have < cfg.Majority() {
		return true
	}
	// A majority is enough to go on, so the wait for the remaining voters is limited.
	return have < len(cfg.Voters()) && c.now.SinceMin(c.lastCommit) < allVotersTimeouts*c.opt.MinElection
}

// awaitsActivation reports whether this node leads, and its tip is the committed last block of a version.
func (c *Chain) awaitsActivation() bool { return c.leading && c.atVersionSwitch() && c.commit == c.tip }

// countUpgradedVoters counts the voters that are known to have the tip and the code of the next block.
func (c *Chain) countUpgradedVoters() (have int) {
	for _, id := range c.status.DurableCfg.Voters() {
		selfWithCode := id == c.opt.ID && !c.lacksVersionAfter(c.tip.Hash)
		if selfWithCode || c.TransferReady(id) {
			have++
		}
	}
	return have
}

// votersChanging reports whether the set of voters is about to change.
func (c *Chain) votersChanging(e Election) bool {
	if c.status.Cfg.Version != c.status.DurableCfg.Version {
		return true // a change is being written
	}
	return slices.ContainsFunc(e.PendingVotes(c.now), func(id core.NodeID) bool {
		if c.status.Cfg.IsVoter(id) {
			return true // it is about to be demoted
		}
		// A learner may be promoted unless it has reported at the tip that it lacks the code. Its silence proves
		// nothing: a node with only the new code has to install the state of the tip before it can report.
		p := c.peers[id]
		lacksCode := p != nil && p.match == c.tip && p.noCode
		return !lacksCode
	})
}
