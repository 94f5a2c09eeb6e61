package statemachine

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// Rehearsal is the result of replaying blocks of the chain with a different code version, to test an upgrade.
type Rehearsal struct {
	// State is the state after the last replayed block. It exists only in this rehearsal.
	State *State
	// Transactions is the number of transactions replayed, and Rejected lists those that the new code rejects.
	Transactions int
	Rejected     []RejectedTx

	executor *Executor
	step     chain.Timer // Timer of the migration steps, or 0 if there is no migration
	probe    *orderProbe // nil except in Executor.MigrationRejections
}

// RejectedTx is a transaction that the chain accepted but the rehearsed version rejects. Index and Hash are zero for a
// failed scheduled message.
type RejectedTx struct {
	Height block.Height
	Index  int
	Hash   block.Hash
	Err    *TxError
}

// Rehearse simulates an upgrade of state from to the given version, and then replays the following blocks, up to
// height to, with the new code and their original heights and timestamps. blockAt returns the block at a height.
// Transactions that the new code rejects have no effect, and nothing is persisted. Canceling ctx stops the rehearsal
// at its next state access. Rehearse can return [ErrNoCode], or the error from the migration.
func (e *Executor) Rehearse(
	ctx context.Context, from *State, version string, to block.Height, blockAt func(block.Height) (*block.Block, error),
) (*Rehearsal, error) {
	return e.rehearse(ctx, from, version, to, blockAt, nil)
}

func (e *Executor) rehearse(
	ctx context.Context, from *State, version string, to block.Height, blockAt func(block.Height) (*block.Block, error),
	probe *orderProbe,
) (*Rehearsal, error) {
	st, err := e.upgradedState(ctx, from, version)
	if err != nil {
		return nil, err
	}
	out := &Rehearsal{State: st, executor: e, probe: probe}
	if p := st.Migration(); p != nil {
		out.step = p.timer
	}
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

// upgradedState returns the state that would result if the chain had upgraded to version in the block that produced
// from.
func (e *Executor) upgradedState(ctx context.Context, from *State, version string) (*State, error) {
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
	r, err := e.newExecution(out.State, b.Header.TimeMs)
	if err != nil {
		return err
	}
	r.overlay.ctx = ctx
	r.overlay.probe = out.probe
	rejected := func(i int, fault *TxError) error {
		out.Rejected = append(out.Rejected,
			RejectedTx{Height: b.Header.Height, Index: i, Hash: b.Txs[i].Hash(), Err: fault})
		return r.consumeNonce(b.Txs[i])
	}
	// The new code may have scheduled different messages, so run those instead of the block's RunTimer transactions.
	due := blockBuilder{executor: e, execution: r, spec: BuildSpec{OnScheduled: func(s ScheduledResult) {
		out.probe.finishTx(s.Type, s.Fault)
		if s.Fault != nil {
			out.Rejected = append(out.Rejected,
				RejectedTx{Height: b.Header.Height, Err: txErrorf(Rejected, "%s: %s", s.Name, s.Fault.Message)})
		}
	}}}
	if err := due.addTimers(); err != nil {
		return err
	}
	err = r.forEach(len(b.Txs), func(i int) error {
		tx, fault := e.decode(b.Txs[i])
		if fault != nil {
			return rejected(i, fault)
		}
		if tx.oracleResponses() != nil { // skip it, because the new code need not use all recorded oracle responses
			r.included++
			return nil
		}
		if tx.runsTimer() {
			return nil
		}
		if tx.Upgrade() != nil { // upgrade messages refer to the real chain's version, so only consume the nonce
			return r.consumeNonce(tx.raw)
		}
		// Look up by i, the original index, which may differ in this execution.
		r.loads.fetched = recordedResponses(b, i)
		fault, err := r.checkAndExecute(tx)
		out.probe.finishTx(tx.Types(), fault)
		if err == nil && fault != nil {
			err = rejected(i, fault)
		}
		return err
	}, rejected)
	if ctx.Err() != nil {
		return fmt.Errorf("the trial migration took too long: %w", ctx.Err())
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

// consumeNonce consumes a transaction's nonce without executing it, so that later transactions from the same account
// remain valid.
func (ex *execution) consumeNonce(raw *block.Tx) error {
	env, fault := readEnvelope(raw.Payload)
	if fault != nil {
		return fault // not expected: a payload in a block has been parsed before
	}
	ex.overlay.begin()
	cell, err := ex.overlay.account(env.sender)
	if err != nil {
		return err
	}
	ex.overlay.mutableAccount(cell).nonce++
	ex.included++
	return nil
}
