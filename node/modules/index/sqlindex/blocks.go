package sqlindex

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// A batch ends with the block that brings it to batchTxs transactions or to batchBytes bytes.
const (
	batchTxs   = 16384
	batchBytes = 16 << 20
)

// blockJob is the job that writes blocks to the database. It is not safe for concurrent use.
type blockJob struct {
	*index
	ready     chan struct{} // closed once the database has its tables and cursors
	readyOnce sync.Once
	ahead     *batch // the prefetched next batch, or nil
	// lastBlocks is the number of blocks in the previous batch. maxBlocks caps the number of blocks in the next
	// batch; 0 means no limit.
	lastBlocks, maxBlocks int
}

func (*blockJob) cursor() string { return cursorBlocks }

func (j *blockJob) progress(p *position) (done, possible block.Height) {
	done = p.height()
	if app, ok := p.cursors[cursorApp]; ok && j.app != nil {
		done = min(done, app.height)
	}
	return done, j.chain.Height()
}

func (*blockJob) partialProgress() int { return 0 }

// keepUnindexedBlocks keeps the node from pruning the blocks that are not indexed yet (X4), and makes its backfill
// fetch any that are missing.
func (j *blockJob) keepUnindexedBlocks(p *position) {
	done, _ := j.progress(p)
	j.chain.KeepBlocksAbove(max(done, 1)) // the backfill takes 0 to mean that the index has not been opened yet
}

// prepare writes the opening balances if the index is new, and creates any missing cursors for the application's
// tables and the configured webhooks.
func (j *blockJob) prepare(ctx context.Context, p *position) (bool, error) {
	if !p.initialized() {
		return true, j.tryInitialize(ctx)
	}
	if p.first > 0 {
		retained, _ := j.chain.RetainFrom() // after an error, retained is 1
		j.omitsHistory.Store(max(j.lowestStartHeight(), retained) < p.first)
	}
	added := map[string]block.Height{}
	if _, ok := p.cursors[cursorApp]; j.app != nil && !ok {
		added[cursorApp] = max(p.first, min(p.height(), j.lowestStartHeight()))
		if added[cursorApp] > p.first {
			j.cfg.Logger.Warn().Uint64("height", uint64(added[cursorApp])).
				Msg("application tables will omit blocks up to this height, because this node does not store them")
		}
	}
	for i := range j.cfg.Webhooks {
		name := j.cfg.Webhooks[i].cursor()
		if _, ok := p.cursors[name]; !ok {
			added[name] = p.height()
		}
	}
	if len(added) == 0 {
		j.keepUnindexedBlocks(p)
		j.readyOnce.Do(func() { close(j.ready) })
		return false, nil
	}
	return true, j.db.withWriteTx(ctx, func(tx *writeTx) error {
		for name, h := range added {
			if err := tx.addCursor(ctx, name, h); err != nil {
				return err
			}
		}
		return nil
	})
}

// lowestStartHeight returns the lowest height at which an index can start, given the blocks that this node still
// stores.
func (j *blockJob) lowestStartHeight() block.Height {
	if base := j.node.Status().Base; base > 1 {
		return base
	}
	return 0
}

