package chain

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// Rehearsal is the result of executing recorded blocks with the code of another version.
type Rehearsal struct {
	// State is the state after the last block. It is no state of the chain.
	State *State
	// Transactions is the number of all transactions, Rejected has those that the new code rejects.
	Transactions int
	Rejected     []RejectedTx
}

// RejectedTx is a transaction of the chain that another version rejects. A scheduled message that fails has no Index
// and no Hash.
type RejectedTx struct {
	Height block.Height
	Index  int
	Hash   block.Hash
	Err    *TxError
}

// Rehearse migrates the state after a block to a version, and then executes the next blocks with the code of that
// version, at their own heights and times. Transactions that the new code rejects have no effect. Nothing is kept.
// blockAt returns the block at a height. When ctx ends, Rehearse ends with the next access to the state. It returns
// [ErrNoCode], or the error of the migration.
func (e *Executor) Rehearse(
	ctx context.Context, from *State, version string, to block.Height, blockAt func(block.Height) (*block.Block, error),
) (*Rehearsal, error) {
	st, err := e.switched(ctx, from, version)
	if err != nil {
		return nil, err
	}
	out := &Rehearsal{State: st}
	for h := from.height + 1; h <= to; h++ {
		b, err := blockAt(h)
		if err != nil {
			return nil, err
		}
		if err := e.rehearseBlock(ctx, b, out); err != nil {
			return nil, fmt.Errorf("rehearse block %d: %w", h, err)
		}
	}
	return out, nil
}

// switched returns the state after a block as if the chain had switched to a version in that block.
func (e *Executor) switched(ctx context.Context, from *State, version string) (*State, error) {
	r, err := e.migrate(ctx, from, version)
	if err != nil {
		return nil, err
	}
	if err := r.setVersion(from.ChainVersion(), version, from.height); err != nil {
		return nil, err
	}
	st, err := r.finish()
	if err != nil {
		return nil, err
	}
	st.height, st.blockHash = from.height, from.blockHash
	return st, nil
}

func (e *Executor) rehearseBlock(ctx context.Context, b *block.Block, out *Rehearsal) error {
	r, err := e.start(out.State, b.Header.TimeMs)
	if err != nil {
		return err
	}
	r.overlay.ctx = ctx
	rejected := func(i int, fault *TxError) error {
		out.Rejected = append(out.Rejected,
			RejectedTx{Height: b.Header.Height, Index: i, Hash: b.Txs[i].Hash(), Err: fault})
		return r.useNonce(b.Txs[i])
	}
	// The new code may have other scheduled messages than the block had.
	due := blockBuilder{executor: e, execution: r, spec: BuildSpec{OnScheduled: func(s Scheduled) {
		if s.Fault != nil {
			out.Rejected = append(out.Rejected,
				RejectedTx{Height: b.Header.Height, Err: txErrorf(Rejected, "%s: %s", s.Name, s.Fault.Message)})
		}
	}}}
	if err := due.addDue(); err != nil {
		return err
	}
	err = r.forEach(len(b.Txs), func(i int) error {
		tx, fault := e.decode(b.Txs[i])
		if fault != nil {
			return rejected(i, fault)
		}
		if tx.answers() != nil { // the new code need not use all of them
			r.included++
			return nil
		}
		if tx.runsDue() {
			return nil
		}
		if tx.Upgrade() != nil { // it is about the versions of the chain
			return r.useNonce(tx.raw)
		}
		r.loads.fetched = recordedAnswers(b, i) // with other scheduled messages, i is not the index in this execution
		fault, err := r.checkAndExecute(tx)
		if err == nil && fault != nil {
			err = rejected(i, fault)
		}
		return err
	}, rejected)
	if ctx.Err() != nil {
		return fmt.Errorf("it took too long: %w", ctx.Err())
	}
	if err != nil {
		return err
	}
	st, err := r.finish()
	if err != nil {
		return err
	}
	st.blockHash = b.Hash()
	out.State, out.Transactions = st, out.Transactions+len(b.Txs)
	return nil
}

// useNonce counts a transaction that has no effect, so that the later ones of its account can be executed.
func (ex *execution) useNonce(raw *block.Tx) error {
	env, fault := readEnvelope(raw.Payload)
	if fault != nil {
		return fault // it is in a block, so its payload was read before
	}
	ex.overlay.begin()
	cell, err := ex.overlay.account(env.sender)
	if err != nil {
		return err
	}
	ex.overlay.change(cell).nonce++
	ex.included++
	return nil
}
