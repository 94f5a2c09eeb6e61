package catchup

import (
	"context"
	"errors"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	backfillCheck = time.Second
	backfillRetry = 10 * time.Second // after no member had the next blocks
	backfillRate  = 16 << 20         // bytes per second: until the blocks are here, the cluster has one copy less
	// A batch is fetched and stored at once.
	batchBlocks = 256
	batchBytes  = 4 << 20
	// blockCost counts the writes of a small block as bytes, so that many small ones do not keep the disk busy.
	blockCost = 8 << 10
)

// Backfill fetches the blocks below an installed snapshot, the newest first, at a bounded rate. The store accepts only
// blocks that lead up to its lowest one. They are durable soon, and the next run goes on from there.
type Backfill struct {
	deps  Deps
	batch block.Height // size of the next batch
}

// NewBackfill returns a Backfill.
func NewBackfill(deps Deps) *Backfill { return &Backfill{deps: deps, batch: batchBlocks} }

// Run fetches blocks while some are missing and the disk has space, until ctx ends.
func (b *Backfill) Run(ctx context.Context) {
	store := b.deps.Store
	active := false
	for pause := backfillCheck; wait.Sleep(ctx, pause); {
		pause = backfillCheck
		if base, lowest, missing := b.missing(); missing && b.deps.hasSpace() {
			if !active {
				b.deps.Logger.Info().Uint64("from", uint64(base)).Uint64("down_to", uint64(lowest)).
					Msg("fetching the blocks below the installed snapshot")
			}
			bytes, err := b.step(ctx, base, lowest)
			switch {
			case err == nil:
				pause = time.Duration(bytes) * time.Second / backfillRate
			case ctx.Err() != nil:
				return
			case errors.Is(err, statesync.ErrUntrusted):
				b.deps.Owner.Fail(err)
				return
			default:
				b.deps.Repairer.Report(err)
				b.deps.Logger.Debug().Err(err).Uint64("base", uint64(base)).Msg("fetch older blocks")
				pause = backfillRetry
			}
			active = store.Base() > lowest
			if !active {
				b.deps.Logger.Info().Uint64("base", uint64(store.Base())).
					Msg("the blocks below the installed snapshot are here")
			}
		}
	}
}

// missing returns the lowest block here, and the lowest one that retention keeps.
func (b *Backfill) missing() (base, lowest block.Height, missing bool) {
	base = b.deps.Store.Base()
	lowest = b.deps.Retention.LowestBlock(b.deps.Chain.Height())
	// A store whose receipts begin lower has lost its blocks to retention, not to an install.
	return base, lowest, b.deps.Store.ReceiptBase() == base && base > lowest
}

// step stores one batch below base, and returns its size.
func (b *Backfill) step(ctx context.Context, base, lowest block.Height) (bytes int, err error) {
	for {
		count := min(b.batch, base-lowest)
		finals, bytes, err := b.fetch(ctx, base-count, base-1)
		if err == nil {
			if bytes < batchBytes/2 {
				b.batch = min(2*b.batch, batchBlocks)
			}
			return bytes, b.deps.Store.PrependBlocks(finals)
		}
		if count == 1 || ctx.Err() != nil || errors.Is(err, statesync.ErrUntrusted) {
			return 0, err
		}
		// The blocks are too large for one batch, or the members have pruned the lower ones.
		b.batch = count / 2
	}
}

var errTooLarge = errors.New("too many bytes for one batch")

// fetch returns all blocks of a range, and their size.
func (b *Backfill) fetch(ctx context.Context, from, to block.Height) (finals []block.Final, bytes int, err error) {
	for f, err := range b.deps.Archive.OldBlocks(ctx, from, to) {
		if err != nil {
			return nil, 0, err
		}
		if bytes += f.Block.Size() + blockCost; bytes > batchBytes && to > from {
			return nil, 0, errTooLarge
		}
		finals = append(finals, f)
	}
	return finals, bytes, nil
}
