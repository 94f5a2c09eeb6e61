package execution

import (
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Rotate asks this leader to make g's key the processor key in its next block. The key must be in the key ring, and
// the caller must have checked that enough voters have it (internals/keys.md K4). Rotate has no effect if the grant is
// invalid by the time the block is built, or if this node loses leadership first.
func (e *Engine) Rotate(g block.Grant) {
	e.grant.Store(&g)
	e.signal()
}

// buildRotation builds the block for a requested key rotation, if there is one. done means that no other block may be
// built now. It is also true while a cluster formed by disaster recovery is waiting for its first rotation, which must
// precede all other blocks (internals/keys.md K5).
func (e *Engine) buildRotation(t buildTarget, parent *statemachine.State, nowMs int64) (done bool, err error) {
	if e.foundedCachedAt != t.term && e.cfg.Cluster != nil {
		e.foundedTerm = e.cfg.Cluster.FoundedTerm()
		e.foundedCachedAt = t.term
	}
	due := e.foundedTerm > parent.Signers().Latest().FoundedTerm
	g := e.grant.Swap(nil)
	if g == nil {
		return due, nil
	}
	generation := e.states.currentGeneration()
	started := time.Now()
	tx, err := e.cfg.Executor.SignRotation(parent, *g, e.foundedTerm, e.cfg.Keys.Key(g.PublicKey))
	if errors.Is(err, block.ErrBadRotation) { // a duplicate request, or another rotation took effect first
		return due, nil
	}
	var b *block.Block
	var next *statemachine.State
	var results []statemachine.TxResult
	if err == nil {
		b, next, results, err = e.buildSystemBlock(t, parent, tx, statemachine.BuildSpec{NowMs: nowMs})
	}
	if err != nil {
		return true, e.systemBlockError(t, parent, statemachine.RotateProcessor, err)
	}
	if b == nil {
		return true, fmt.Errorf("build the %s block on parent %v: %w",
			statemachine.RotateProcessor, t.tip, results[0].Err)
	}
	e.cfg.Logger.Info().Stringer("key", g.PublicKey).Uint64("height", uint64(b.Header.Height)).
		Msg("rotating processor key")
	e.propose(proposal{on: t, block: b, started: started, executing: time.Since(started)}, next, generation)
	return true, nil
}
