package chain

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
)

// Apply executes a block on top of its parent's state and returns the state after it. It trusts nothing in the block:
// the header must follow the parent, and each transaction must be well-formed, signed and next in its account. It
// returns [ErrInvalidBlock], [ErrRootMismatch] or [ErrNoCode]. Any other error comes from the node store and says
// nothing about the block.
//
// It verifies signatures that [Executor.Parse] has not verified lately, on up to GOMAXPROCS goroutines.
func (e *Executor) Apply(parent *State, b *block.Block) (*State, error) {
	return e.apply(parent, b, e.parse)
}

// Replay is Apply for a committed block from this node's own store. It does not verify the signatures again: the block
// hash covers them, and they were verified before the block was stored.
func (e *Executor) Replay(parent *State, b *block.Block) (*State, error) {
	return e.apply(parent, b, e.decode)
}

func (e *Executor) apply(
	parent *State, b *block.Block, parse func(*block.Tx) (*Tx, *TxError),
) (*State, error) {
	h := &b.Header
	if err := checkHeader(parent, b); err != nil {
		return nil, fmt.Errorf("block %d: %w: %w", h.Height, ErrInvalidBlock, err)
	}
	r, err := e.start(parent, h.TimeMs)
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	genesis, err := e.genesisHash()
	if err != nil {
		return nil, fmt.Errorf("apply block %d: %w", h.Height, err)
	}
	if h.Genesis != genesis {
		return nil, fmt.Errorf("block %d: %w: genesis %s, expected %s", h.Height, ErrInvalidBlock, h.Genesis, genesis)
	}
	txs, at, fault := parseAll(b.Txs, parse)
	if fault != nil {
		return nil, fmt.Errorf("block %d: %w: transaction %d: %w", h.Height, ErrInvalidBlock, at, fault)
	}
	refused := func(i int, fault *TxError) error {
		return fmt.Errorf("%w: transaction %d: %w", ErrInvalidBlock, i, fault)
	}
	err = r.forEach(len(txs), func(i int) error {
		kind, fault, err := r.check(txs[i])
		if err == nil && kind == OutcomeIncluded {
			fault, err = r.execute(txs[i])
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
		return nil, &RootMismatchError{Height: h.Height, Header: h.StateRoot, Computed: root}
	}
	next.blockHash = b.Hash()
	return next, nil
}

// checkHeader checks all fields of a header except for the genesis and the state root.
func checkHeader(parent *State, b *block.Block) error {
	h := &b.Header
	switch {
	case h.ChainID != parent.params.chainID:
		return fmt.Errorf("chain id %q, expected %q", h.ChainID, parent.params.chainID)
	case h.Height != parent.height+1:
		return fmt.Errorf("height on top of %d", parent.height)
	case h.Parent != parent.blockHash:
		return fmt.Errorf("parent %s, expected %s", h.Parent, parent.blockHash)
	case h.TimeMs < parent.timeMs:
		return fmt.Errorf("time %d below the parent's %d", h.TimeMs, parent.timeMs)
	case h.ChainVersion != parent.params.chainVersion:
		return fmt.Errorf("chain version %q, expected %q", h.ChainVersion, parent.params.chainVersion)
	case len(b.Txs) == 0:
		return fmt.Errorf("no transactions")
	case int(h.TxCount) != len(b.Txs):
		return fmt.Errorf("%d transactions, header says %d", len(b.Txs), h.TxCount)
	}
	if root := block.TxRoot(b.Txs); root != h.TxRoot {
		return fmt.Errorf("transactions hash to %s, header says %s", root, h.TxRoot)
	}
	return nil
}

// parseAll parses the transactions of a block in parallel. On a fault it returns the position of the first invalid one.
func parseAll(raw []*block.Tx, parse func(*block.Tx) (*Tx, *TxError)) ([]*Tx, int, *TxError) {
	const perWorker = 8 // fewer do not pay for a goroutine
	txs := make([]*Tx, len(raw))
	faults := make([]*TxError, len(raw))
	var next atomic.Int64
	var failed atomic.Bool
	work := func() {
		for !failed.Load() {
			i := int(next.Add(1)) - 1 // each started one is finished, so the first fault is always found
			if i >= len(raw) {
				return
			}
			if txs[i], faults[i] = parse(raw[i]); faults[i] != nil {
				failed.Store(true)
			}
		}
	}
	var wg sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), len(raw)/perWorker) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
	for i, fault := range faults {
		if fault != nil {
			return nil, i, fault
		}
	}
	return txs, 0, nil
}
