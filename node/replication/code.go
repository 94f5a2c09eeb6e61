package replication

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// A chain may switch to another version of the application's code, see PROTOCOL U1 to U9. Nodes whose programs lack
// that code stay at the last old block. Each acknowledgement reports whether its sender has the code of the next block,
// so that the votes can follow the code.

// allVotersTimeouts is how long the leader waits for the code on all voters before a majority is enough, in election
// timeouts.
const allVotersTimeouts = 2

// NextCode says which code the block after a block needs.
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

// endsAt reports whether this node has no code for the blocks on top of a block.
func (c *Chain) endsAt(h block.Hash) bool {
	return c.codeAfter(h).Missing
}

// lacksCode reports whether this node has no code for b (PROTOCOL U2). That is no verdict on the block: the node sends
// no Nack. It ends its chain at the parent, and acknowledges that.
func (c *Chain) lacksCode(b *block.Block) bool { return c.endsAt(b.Header.Parent) }

// atEndOfCode reports whether all later blocks of the chain need code that this node does not have.
func (c *Chain) atEndOfCode() bool { return c.endsAt(c.commit.Hash) }

// hasNext reports whether a follower is known to have the code of the block after the newest commit (PROTOCOL U9).
func (c *Chain) hasNext(p *followerProgress) bool {
	return !p.noCode && p.match.Height >= c.codeAfter(c.commit.Hash).Since
}

// Outdated implements core.Hook (PROTOCOL U9). An uncommitted last block of a version may still be replaced, so it does
// not count.
func (c *Chain) Outdated(id core.NodeID) bool {
	p := c.peers[id]
	return c.leading && p != nil && p.noCode && p.match.Height <= c.commit.Height
}

// atSwitch reports whether the tip is the last block of a version.
func (c *Chain) atSwitch() bool {
	since := c.codeAfter(c.tip.Hash).Since
	return since > 0 && since == c.tip.Height
}

// MayActivate reports whether this leader may build the first block of a version: the last block of the version before
// is committed, and a majority of the voters is known to have the new code (PROTOCOL U9). Otherwise no block could be
// committed, and no later leader could change the voters (R14). With a bare majority the next failure would have the
// same effect, so for a while the leader waits for all voters: meanwhile learners with the code get the votes of those
// without.
func (c *Chain) MayActivate() bool {
	if !c.leading || !c.atSwitch() || c.commit != c.tip {
		return false
	}
	voters, have := c.status.DurableCfg.Voters(), 0
	for _, id := range voters {
		p := c.peers[id]
		if id == c.opt.ID && !c.codeAfter(c.tip.Hash).Missing || p != nil && p.synced && p.match == c.tip && !p.noCode {
			have++
		}
	}
	return have == len(voters) ||
		have >= c.status.DurableCfg.Majority() && c.now.SinceMin(c.lastCommit) >= allVotersTimeouts*c.opt.MinElection
}

// AwaitsVoters implements core.Hook (PROTOCOL U9).
func (c *Chain) AwaitsVoters() bool {
	return c.leading && c.atSwitch() && c.commit == c.tip && !c.MayActivate()
}
