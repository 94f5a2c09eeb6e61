package statemachine

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// Apply executes a block on top of its parent's state and returns the resulting state. It validates everything: the
// header must follow the parent, and each transaction must be well-formed, correctly signed, and use its account's
// next nonce. It returns [ErrNoCode] or an error that [IsInvalidBlock] recognizes. Any other error is a local storage
// error, and does not mean that the block is invalid.
//
// Signatures are verified in batches, as in [Executor.ParseAll], skipping those that [Executor.Parse] has verified
// recently.
func (e *Executor) Apply(parent *State, b *block.Block) (*State, error) {
	return e.apply(parent, b, verifyNow)
}

// Replay is like Apply, for a committed block from this node's own store. It skips signature verification, because the
// signatures were verified before the block was stored and the block hash covers them. Callers that need only the
// resulting state should use [Executor.Restore].
func (e *Executor) Replay(parent *State, b *block.Block) (*State, error) {
	return e.apply(parent, b, verifyNone)
}

func (e *Executor) apply(parent *State, b *block.Block, how verifyMode) (*State, error) {
	h := &b.Header
	if err := checkHeader(parent, b); err != nil {
		return nil, fmt.Errorf("block %d: %w: %w", h.Height, errInvalidBlock, err)
	}
	r, err := e.newExecution(parent, h.TimeMs)
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	genesis, err := e.genesisHash()
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	r.genesis = genesis
	r.loads.block = b
	if h.Genesis != genesis {
		return nil, fmt.Errorf("block %d: %w: genesis hash is %s, expected %s",
			h.Height, errInvalidBlock, h.Genesis, genesis)
	}
	txs := e.parseAll(b.Txs, how)
	for i, p := range txs {
		if p.Fault != nil {
			return nil, fmt.Errorf("block %d: %w: transaction %d: %w", h.Height, errInvalidBlock, i, p.Fault)
		}
	}
	r.overlay.preload(len(txs), func(i int) *Tx { return txs[i].Tx }, nil)
	r.overlay.reserve(len(txs))
	refused := func(i int, fault *TxError) error {
		return fmt.Errorf("%w: transaction %d: %w", errInvalidBlock, i, fault)
	}
	err = r.forEach(len(txs), func(i int) error {
		kind, fault, err := r.checkTx(txs[i].Tx)
		if err == nil && kind == OutcomeIncluded {
			fault, err = r.execute(txs[i].Tx)
		}
		if err == nil && fault != nil {
			err = refused(i, fault)
		}
		return err
	}, refused)
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	next, err := r.finish()
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	if root := next.Root(); root != h.StateRoot {
		return nil, &rootMismatchError{Height: h.Height, Header: h.StateRoot, Computed: root}
	}
	eventsHeight, eventsHash, err := next.LatestEvents()
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	if eventsHeight != h.EventsHeight || eventsHash != h.EventsHash {
		return nil, fmt.Errorf("block %d: %w: the latest events are %s at height %d, but the header declares %s at %d",
			h.Height, errInvalidBlock, eventsHash, eventsHeight, h.EventsHash, h.EventsHeight)
	}
	next.blockHash = b.Hash()
	return next, nil
}

// checkHeader checks all fields of a header except for the genesis hash and the results of execution.
func checkHeader(parent *State, b *block.Block) error {
	h := &b.Header
	switch {
	case h.ChainID != parent.params.chainID:
		return fmt.Errorf("chain ID is %q, expected %q", h.ChainID, parent.params.chainID)
	case h.Height != parent.height+1:
		return fmt.Errorf("height %d does not follow parent height %d", h.Height, parent.height)
	case h.Parent != parent.blockHash:
		return fmt.Errorf("parent hash is %s, expected %s", h.Parent, parent.blockHash)
	case h.TimeMs < parent.timeMs:
		return fmt.Errorf("time %d is before the parent's time %d", h.TimeMs, parent.timeMs)
	case h.ChainVersion != parent.params.chainVersion:
		return fmt.Errorf("chain version is %q, expected %q", h.ChainVersion, parent.params.chainVersion)
	case len(b.Txs) == 0:
		return fmt.Errorf("the block contains no transactions")
	case int(h.TxCount) != len(b.Txs):
		return fmt.Errorf("the block contains %d transactions, but its header declares %d", len(b.Txs), h.TxCount)
	}
	if root := block.TxRoot(b.Txs); root != h.TxRoot {
		return fmt.Errorf("the transaction root is %s, but the header declares %s", root, h.TxRoot)
	}
	return nil
}