// advance writes one batch of blocks. After a timeout it reduces the batch size, because a slow database would
// otherwise time out on the same batch forever. The size grows again when batches are fast.
func (j *blockJob) advance(ctx context.Context, p *position) error {
	started, timeout := time.Now(), cmp.Or(j.cfg.batchTimeout, statementTimeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := j.writeBatch(ctx, p)
	switch took := time.Since(started); {
	case err != nil && took >= timeout:
		j.maxBlocks = max(j.lastBlocks/4, 1)
		return fmt.Errorf("database is too slow: writing %d blocks took more than %v: %w", j.lastBlocks, timeout, err)
	case err == nil && took < timeout/4:
		j.maxBlocks = min(2*j.maxBlocks, batchTxs)
	}
	return err
}

// writeBatch writes the next blocks. If the application's tables lag behind the rest of the index, for example because
// a new version has just introduced them, it first writes a separate batch for those tables.
func (j *blockJob) writeBatch(ctx context.Context, p *position) error {
	var appErr error
	app := p.cursors[cursorApp]
	if j.app != nil && app.height < p.height() {
		app, appErr = j.catchUpApp(ctx, p.cursors[cursorBlocks], app)
	}
	if p.height() >= j.chain.Height() {
		return appErr
	}
	return errors.Join(appErr, j.writeBlocks(ctx, p, app))
}

// writeBlocks writes the next batch, and prefetches the following batch concurrently if more blocks are waiting. app
// is the current cursor of the application's tables.
func (j *blockJob) writeBlocks(ctx context.Context, p *position, app cursor) (err error) {
	local := p.cursors[cursorBlocks]
	latest := j.chain.Height()
	b := j.ahead
	j.ahead = nil
	if b == nil || b.source[0].Header.Height != local.height+1 {
		if b, err = j.readBatch(ctx, local.height, latest); err != nil {
			return err
		}
	}
	if b.source[0].Header.Parent.String() != p.hash {
		return forkError(local.height)
	}
	end := cursor{local.height + block.Height(len(b.source)), local.writer}
	j.lastBlocks = len(b.source)
	var reading sync.WaitGroup
	defer reading.Wait()
	if end.height < latest {
		// A prefetch error can be ignored, because the next call then reads the batch again.
		reading.Go(func() { j.ahead, _ = j.readBatch(ctx, end.height, latest) })
	}
	return j.db.withWriteTx(ctx, func(tx *writeTx) error {
		if err := tx.moveCursor(ctx, cursorBlocks, local, end); err != nil {
			return err
		}
		if err := b.write(ctx, tx); err != nil || j.app == nil || app.height != local.height {
			return err
		}
		return j.writeApp(ctx, tx, app, b.source)
	})
}

// readBatch reads blocks with readBlocks and converts them into rows.
func (j *blockJob) readBatch(ctx context.Context, above, upTo block.Height) (*batch, error) {
	blocks, err := j.readBlocks(ctx, above, upTo)
	if err != nil {
		return nil, err
	}
	b := newBatch()
	for _, next := range blocks {
		if err := b.addBlock(next); err != nil {
			return nil, fmt.Errorf("block %d: %w", next.Header.Height, err)
		}
	}
	return b, nil
}

// catchUpApp passes the application one batch of blocks that are already in the index but not yet in the application's
// tables. local is the blocks cursor, and app is the application's cursor. It returns the updated app cursor.
func (j *blockJob) catchUpApp(ctx context.Context, local, app cursor) (cursor, error) {
	blocks, err := j.readBlocks(ctx, app.height, local.height)
	if err != nil {
		return app, err
	}
	j.lastBlocks = len(blocks)
	err = j.db.withWriteTx(ctx, func(tx *writeTx) error {
		if err := tx.moveCursor(ctx, cursorBlocks, local, local); err != nil {
			return err
		}
		return j.writeApp(ctx, tx, app, blocks)
	})
	if err == nil {
		app.height += block.Height(len(blocks))
	}
	return app, err
}

// writeApp advances the application's cursor over blocks, and calls the application's Index method for each of them.
func (j *blockJob) writeApp(ctx context.Context, tx *writeTx, from cursor, blocks []*chain.FinalBlock) error {
	if err := tx.moveCursor(ctx, cursorApp, from, cursor{from.height + block.Height(len(blocks)), ""}); err != nil {
		return err
	}
	for _, b := range blocks {
		if err := j.callApp(ctx, tx.Tx, b); err != nil {
			return err
		}
	}
	return nil
}

func (j *blockJob) callApp(ctx context.Context, tx *sql.Tx, b *chain.FinalBlock) (err error) {
	j.call.Store(&appCall{b.Header.Height, time.Now()})
	defer func() {
		j.call.Store(nil)
		if fault := recover(); fault != nil {
			err = fmt.Errorf("panic: %v", fault)
		}
		if err != nil {
			err = fmt.Errorf("the application's Index method failed on block %d: %w", b.Header.Height, err)
		}
	}()
	return j.app.Index(ctx, tx, b)
}

// readBlocks reads one batch of blocks from the height range (above, upTo]. It returns at least one block, and stops
// early at the batch size limits.
func (j *blockJob) readBlocks(ctx context.Context, above, upTo block.Height) ([]*chain.FinalBlock, error) {
	if above+1 < j.lowestStartHeight() {
		return nil, missingBlockError(above + 1)
	}
	if j.maxBlocks > 0 {
		upTo = min(upTo, above+block.Height(j.maxBlocks))
	}
	var blocks []*chain.FinalBlock
	var txs, size int
	for h := above + 1; h <= upTo && txs < batchTxs && size < batchBytes; h++ {
		final, err := j.node.Final(ctx, h)
		if err != nil {
			return nil, fmt.Errorf("read block %d: %w", h, err)
		}
		b, err := statemachine.NewFinalBlock(final.Block, final.Events)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, b)
		txs += len(b.Transactions)
		size += final.Size()
	}
	return blocks, nil
}
