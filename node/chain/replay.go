package chain

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// maxWitnessBytes bounds the nodes of a witness.
const maxWitnessBytes = 32 << 20

// Witness executes a block up to its transaction with this index. It returns the nodes of the parent's state that this
// has read, for [NewTxReplay], and the effects of the transaction as [TxReplay.Execute] returns them. When ctx ends,
// Witness ends with the next access to the state. The error may be [merkle.ErrWitnessSize] or [ErrNoCode].
func (e *Executor) Witness(
	ctx context.Context, parent *State, b *block.Block, index int,
) (nodes [][]byte, effects []string, err error) {
	w := merkle.Record(parent.tree, maxWitnessBytes)
	watched, err := LoadState(w, parent.Root(), merkle.WitnessRoot, parent.height, parent.blockHash, parent.timeMs)
	if err != nil {
		return nil, nil, err
	}
	r, err := e.replayBefore(ctx, watched, b, index)
	if err == nil {
		effects, err = r.Execute()
	}
	if ctx.Err() != nil {
		return nil, nil, fmt.Errorf("execute block %d again: %w", b.Header.Height, ctx.Err())
	}
	return w.Nodes(), effects, err
}

// TxReplay is a transaction of the chain that is about to be executed again. It is for one goroutine.
type TxReplay struct {
	executor  *Executor
	execution *execution
	tx        *block.Tx
}

// NewTxReplay executes the transactions of a block that come before the one with this index. nodes come from
// [Executor.Witness], and are verified with the header of the block's parent. No genesis file is needed: the state
// shows which of the modules the chain has. The error may be [ErrInvalidBlock], [ErrBadApp], [ErrNoCode] or
// [merkle.ErrNotInWitness].
func NewTxReplay(
	parent *block.Header, b *block.Block, index int, nodes [][]byte, modules []Module, apps ...App,
) (*TxReplay, error) {
	w := merkle.NewWitness(parent.StateRoot, nodes)
	s, err := LoadState(w, parent.StateRoot, merkle.WitnessRoot, parent.Height, parent.Hash(), parent.TimeMs)
	if err != nil {
		return nil, err
	}
	g := &Genesis{ChainID: s.ChainID()}
	for _, m := range modules {
		if p, err := s.ModuleParams(m); err != nil {
			return nil, err
		} else if p != nil {
			g.Modules = append(g.Modules, m)
		}
	}
	e, err := withApps(g, apps)
	if err != nil {
		return nil, err
	}
	e.SetGenesisHash(b.Header.Genesis)
	return e.replayBefore(context.Background(), s, b, index)
}

func (e *Executor) replayBefore(ctx context.Context, parent *State, b *block.Block, index int) (*TxReplay, error) {
	if err := checkHeader(parent, b); err != nil {
		return nil, fmt.Errorf("block %d: %w: %w", b.Header.Height, ErrInvalidBlock, err)
	}
	if index < 0 || index >= len(b.Txs) {
		return nil, fmt.Errorf("block %d: %w: it has no transaction %d", b.Header.Height, ErrInvalidBlock, index)
	}
	ex, err := e.start(parent, b.Header.TimeMs)
	if err != nil {
		return nil, err
	}
	ex.genesis = b.Header.Genesis
	ex.loads.block = b
	ex.overlay.ctx = ctx
	r := &TxReplay{executor: e, execution: ex, tx: b.Txs[index]}
	for i, tx := range b.Txs[:index] {
		if err := r.execute(tx); err != nil {
			return nil, fmt.Errorf("transaction %d, which comes earlier in block %d: %w", i, b.Header.Height, err)
		}
	}
	return r, nil
}

// execute returns a *TxError for a transaction that is rejected.
func (r *TxReplay) execute(raw *block.Tx) error {
	ex := r.execution
	return ex.forEach(1, func(int) error {
		tx, fault := r.executor.decode(raw)
		var err error
		if fault == nil {
			fault, err = ex.checkAndExecute(tx)
		}
		if fault != nil {
			return fault
		}
		return err
	}, func(_ int, fault *TxError) error { return fault })
}

// Execute executes the transaction, and returns its effects for people: a line for each entry that it writes and for
// each event. Call it once. The error is a [*TxError] if the App rejects the transaction now, and
// [merkle.ErrNotInWitness] if the App reads other entries than on the chain.
func (r *TxReplay) Execute() (effects []string, err error) {
	if err := r.execute(r.tx); err != nil {
		return nil, err
	}
	o := r.execution.overlay
	changes := map[string][]byte{}
	o.changes(changes)
	var problems []error
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if !strings.HasPrefix(key, keyEvents) {
			effect, err := describeEffect(key, changes[key])
			effects = append(effects, effect)
			problems = append(problems, err)
		}
	}
	for _, e := range o.events[o.eventsBefore:] {
		effects = append(effects, fmt.Sprintf("event %s %s", e.Type, e.Fields))
	}
	return effects, errors.Join(problems...)
}

// describeEffect describes the new value of an entry. Different values have different texts.
func describeEffect(key string, value []byte) (string, error) {
	const longest = 400
	switch name := describeKey(key); {
	case value == nil:
		return name + " is deleted", nil
	case strings.HasPrefix(key, accountPrefix):
		a, err := DecodeAccount(value)
		text := fmt.Sprintf("%s has nonce %d and %v", name, a.Nonce, a.Balances)
		if a.Keys.Quorum > 0 {
			text += fmt.Sprintf(", and needs %d of %v", a.Keys.Quorum, a.Keys.PublicKeys)
		}
		return text, err
	case len(value) > longest:
		return fmt.Sprintf("%s is %q…, SHA-256 %x", name, value[:longest], sha256.Sum256(value)), nil
	default:
		return name + " is " + readable(value), nil
	}
}

// readable returns JSON objects as they are, and any other value in quotes.
func readable(value []byte) string {
	if text := string(value); strings.HasPrefix(text, "{") && strconv.CanBackquote(text) {
		return text
	}
	return strconv.Quote(string(value))
}
