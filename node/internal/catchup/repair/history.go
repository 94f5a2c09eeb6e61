package repair

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ErrHistoryUnavailable is returned when a lookup needs blocks or receipts that this node does not store, and the
// members that might store them do not respond.
var ErrHistoryUnavailable = errors.New(
	"this node does not store the required history, and the nodes that may store it are not responding")

// ErrReceiptGone is returned when no member has a receipt for the transaction, but no member has a complete set of
// receipts either. The transaction may therefore have been executed (PROTOCOL T4).
var ErrReceiptGone = errors.New("receipts for the oldest blocks are no longer available on any member")

// ErrEventsGone is returned when no member has the events of a block, so it is unknown whether the block emitted any.
// The events have either been pruned or not yet been imported after a restore.
var ErrEventsGone = errors.New("the block's events are not available on any member")

const (
	// remoteSlots limits the number of concurrent lookups on other members, and remoteTimeout limits the duration of
	// each lookup.
	remoteSlots   = 32
	remoteTimeout = 2 * time.Second
)

// Others looks up receipts and events on the other members or, from a replica, on the processors. See peerapi.Client.
type Others interface {
	IDs() []string
	Receipt(ctx context.Context, id string, tx block.Hash) (peerapi.ReceiptAnswer, error)
	Events(ctx context.Context, id string, h block.Height) (*block.Events, error)
}

// History looks up final blocks and receipts, falling back to the other members for data that this node lacks because
// it was pruned or because it lies below an installed snapshot and has not been backfilled yet. Create a History with
// NewHistory. It is safe for concurrent use.
type History struct {
	others   Others
	repairer *Repairer
	slots    chan struct{}
}

// NewHistory returns a History that reads from r's store and falls back to others.
func NewHistory(others Others, r *Repairer) *History {
	return &History{others: others, repairer: r, slots: make(chan struct{}, remoteSlots)}
}

// Final returns the final block at the given height. If the block is not stored locally, Final fetches it from a peer.
// It returns [blockstore.ErrPruned] if no peer has the block either, and ErrHistoryUnavailable if a peer that might
// have it does not respond.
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
		h.repairer.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).
			Msg("failed to fetch old block from peers")
		return block.Final{}, ErrHistoryUnavailable
	}
	return f, nil
}

// Receipt returns the receipt of a final transaction, or false if the transaction is definitely not in any final
// block. It returns ErrHistoryUnavailable if this cannot be determined at the moment, and ErrReceiptGone if it can no
// longer be determined at all.
func (h *History) Receipt(ctx context.Context, tx block.Hash) (api.Receipt, bool, error) {
	own := h.repairer.chain.Height()
	rec, ok, base, err := h.LookUp(tx)
	if ok || err != nil || base <= 1 {
		return rec, ok, err
	}
	return h.askOthers(ctx, tx, own)
}

// Events returns the events of a final block, or nil if the block emitted none. It returns ErrEventsGone if no member
// has the events, and ErrHistoryUnavailable if a member that might have them does not respond. The height may be above
// this node's latest block, since the caller may have taken it from another member's receipt.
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
			Msg("failed to fetch events from member")
	}
	if unknown {
		return nil, ErrHistoryUnavailable
	}
	return nil, ErrEventsGone
}

// LookUp searches only this node's final blocks for a transaction. If the transaction is not found, it may still be in
// a block below the returned base height.
func (h *History) LookUp(tx block.Hash) (rec api.Receipt, ok bool, base block.Height, err error) {
	store := h.repairer.cfg.Store
	base = store.Base()
	rec, ok, err = h.repairer.chain.Receipt(tx)
	// Read the base again and use the higher value, because a snapshot install may have raised it, or a backfill
	// lowered it, during the lookup.
	return rec, ok, max(base, store.Base()), err
}

// Answer responds to another member's receipt query, using only this node's data.
func (h *History) Answer(tx block.Hash) (peerapi.ReceiptAnswer, error) {
	// Read the height first, because the lookup may miss blocks that become final while it runs.
	height := h.repairer.chain.Height()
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

// askOthers queries all other members concurrently for a transaction's receipt. own is this node's final height from
// before its local lookup.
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
			h.repairer.cfg.Logger.Debug().Err(a.err).Stringer("tx", tx).Msg("failed to fetch receipt from member")
			unknown = true
		case a.Found:
			return a.Receipt, true, nil
		case a.Base <= 1 && a.Height >= own:
			// This member has searched every block that is final on this node, so the transaction is in none of them.
			return api.Receipt{}, false, nil
		case a.Height < own:
			unknown = true
		}
	}
	if unknown {
		return api.Receipt{}, false, ErrHistoryUnavailable
	}
	return api.Receipt{}, false, ErrReceiptGone
}
