package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ErrHistoryUnavailable is returned when a lookup needs history that no member serves at the moment, but that a member
// may hold. That member is not responding, or has to finish a backfill first.
var ErrHistoryUnavailable = errors.New("the required history is temporarily unavailable")

// ErrEventsGone is returned when no member has the events of a block, so it is unknown whether the block emitted any.
// The events have either been pruned or not yet been imported after a restore.
var ErrEventsGone = errors.New("the block's events are not available on any member")

// ErrEventsExpired is the ErrEventsGone of a replica for a block that is older than its retention period. A replica
// cannot verify such events, so it does not matter whether a member stores them.
var ErrEventsExpired = fmt.Errorf("%w in a form that this replica can verify", ErrEventsGone)

const (
	// maxRemoteLookups limits the number of concurrent lookups on other members, and remoteTimeout limits the duration
	// of each lookup.
	maxRemoteLookups = 32
	remoteTimeout    = 2 * time.Second
)

// Remote looks up receipts and events on the other members or, from a replica, on the processors. See peerapi.Client.
type Remote interface {
	IDs() []string
	Receipt(ctx context.Context, id string, q peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error)
	Events(ctx context.Context, id string, h block.Height) (*block.Events, error)
	// Extent returns the blocks that a peer stores. A replica's upstream also speaks for members that the replica
	// cannot ask, so there Extent returns an error if one of them may hold block h.
	Extent(ctx context.Context, id string, h block.Height) (peerapi.Extent, error)
}

// History looks up final blocks and receipts, falling back to the other members for data that this node lacks because
// it was pruned or because it lies below an installed snapshot and has not been backfilled yet. Create a History with
// NewHistory. It is safe for concurrent use.
type History struct {
	remote   Remote
	repairer *Repairer
	nonces   *nonceCache
	slots    chan struct{}
}

// NewHistory returns a History that reads from r's store and falls back to others. r must already be connected.
func NewHistory(others Remote, r *Repairer) *History {
	return &History{
		remote: others, repairer: r, nonces: newNonceCache(r.chain), slots: make(chan struct{}, maxRemoteLookups),
	}
}

// Final returns the final block at the given height. If the block is not stored locally, Final fetches it from a peer.
// It returns [blockstore.ErrPruned] if no peer has the block either, and ErrHistoryUnavailable if a peer or this
// node may be able to serve it later.
func (h *History) Final(ctx context.Context, height block.Height) (block.Final, error) {
	f, err := h.repairer.Final(ctx, height)
	if !errors.Is(err, blockstore.ErrPruned) || len(h.remote.IDs()) == 0 {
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
		if stored, ok := h.collectExtents(ctx, height); ok && height < stored.lowestReachableHeight() {
			return block.Final{}, blockstore.ErrPruned
		}
	}
	if err != nil {
		h.repairer.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).
			Msg("failed to fetch old block from peers")
		return block.Final{}, ErrHistoryUnavailable
	}
	return f, nil
}

// Events returns the events of a final block, or nil if the block emitted none. It returns ErrEventsGone if no member
// has the events, and ErrHistoryUnavailable if a member may be able to serve them later. The height may be above this
// node's latest block, since the caller may have taken it from another member's receipt.
func (h *History) Events(ctx context.Context, height block.Height) (*block.Events, error) {
	if e, err := h.repairer.chain.Events(height); !isEventsMissing(err) {
		return e, err
	}
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	release, err := h.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	if e, err := h.fetchEvents(ctx, height); !errors.Is(err, ErrEventsGone) || errors.Is(err, ErrEventsExpired) {
		return e, err
	}
	stored, ok := h.collectExtents(ctx, height)
	switch {
	case !ok || stored.inLinkableRange(height):
		return nil, ErrHistoryUnavailable
	case height < stored.lowestReachableHeight():
		return nil, ErrEventsGone
	}
	// Some node serves the block. It may have linked a detached range since we asked for the events, so ask again.
	if e, err := h.repairer.chain.Events(height); !isEventsMissing(err) {
		return e, err
	}
	return h.fetchEvents(ctx, height)
}

func isEventsMissing(err error) bool {
	return errors.Is(err, blockstore.ErrNoEvents) || errors.Is(err, blockstore.ErrPruned) ||
		errors.Is(err, blockstore.ErrNotFinal)
}

// fetchEvents asks the other members in turn for a block's events. It returns ErrEventsGone if they all respond that
// they do not serve them.
func (h *History) fetchEvents(ctx context.Context, height block.Height) (*block.Events, error) {
	failure := ErrEventsGone
	for _, id := range h.remote.IDs() {
		e, err := h.remote.Events(ctx, id, height)
		if err == nil || errors.Is(err, ErrEventsExpired) {
			return e, err
		}
		if !errors.Is(err, blockstore.ErrNoEvents) {
			failure = ErrHistoryUnavailable
		}
		h.repairer.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).Str("member", id).
			Msg("failed to fetch events from member")
	}
	return nil, failure
}

// extent returns the blocks that this node stores. Its base is at least 1.
func (h *History) extent() peerapi.Extent {
	store := h.repairer.cfg.Store
	for {
		height, base := h.repairer.chain.Height(), store.Base()
		// If the base has moved, a range may have been linked or detached between the two reads.
		if detached := store.DetachedRanges(); store.Base() == base {
			return peerapi.Extent{Base: max(base, 1), Height: height, Detached: detached}
		}
	}
}

// collectExtents returns the blocks that this node and all its peers store, for a lookup at the given height. It
// returns false if a peer does not respond.
func (h *History) collectExtents(ctx context.Context, height block.Height) (extents, bool) {
	stored := extents{h.extent()}
	for _, id := range h.remote.IDs() {
		e, err := h.remote.Extent(ctx, id, height)
		if err != nil {
			h.repairer.cfg.Logger.Debug().Err(err).Str("member", id).Msg("failed to ask member which blocks it stores")
			return nil, false
		}
		stored = append(stored, e)
	}
	return stored, true
}

func (h *History) acquireSlot(ctx context.Context) (release func(), err error) {
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots }, nil
	case <-ctx.Done():
		return nil, ErrHistoryUnavailable
	}
}
