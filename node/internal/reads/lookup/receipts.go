package lookup

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ErrReceiptGone is returned when no member has a receipt for the transaction, but it may be in a block that no member
// can serve anymore. The transaction may therefore have been executed (internals/transactions.md T4).
var ErrReceiptGone = errors.New("receipts for the oldest blocks are no longer available on any member")

var errNotJoined = errors.New("this node has not yet compared its chain with the leader's")

// Receipt returns the receipt of a final transaction, or false if the transaction is definitely not in any final
// block. It returns ErrHistoryUnavailable if this cannot be determined at the moment, and ErrReceiptGone if it can no
// longer be determined at all.
func (h *Finder) Receipt(ctx context.Context, tx block.Hash) (api.Receipt, bool, error) {
	local, err := h.search(tx)
	if err != nil || local.Found || h.searchedAllAbove(extents{local.Extent}, 0) {
		return local.Receipt, local.Found, err
	}
	return h.queryPeers(ctx, peerapi.ReceiptQuery{Tx: tx}, local.Extent, 0)
}

// ReceiptOfUsedNonce is like Receipt, for a transaction whose nonce is used in this processor's final state. unusedAt
// is a final height at which the nonce was still unused, or 0 if none is known.
//
// A result of false makes the client sign its payment again, so it requires proof: either a different final transaction
// with the same nonce, or a search of every block above unusedAt (internals/transactions.md T4).
//
// Without a receipt or a proof, the error is [ErrHistoryUnavailable] while a member may still hold the missing blocks.
// That is the case if a member does not respond or cannot finish its search, or if an unsearched detached range can
// still be linked because the members store every block above it.
func (h *Finder) ReceiptOfUsedNonce(
	ctx context.Context, tx block.Hash, nonce statemachine.AccountNonce, unusedAt block.Height,
) (api.Receipt, bool, error) {
	if h.mayBeForked() {
		return api.Receipt{}, false, ErrHistoryUnavailable
	}
	local, err := h.search(tx)
	if err != nil {
		h.cfg.Repairer.Report(err)
		return api.Receipt{}, false, fmt.Errorf("%w: %w", ErrHistoryUnavailable, err)
	}
	if local.Found || h.searchedAllAbove(extents{local.Extent}, unusedAt) {
		return local.Receipt, local.Found, nil
	}
	q := peerapi.ReceiptQuery{Tx: tx, Nonce: &nonce}
	conflict, localErr := h.findConflict(ctx, q, local.Extent)
	if conflict {
		return api.Receipt{}, false, nil
	}
	receipt, found, err := h.queryPeers(ctx, q, local.Extent, unusedAt)
	if localErr != nil && !found && (err != nil || errors.Is(localErr, errNotIndexed)) {
		err = fmt.Errorf("%w: %w", ErrHistoryUnavailable, localErr)
	}
	return receipt, found, err
}

// LookupLocal searches only this node's final blocks for a transaction. If the transaction is not found, it may still
// be in a block below the returned base height.
func (h *Finder) LookupLocal(tx block.Hash) (rec api.Receipt, ok bool, base block.Height, err error) {
	local, err := h.search(tx)
	return local.Receipt, local.Found, local.Base, err
}

// ServeReceipt responds to another member's receipt query, using only this processor's data.
func (h *Finder) ServeReceipt(ctx context.Context, q peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error) {
	if h.mayBeForked() {
		return peerapi.ReceiptResponse{}, errNotJoined
	}
	a, err := h.search(q.Tx)
	if err == nil && !a.Found && a.Base > 1 && q.Nonce != nil {
		a.Conflict, err = h.findConflict(ctx, q, a.Extent)
	}
	return a, h.cfg.Repairer.ClientError(err)
}

// mayBeForked reports whether this processor stores blocks but has never adopted a leader's chain. The blocks may have
// been imported from a dead fork, so they prove nothing.
func (h *Finder) mayBeForked() bool {
	return h.cfg.Chain.Height() > 0 && h.cfg.Store.SyncedTerm() == 0
}

// search looks up a transaction in this node's final blocks, and reports which blocks it has searched.
func (h *Finder) search(tx block.Hash) (peerapi.ReceiptResponse, error) {
	for {
		// Read the extent first, because the lookup may miss blocks that are added while it runs.
		local := h.extent()
		rec, found, err := h.cfg.Chain.Receipt(tx)
		switch {
		case err != nil:
			return peerapi.ReceiptResponse{}, err
		case found:
			local.Height = max(local.Height, rec.Height)
			return peerapi.ReceiptResponse{Extent: local, Receipt: rec, Found: true}, nil
		case h.cfg.Store.Base() <= local.Base && rec.Height < local.Base:
			return peerapi.ReceiptResponse{Extent: local}, nil
		}
		// Pruning or a snapshot install raised the base during the lookup. If a backfill has already lowered it again,
		// only the height of the hidden receipt reveals that.
	}
}

// searchedAllAbove reports whether the searched extents include every block above the given height that was final on
// this node when the search started.
func (h *Finder) searchedAllAbove(searched extents, height block.Height) bool {
	return searched.lowestServedHeight() <= height+1
}

var errNotIndexed = errors.New("the transaction is in a final block, but its receipt was not found")

// findConflict reports whether a transaction other than q.Tx has recently consumed q.Nonce. local describes the blocks
// in which the caller has failed to find q.Tx.
func (h *Finder) findConflict(ctx context.Context, q peerapi.ReceiptQuery, local peerapi.Extent) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	use, found, err := h.nonces.find(ctx, *q.Nonce, local.Base, local.Height)
	switch {
	case !found:
		h.cfg.Repairer.Report(err)
		return false, err
	case use.tx != hashPrefix(q.Tx[:]):
		return true, nil
	case use.height >= local.Base:
		return false, errNotIndexed
	}
	return false, nil // q.Tx itself used the nonce, in a block that has since been pruned or detached
}

// queryPeers queries all other members concurrently for the receipt of a transaction that can only be above the height
// unusedAt. local describes the blocks that this node has already searched.
func (h *Finder) queryPeers(ctx context.Context, q peerapi.ReceiptQuery, local peerapi.Extent, unusedAt block.Height,
) (api.Receipt, bool, error) {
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
		peerapi.ReceiptResponse
		err error
	}
	others := h.cfg.Remote.IDs()
	results := make(chan result, len(others))
	for _, id := range others {
		wg.Go(func() {
			a, err := h.cfg.Remote.Receipt(ctx, id, q)
			results <- result{a, err}
		})
	}
	searched, silent := extents{local}, false
	for range others {
		a := <-results
		if a.err != nil {
			h.cfg.Logger.Debug().Err(a.err).Stringer("tx", q.Tx).Msg("failed to fetch receipt from member")
			silent = true
			continue
		}
		searched = append(searched, a.Extent)
		switch {
		case a.Found:
			return a.Receipt, true, nil
		case a.Conflict, h.searchedAllAbove(searched, unusedAt):
			return api.Receipt{}, false, nil
		case a.QueriedPeers && len(local.Detached) == 0:
			return api.Receipt{}, false, ErrReceiptGone
		}
	}
	if silent || searched.lowestReachableHeight() < searched.lowestServedHeight() {
		return api.Receipt{}, false, ErrHistoryUnavailable
	}
	return api.Receipt{}, false, ErrReceiptGone
}
