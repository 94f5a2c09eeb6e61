//go:build faults

package execution

import (
	"testing"

	"github.com/baton-ha/baton/node/consensus"
)

// With the rule off, a block that a snapshot install has replaced stops the node.
func TestMutationWorkOnReplacedBlocks(t *testing.T) {
	rule := func(e *Engine) { e.Break(FaultWorkOnReplaced) }
	if _, _, err := finalizeReplaced(t, rule); err == nil {
		t.Error("the finalizer passes over a block whose state is missing")
	}
	if _, err := executeReplaced(t, rule); err == nil {
		t.Error("the engine passes over a block whose parent's state is missing")
	}
}

// With the rule off, a node signs a block of a chain that lacks its newest signed block.
func TestMutationRolledBackNodeSigns(t *testing.T) {
	signed, err := signRolledBack(t, func(e *Engine) { e.Break(Fault(consensus.FaultSignRolledBack)) })
	if !signed || err != nil {
		t.Errorf("signed: %v, %v", signed, err)
	}
}

// With the rule off, a follower serves a block with a wrong signature.
func TestMutationUnverifiedSignature(t *testing.T) {
	if first, _ := afterForgery(t, func(e *Engine) { e.Break(Fault(consensus.FaultUnverified)) }); first.IsZero() {
		t.Error("the wrong signature was dropped")
	}
}

// With the rule off, a leader rejects a transaction that is valid after its newest block.
func TestMutationBuildBelowOwnBlock(t *testing.T) {
	_, rejected := buildAcrossCommit(t, spendAll, func(e *Engine) { e.Break(FaultBuildBelow) })
	if len(rejected) != 1 || rejected[0].DecidedOn.Height != 0 {
		t.Errorf("rejected %+v", rejected)
	}
}
