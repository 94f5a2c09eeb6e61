package execution

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus"
)

var (
	errNoParent = errors.New("the own chain does not hold block")
	// errOvertaken is returned when nobody waits for the result of an execution any more: a block of that height became
	// final in another way, or a snapshot was installed.
	errOvertaken = errors.New("another block of this height became final first")
	errTooDeep   = errors.New("too many blocks since the newest state in memory")
)

// smallBlockTxs is the most transactions of a block that is executed on the goroutine that received it.
const smallBlockTxs = 4

// TryExecuteInline executes a small proposed block on the goroutine that received it, which saves two changes of
// goroutine. It returns true if the block's state root was reproduced. Otherwise the engine decides. The owner loop
// checks all the same whether the block may be appended (PROTOCOL R1, R8).
func (e *Engine) TryExecuteInline(b *block.Block) bool {
	if len(b.Txs) > smallBlockTxs || e.final.Height() < e.mustBeFinalBefore(b.Header.Height) {
		return false
	}
	generation := e.states.currentGeneration()
	if e.states.get(b.Hash()) != nil {
		return true
	}
	parent := e.states.get(b.Header.Parent)
	if parent == nil {
		return false
	}
	st, err := e.apply(parent, b)
	if err != nil {
		return false
	}
	return e.states.put(st, generation) != nil
}

// apply executes a block of another node, and measures that.
func (e *Engine) apply(parent *chain.State, b *block.Block) (*chain.State, error) {
	begun := time.Now()
	st, err := e.poison.apply(&e.cfg, parent, b)
	if err == nil {
		e.executed(b, time.Since(begun))
	}
	return st, err
}

// execute executes a block and reports the result to the replication core.
func (e *Engine) execute(ctx context.Context, r request) error {
	ok, err := e.reproduce(ctx, r.block, r.generation)
	result := consensus.ResultMismatch
	switch {
	case errors.Is(err, errNoParent), errors.Is(err, errOvertaken), errors.Is(err, chain.ErrNoCode), err != nil &&
		e.states.replaced(r.generation):
		// Blocks are requested before the results of their parents are known. A block whose parent was refused has no
		// result. And an execution may not find what a snapshot install replaces.
		result = consensus.ResultNone
	case err != nil:
		return fmt.Errorf("execute block %d: %w", r.block.Header.Height, err)
	case ok:
		result = consensus.ResultReproduced
	}
	e.cfg.Loop.Executed(r.block.Hash(), func() consensus.Result {
		if e.states.replaced(r.generation) {
			return consensus.ResultNone
		}
		return result
	})
	if m := e.refused; m != nil {
		e.refused = nil
		e.explain(m)
	}
	return nil
}

// reproduce reports whether executing b gives its state root.
func (e *Engine) reproduce(ctx context.Context, b *block.Block, generation uint64) (bool, error) {
	if e.states.replaced(generation) {
		return false, errOvertaken
	}
	if e.states.get(b.Hash()) != nil {
		return true, nil
	}
	var st *chain.State
	parent, err := e.parentState(ctx, b, generation)
	if err == nil {
		st, err = e.apply(parent, b)
	}
	switch {
	// The refusal is of b, or of a block below it that has no result in the own chain, see restoreStates.
	case chain.IsRefusal(err), errors.Is(err, errDeadly):
		e.cfg.Logger.Error().Err(err).Uint64("height", uint64(b.Header.Height)).Stringer("hash", b.Hash()).
			Str("proposer", b.Header.Proposer).Msg("this node cannot reproduce a block")
		if parent != nil && chain.IsRefusal(err) {
			e.refused = &mismatch{parent: parent, block: b}
		}
		return false, nil
	case e.final.Outdated(parent, err):
		return false, errOvertaken
	case err != nil:
		return false, err
	}
	if e.states.put(st, generation) == nil {
		return false, errOvertaken
	}
	return true, nil
}

// maxRebuild bounds how many stored blocks parentState restores.
const maxRebuild = 64

// parentState returns the state that b is executed on. If that is not in memory, it restores it from stored blocks.
//
// The request to execute b may have waited for long. Meanwhile b may have been executed inline and become final, or
// another block of its height. Then the states below are evicted, and parentState returns errOvertaken.
func (e *Engine) parentState(ctx context.Context, b *block.Block, generation uint64) (*chain.State, error) {
	var missing []*block.Block
	for hash := b.Header.Parent; ; {
		if st := e.states.get(hash); st != nil {
			return e.rebuild(st, missing, generation)
		}
		// States are evicted only after blocks above them are final, so this check sees those blocks.
		if e.final.Height() >= b.Header.Height {
			return nil, errOvertaken
		}
		m, err := e.cfg.Store.BlockByHash(hash)
		if err != nil && e.cfg.Repairer.RepairNow(ctx, err) {
			m, err = e.cfg.Store.BlockByHash(hash)
		}
		if errors.Is(err, blockstore.ErrNotFound) && !blockstore.IsDamage(err) {
			return nil, fmt.Errorf("%w %v", errNoParent, hash)
		}
		if err == nil && len(missing) > maxRebuild {
			err = errTooDeep
		}
		if err != nil {
			return nil, fmt.Errorf("no state after block %v: %w", hash, err)
		}
		missing = append(missing, m)
		hash = m.Header.Parent
	}
}

// rebuild restores the states after blocks, the newest of which comes first, from st. It returns the last state.
func (e *Engine) rebuild(st *chain.State, blocks []*block.Block, generation uint64) (*chain.State, error) {
	for _, b := range slices.Backward(blocks) {
		next, _, err := e.cfg.Executor.Restore(st, b, e.cfg.Store)
		if e.final.Outdated(st, err) {
			return nil, errOvertaken
		}
		if err != nil {
			return nil, fmt.Errorf("restore stored block %d: %w", b.Header.Height, err)
		}
		if st = e.states.put(next, generation); st == nil {
			return nil, errOvertaken
		}
	}
	return st, nil
}
