// Package lookup finds final blocks, their events and receipts, wherever in the cluster they are stored. A node lacks
// the blocks that it has pruned, and the blocks below an installed snapshot until it has backfilled them. A lookup then
// asks the other members or, on a replica, the processors.
//
// A lookup distinguishes three outcomes when it finds nothing: the item definitely does not exist, a member that is not
// responding may have it ([ErrHistoryUnavailable]), or no member has it any more ([blockstore.ErrPruned],
// [ErrReceiptGone]). Clients decide from this whether they may sign a payment again (internals/transactions.md T4).
package lookup

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ErrHistoryUnavailable is returned when a lookup needs history that no member serves at the moment, but that a member
// may hold. That member is not responding, or has to finish a backfill first.
var ErrHistoryUnavailable = errors.New("the required history is temporarily unavailable")

const (
	// maxRemoteLookups limits the number of concurrent lookups on other members, and remoteTimeout limits the duration
	// of each lookup.
	maxRemoteLookups = 32
	remoteTimeout    = 2 * time.Second
)

// Remote looks up receipts on the other members or, from a replica, on the processors. See peerapi.Client.
type Remote interface {
	IDs() []string
	Receipt(ctx context.Context, id string, q peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error)
	// Extent returns the blocks that a peer stores. A replica's upstream also speaks for members that the replica
	// cannot ask, so there Extent returns an error if one of them may hold block h.
	Extent(ctx context.Context, id string, h block.Height) (peerapi.Extent, error)
}

// Chain provides access to this node's final blocks. It is implemented by *execution.FinalChain.
type Chain interface {
	Height() block.Height
	BlockAt(h block.Height) (*block.Block, error)
	Receipt(tx block.Hash) (api.Receipt, bool, error)
	Events(h block.Height) (*block.Events, error)
}

// BlockFetcher fetches a final block from a peer, and verifies its signature and its events. It is subject to the
// peers' sync rate limits, because any client can trigger a request. It is implemented by *fastsync.Client.
type BlockFetcher interface {
	Block(ctx context.Context, h block.Height) (block.Final, error)
}

// Config contains the dependencies of a Finder.
type Config struct {
	Store    *blockstore.Store
	Chain    Chain
	Repairer *repair.Repairer // must already be connected
	Remote   Remote
	Blocks   BlockFetcher
	Logger   zerolog.Logger
}

// Finder looks up final blocks and receipts, first locally and then on the other members. Create a Finder with
// [NewFinder]. It is safe for concurrent use.
type Finder struct {
	cfg    Config
	nonces *nonceCache
	blocks *blockCache
	slots  chan struct{}
}

// NewFinder returns a Finder.
func NewFinder(cfg Config) *Finder {
	return &Finder{
		cfg: cfg, nonces: newNonceCache(cfg.Chain), blocks: newBlockCache(cfg.Blocks),
		slots: make(chan struct{}, maxRemoteLookups),
	}
}

// Final returns the final block at the given height, or [blockstore.ErrNotFinal] if the height is above this node's
// latest block. If the block is not stored locally, Final fetches it from a peer. It returns [blockstore.ErrPruned] if
// no peer has the block either, and [ErrHistoryUnavailable] if a peer or this node may be able to serve it later.
func (h *Finder) Final(ctx context.Context, height block.Height) (block.Final, error) {
	f, err := h.cfg.Repairer.Final(ctx, height)
	if errors.Is(err, blockstore.ErrPruned) {
		return h.fetch(ctx, height)
	}
	return f, err
}

// Events returns the events of a final block, or nil if the block emitted none. The height may be above this node's
// latest block, because the caller may have taken it from another member's receipt. Events returns
// [blockstore.ErrPruned] and [ErrHistoryUnavailable] as [Finder.Final] does.
func (h *Finder) Events(ctx context.Context, height block.Height) (*block.Events, error) {
	e, err := h.cfg.Chain.Events(height)
	if err == nil {
		return e, nil
	}
	var f block.Final
	if errors.Is(err, blockstore.ErrNotFinal) {
		f, err = h.fetch(ctx, height)
	} else {
		f, err = h.Final(ctx, height) // the local copy is pruned or corrupt
	}
	return f.Events, err
}

// fetch fetches a block that this node does not serve from a peer.
func (h *Finder) fetch(ctx context.Context, height block.Height) (block.Final, error) {
	if len(h.cfg.Remote.IDs()) == 0 {
		return block.Final{}, blockstore.ErrPruned
	}
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	release, err := h.acquireSlot(ctx)
	if err != nil {
		return block.Final{}, err
	}
	defer release()
	f, err := h.blocks.get(ctx, height)
	if errors.Is(err, blockstore.ErrNotFound) {
		if stored, ok := h.collectExtents(ctx, height); ok && height < stored.lowestReachableHeight() {
			return block.Final{}, blockstore.ErrPruned
		}
	}
	if err != nil {
		h.cfg.Logger.Debug().Err(err).Uint64("height", uint64(height)).Msg("failed to fetch old block from peers")
		return block.Final{}, ErrHistoryUnavailable
	}
	return f, nil
}

// ClientError converts [ErrHistoryUnavailable] and corruption errors into a 503 error for the client, and returns other
// errors unchanged. For a corruption error it also schedules the repair.
func (h *Finder) ClientError(err error) error {
	if errors.Is(err, ErrHistoryUnavailable) {
		return apierror.Unavailable("the requested history is unavailable, because the nodes that may store it are " +
			"not responding or are still backfilling; try again later")
	}
	return h.cfg.Repairer.ClientError(err)
}

// extent returns the blocks that this node stores. Its base is at least 1.
func (h *Finder) extent() peerapi.Extent {
	store := h.cfg.Store
	for {
		height, base := h.cfg.Chain.Height(), store.Base()
		// If the base has moved, a range may have been linked or detached between the two reads.
		if detached := store.DetachedRanges(); store.Base() == base {
			return peerapi.Extent{Base: max(base, 1), Height: height, Detached: detached}
		}
	}
}

// collectExtents returns the blocks that this node and all its peers store, for a lookup at the given height. It
// returns false if a peer does not respond.
func (h *Finder) collectExtents(ctx context.Context, height block.Height) (extents, bool) {
	stored := extents{h.extent()}
	for _, id := range h.cfg.Remote.IDs() {
		e, err := h.cfg.Remote.Extent(ctx, id, height)
		if err != nil {
			h.cfg.Logger.Debug().Err(err).Str("member", id).Msg("failed to ask member which blocks it stores")
			return nil, false
		}
		stored = append(stored, e)
	}
	return stored, true
}

func (h *Finder) acquireSlot(ctx context.Context) (release func(), err error) {
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots }, nil
	case <-ctx.Done():
		return nil, ErrHistoryUnavailable
	}
}
