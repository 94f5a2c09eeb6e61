package repair

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ErrHistoryUnavailable is returned when the answer needs blocks or receipts that are not on this node, and the members
// that may have them do not answer.
var ErrHistoryUnavailable = errors.New(
	"an old part of the chain is not on this node, and those that have it do not answer")

// ErrReceiptGone is returned when no member has the receipt of a transaction, and none has all receipts. The
// transaction may have been executed (PROTOCOL T4).
var ErrReceiptGone = errors.New("no member has the receipts of the oldest blocks")

// ErrEventsGone is returned when no member has the events of a block, so that it is unknown whether the block had any.
// They have been pruned, or have not been imported yet after a restore.
var ErrEventsGone = errors.New("no member has the events of the block")

const (
	// remoteSlots bounds the look-ups on other members at a time, remoteTimeout each of them.
	remoteSlots   = 32
	remoteTimeout = 2 * time.Second
)

// Others are the other members, see peerapi.Client. For a replica they are the processors.
type Others interface {
	IDs() []string
	Receipt(ctx context.Context, id string, tx block.Hash) (peerapi.ReceiptAnswer, error)
	Events(ctx context.Context, id string, h block.Height) (*block.Events, error)
}

// History looks up final blocks and receipts, and asks the other members for those that this node lacks: all below an
// installed snapshot until they are filled in, and all that retention has removed. Make one with NewHistory. It is safe
// for concurrent use.
type History struct {
	others   Others
	repairer *Repairer
	slots    chan struct{}
	hidden   atomic.Uint64 // see HideReceipts
}

// NewHistory returns a History of the store of r.
func NewHistory(others Others, r *Repairer) *History {
	return &History{others: others, repairer: r, slots: make(chan struct{}, remoteSlots)}
}

// Final returns a final block. For a block that is not here, it returns [blockstore.ErrPruned] if no peer has it
// either, and ErrHistoryUnavailable if a peer that may have it does not respond.
func (h *History) Final(ctx context.Context, height block.Height) (block.Final, error) {
	f, err := h.repairer.Final(ctx, height)
	if !errors.Is(err, blockstore.ErrPruned) || len(h.others.IDs()) == 0 {
		return f, err
	}
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	release, err := h.acquireSlot(ctx)
	if err != nil {
		return block.Final{}, err
	}
	defer release()
	f, err = h.repairer.blocks.Block(ctx, height)
	if errors.Is(err, blockstore.ErrNotFound) {
		return block.Final{}, blockstore.ErrPruned
	}
	if err != nil {
		h.repairer.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).Msg("ask a peer for an old block")
		return block.Final{}, ErrHistoryUnavailable
	}
	return f, nil
}

// Receipt returns the receipt of a final transaction, and false if it is certainly in no final block. It returns
// ErrHistoryUnavailable if that cannot be found out now, and ErrReceiptGone if it cannot be found out any more.
func (h *History) Receipt(ctx context.Context, tx block.Hash) (api.Receipt, bool, error) {
	own := h.repairer.chain.Height()
	rec, ok, base, err := h.LookUp(tx)
	if ok || err != nil || base <= 1 {
		return rec, ok, err
	}
	return h.askOthers(ctx, tx, own)
}

// Events returns the events of a final block, nil if it has none. It returns ErrEventsGone if no member has them, and
// ErrHistoryUnavailable if a member that may have them does not respond. The block may be newer than this node's latest
// block, since receipts come from other members too.
func (h *History) Events(ctx context.Context, height block.Height) (*block.Events, error) {
	e, err := h.repairer.chain.Events(height)
	if !errors.Is(err, blockstore.ErrNoEvents) && !errors.Is(err, blockstore.ErrPruned) &&
		!errors.Is(err, blockstore.ErrNotFinal) {
		return e, err
	}
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	release, err := h.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	unknown := false
	for _, id := range h.others.IDs() {
		e, err := h.others.Events(ctx, id, height)
		if err == nil {
			return e, nil
		}
		unknown = unknown || !errors.Is(err, blockstore.ErrNoEvents)
		h.repairer.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).Str("member", id).
			Msg("ask another member for events")
	}
	if unknown {
		return nil, ErrHistoryUnavailable
	}
	return nil, ErrEventsGone
}

// LookUp looks for a transaction in the final blocks of this node. A transaction that is not found may be in a block
// below base.
func (h *History) LookUp(tx block.Hash) (rec api.Receipt, ok bool, base block.Height, err error) {
	store := h.repairer.cfg.Store
	base = store.ReceiptBase()
	rec, ok, err = h.repairer.chain.Receipt(tx)
	hidden := block.Height(h.hidden.Load())
	if rec.Height < hidden {
		rec = api.Receipt{}
		ok = false
	}
	// During the look-up a snapshot install may have raised the base, or backfill lowered it.
	return rec, ok, max(base, store.ReceiptBase(), hidden), err
}

// HideReceipts hides the receipts below a height, as if they were pruned. It is for tests.
func (h *History) HideReceipts(below block.Height) { h.hidden.Store(uint64(below)) }

// Answer returns what this node itself has of a transaction, for another member.
func (h *History) Answer(tx block.Hash) (peerapi.ReceiptAnswer, error) {
	height := h.repairer.chain.Height() // before the look-up, which may miss blocks that become final during it
	rec, ok, base, err := h.LookUp(tx)
	if err != nil {
		return peerapi.ReceiptAnswer{}, h.repairer.ClientError(err)
	}
	return peerapi.ReceiptAnswer{Receipt: rec, Found: ok, Base: base, Height: max(height, rec.Height)}, nil
}

func (h *History) acquireSlot(ctx context.Context) (release func(), err error) {
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots }, nil
	case <-ctx.Done():
		return nil, ErrHistoryUnavailable
	}
}

// askOthers asks all other members for a transaction. own is the final height of this node before its own look-up.
func (h *History) askOthers(ctx context.Context, tx block.Hash, own block.Height) (api.Receipt, bool, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	release, err := h.acquireSlot(ctx)
	if err != nil {
		return api.Receipt{}, false, err
	}
	defer release()
	type result struct {
		peerapi.ReceiptAnswer
		err error
	}
	others := h.others.IDs()
	results := make(chan result, len(others))
	for _, id := range others {
		wg.Go(func() {
			a, err := h.others.Receipt(ctx, id, tx)
			results <- result{a, err}
		})
	}
	unknown := false
	for range others {
		switch a := <-results; {
		case a.err != nil:
			h.repairer.cfg.Logger.Debug().Err(a.err).Stringer("tx", tx).Msg("ask another member for a receipt")
			unknown = true
		case a.Found:
			return a.Receipt, true, nil
		case a.Base <= 1 && a.Height >= own:
			return api.Receipt{}, false, nil // this member has every block that is final on this node
		case a.Height < own:
			unknown = true
		}
	}
	if unknown {
		return api.Receipt{}, false, ErrHistoryUnavailable
	}
	return api.Receipt{}, false, ErrReceiptGone
}
