//go:build faults

package execution

import (
	"testing"

	"github.com/baton-ha/baton/node/internal/consensus"
)

// TestMutationWorkOnReplacedBlocks shows that, with the rule disabled, work on a block that a snapshot has replaced
// stops the node.
func TestMutationWorkOnReplacedBlocks(t *testing.T) {
	rule := func(e *Engine) { e.Break(FaultWorkOnReplaced) }
	if _, _, err := finalizeReplaced(t, rule); err == nil {
		t.Error("the finalizer passes over a block whose state is missing")
	}
	if _, err := executeReplaced(t, rule); err == nil {
		t.Error("the engine passes over a block whose parent's state is missing")
	}
}

// TestMutationRolledBackNodeSigns shows that, with the rule disabled, a node signs a block even though its chain lacks
// the last block that it signed.
func TestMutationRolledBackNodeSigns(t *testing.T) {
	signed, err := signRolledBack(t, func(e *Engine) { e.Break(Fault(consensus.FaultSignRolledBack)) })
	if !signed || err != nil {
		t.Errorf("signed: %v, %v", signed, err)
	}
}

// TestMutationUnverifiedSignature shows that, with the rule disabled, a follower serves a block with an invalid
// signature.
func TestMutationUnverifiedSignature(t *testing.T) {
	if first, _ := afterForgery(t, func(e *Engine) { e.Break(Fault(consensus.FaultUnverified)) }); first.IsZero() {
		t.Error("the wrong signature was dropped")
	}
}

// TestMutationBuildBelowOwnBlock shows that, with the rule disabled, a leader rejects a transaction that would be valid
// on top of its latest block.
func TestMutationBuildBelowOwnBlock(t *testing.T) {
	_, rejected := buildAcrossCommit(t, spendAll, func(e *Engine) { e.Break(FaultBuildBelow) })
	if len(rejected) != 1 || rejected[0].DecidedOn.Height != 0 {
		t.Errorf("rejected %+v", rejected)
	}
}
