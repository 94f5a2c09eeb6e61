package replication

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// A chain may switch to another version of the application's code, see PROTOCOL U1 to U9. Nodes whose programs lack
// that code stay at the last old block. Each acknowledgement reports whether its sender has the code of the next block,
// so that the votes can follow the code.

// allVotersTimeouts is how long the leader waits for votes that move to nodes with the code, in election timeouts.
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

// Election is the election core of the same node: *core.Core.
type Election interface {
	PendingVotes(now core.Instant) []core.NodeID
}

// MayActivate reports whether this leader may build the first block of a version: the last block of the version before
// is committed, and a majority of the voters is known to have the new code (PROTOCOL U9). Otherwise no block could be
// committed, and no later leader could change the voters (R14). With a bare majority the next failure would have the
// same effect. So the leader waits for a while if learners with the code can get the votes of voters without it.
func (c *Chain) MayActivate(e Election) bool {
	if !c.beforeActivation() || c.votersWithCode() < c.status.DurableCfg.Majority() {
		return false
	}
	return !c.AwaitsVoters() || !c.votesMove(e)
}

// AwaitsVoters implements core.Hook (PROTOCOL U9).
func (c *Chain) AwaitsVoters() bool {
	if !c.beforeActivation() {
		return false
	}
	have, cfg := c.votersWithCode(), c.status.DurableCfg
	return have < cfg.Majority() ||
		have < len(cfg.Voters()) && c.now.SinceMin(c.lastCommit) < allVotersTimeouts*c.opt.MinElection
}

// beforeActivation reports whether this node leads, and its tip is the committed last block of a version.
func (c *Chain) beforeActivation() bool { return c.leading && c.atSwitch() && c.commit == c.tip }

// votersWithCode counts the voters that are known to have the tip and the code of the next block.
func (c *Chain) votersWithCode() (have int) {
	for _, id := range c.status.DurableCfg.Voters() {
		if id == c.opt.ID && !c.endsAt(c.tip.Hash) || c.TransferReady(id) {
			have++
		}
	}
	return have
}

// votesMove reports whether the voters are about to change. A learner counts until it has reported that it lacks the
// code: an observer first has to install the state of the tip.
func (c *Chain) votesMove(e Election) bool {
	return c.status.Cfg.Version != c.status.DurableCfg.Version ||
		slices.ContainsFunc(e.PendingVotes(c.now), func(id core.NodeID) bool {
			p := c.peers[id]
			return c.status.Cfg.IsVoter(id) || p == nil || p.match != c.tip || !p.noCode
		})
}
