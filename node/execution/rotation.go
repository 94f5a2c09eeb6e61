package execution

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// keyRetry is the pause of a finalizer that lacks the key of a block.
	keyRetry = 50 * time.Millisecond
	// keyLogEvery is how often that is logged.
	keyLogEvery = 30 * time.Second
)

// Rotate makes the key of a grant the processor key with this leader's next block. The ring has that key, and the
// caller has checked that enough voters have it (PROTOCOL K4). Rotate has no effect if the grant is not valid then, or
// when this leadership has ended.
func (e *Engine) Rotate(g block.Grant) {
	e.grant.Store(&g)
	e.signal()
}

// buildRotation builds the block of a rotation. done means that no other block may be built now: a cluster that a
// recovery has founded begins with a rotation (PROTOCOL K5).
func (e *Engine) buildRotation(t target, parent *chain.State, nowMs int64) (done bool, err error) {
	if e.foundedAt != t.term && e.cfg.Cluster != nil {
		e.founded = e.cfg.Cluster.Founded()
		e.foundedAt = t.term
	}
	due := e.founded > parent.Signers().Newest().Founded
	g := e.grant.Swap(nil)
	if g == nil {
		return due, nil
	}
	generation := e.states.currentGeneration()
	tx, err := e.cfg.Executor.SignRotation(parent, *g, e.founded, e.cfg.Keys.Key(g.PublicKey))
	if errors.Is(err, block.ErrBadRotation) { // a repeated request, or another rotation was first
		return due, nil
	}
	var b *block.Block
	var next *chain.State
	var results []chain.TxResult
	if err == nil {
		b, next, results, err = e.buildAlone(t, parent, tx, nowMs)
	}
	if err != nil {
		return true, e.ownBlockError(t, parent, chain.RotateProcessor, err)
	}
	if b == nil {
		return true, fmt.Errorf("build %s on %v: %w", chain.RotateProcessor, t.tip, results[0].Err)
	}
	e.cfg.Logger.Info().Stringer("key", g.PublicKey).Uint64("height", uint64(b.Header.Height)).
		Msg("the chain switches to another processor key")
	e.propose(proposal{on: t, block: b}, next, generation)
	return true, nil
}

// signature returns the signature of a committed block by the key of its height. It waits until this node or a member
// has that key. It returns false if the node stops, or a snapshot install replaces the block.
func (f *finalizer) signature(ctx context.Context, t finalTask, st *chain.State) (block.Signature, bool) {
	key := st.Signers().At(t.ref.Height)
	for logAt := time.Duration(0); !f.states.replaced(t.generation); logAt -= keyRetry {
		signature, err := f.cfg.Keys.Sign(ctx, key, t.ref.Height, t.ref.Hash)
		if err == nil {
			return signature, true
		}
		if logAt <= -time.Second {
			logAt = keyLogEvery
			f.cfg.Logger.Error().Err(err).Uint64("height", uint64(t.ref.Height)).
				Msg("a block waits for its signature: start a member that has the key")
		}
		select {
		case <-time.After(keyRetry):
		case <-ctx.Done():
			return signature, false
		}
	}
	return block.Signature{}, false
}
