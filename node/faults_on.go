//go:build faults

package node

import (
	"slices"

	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/submit"
	"github.com/baton-ha/baton/raftify/core"
)

// Rules of this package that can be switched off.
const (
	// signEarly has a node sign and publish a block when it is appended, not when it is committed.
	signEarly = "R12-early"
	// syncWhileLeading has a node that is elected go on with its state transfer.
	syncWhileLeading = "R11-sync-while-leading"
	// goneIsBadNonce has a node answer bad_nonce for a transaction whose receipt may be gone.
	goneIsBadNonce = string(submit.FaultGoneIsBadNonce)
	// ownClock has a node trust its wall clock without a comparison.
	ownClock = "T5-own-clock"
	// checkEarly has a leader check whether a member may go before the change waits for its turn, and not again.
	checkEarly = "R14-turn"
	// anyFolder has a node start with whatever its data folder is, though StateDir records more.
	anyFolder = "R3-folder"
)

// disabledRules are the rules that were switched off.
type disabledRules struct{ rules []string }

func (m disabledRules) broken(rule string) bool { return slices.Contains(m.rules, rule) }

// Break switches rules of this node and of its cores off, by their names there. Call it before Run. Present only in
// builds with the tag `faults`, for chaos runs that must notice.
func (n *Node) Break(rules ...string) {
	n.mutant.rules = append(n.mutant.rules, rules...)
	n.breakParts(n.mutant)
	n.agent.Break(rules...)
	for _, rule := range rules {
		n.loop.chain.Break(replication.Fault(rule))
		n.engine.Break(execution.Fault(rule))
	}
	n.raft.Post(func(_ core.Instant, c *core.Core) {
		for _, rule := range rules {
			c.Break(core.Fault(rule))
		}
	})
}

// breakParts passes rules on to the tracker and the membership.
func (n *Node) breakParts(m disabledRules) {
	n.membership.CheckOnce = m.broken(checkEarly)
	for _, rule := range m.rules {
		n.submit.Break(submit.Fault(rule))
	}
}
