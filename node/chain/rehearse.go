package chain

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Rehearsal is the result of executing recorded blocks with the code of another version.
type Rehearsal struct {
	// State is the state after the last block. It is no state of the chain.
	State *State
	// Transactions is the number of all transactions, Rejected has those that the new code rejects.
	Transactions int
	Rejected     []RejectedTx

	timekeeper []byte   // the key of the timekeeper's account
	moved      [][]byte // the key prefixes of the maps that the migrations read or write
	movedForms []string // the keys of their forms
	step       Timer    // of the migrations' steps, 0 if there are none
}

// Incidental reports whether an entry can differ between State and the chain even if both versions behave the same.
// That is true of the timekeeper's account, whose nonce counts scheduled messages. During a migration it is also true
// of the moved maps, of the scheduled step, and of the hash of the events, which covers the positions of transactions.
func (r *Rehearsal) Incidental(key []byte) bool {
	text := string(key)
	switch {
	case bytes.Equal(key, r.timekeeper):
		return true
	case r.step == 0:
		return false
	case strings.HasPrefix(text, timePrefix):
		return text != keyLastTimer && timerOfKey(text) == r.step
	}
	return text == keyEvents || slices.Contains(r.movedForms, text) ||
		slices.ContainsFunc(r.moved, func(prefix []byte) bool { return bytes.HasPrefix(key, prefix) })
}

// newRehearsal returns a Rehearsal that starts from the state directly after the switch to code.
func newRehearsal(switched *State, code *appCode) *Rehearsal {
	r := &Rehearsal{State: switched, timekeeper: AccountKey(Timekeeper())}
	p, app := switched.Migration(), code.app.Name()
	if p == nil {
		return r
	}
	r.step = p.timer
	for _, m := range code.maps {
		if m.migration == nil || !slices.Contains(p.Names, m.migration.name) {
			continue // a MovedMap whose migration has ended is compared like any other map
		}
		for _, name := range []string{m.name, m.old.describe().name} {
			r.moved = append(r.moved, appKey(app, []byte(name+"\x00")))
			r.movedForms = append(r.movedForms, string(appKey(app, []byte(formPrefix+name))))
		}
	}
	return r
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
	out := newRehearsal(st, e.codeFor(version))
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
