package sqlindex

import (
	"context"
	"errors"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// blocksTakeoverDelay is how long the cursor of the blocks may stall before another indexer takes over.
	blocksTakeoverDelay = 2 * time.Second
	// batchInterval is the minimum interval between two batches, which lets blocks accumulate when the writer has
	// caught up. watchInterval is how often the other indexers poll the cursor while it is behind. idleInterval is how
	// often every indexer polls it while there are no new blocks.
	batchInterval = 20 * time.Millisecond
	watchInterval = 200 * time.Millisecond
	idleInterval  = time.Second
	// After an error, the retry delay starts at minRetryDelay and doubles up to maxRetryDelay.
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// statementTimeout is the timeout for one batch. responseTimeout is the timeout for cheap PostgreSQL statements,
	// such as reading the position.
	statementTimeout = time.Minute
	responseTimeout  = 5 * time.Second
)

// errFenced aborts a transaction when this indexer is no longer the writer.
var errFenced = errors.New("another indexer has taken over")

// job is a task whose progress is tracked by a cursor in the database: *blockJob or *webhookJob. Of the indexers that
// share a database, only one performs a given job at a time.
type job interface {
	// cursor returns the name of the cursor.
	cursor() string
	// prepare does any setup that the job needs, such as creating its cursor. It reports whether the caller should
	// read the position again before continuing.
	prepare(ctx context.Context, p *position) (again bool, err error)
	// progress returns the height up to which the job is done, and the height up to which it could proceed now.
	progress(p *position) (done, possible block.Height)
	// partialProgress returns a number that changes as the job works through the block above done.
	partialProgress() int
	// advance performs the next part of the job. It returns errFenced if the cursor has changed since p was read.
	advance(ctx context.Context, p *position) error
}

// jobRunner runs a job while this node is the job's writer, and takes the job over if another writer stalls (X2). It
// re-reads the position from the database on every turn, so there is no cached state to repair after an error.
type jobRunner struct {
	*index
	job job
	// takeoverDelay is the current takeover timeout. It starts at usual, and grows after takeovers that make no
	// progress.
	usual, takeoverDelay time.Duration
	last                 cursor    // the job's height and writer on the previous turn
	lastPartial          int       // its partial progress on the previous turn
	since                time.Time // when last changed, or when the job was last idle
}

// runJob runs job j until ctx is done, retrying errors with backoff. takeoverDelay is how long another writer may stall
// before this node takes over.
func (x *index) runJob(ctx context.Context, j job, takeoverDelay time.Duration) {
	f := jobRunner{index: x, job: j, usual: takeoverDelay, takeoverDelay: takeoverDelay, since: time.Now()}
	connected, retry := false, minRetryDelay
	for ctx.Err() == nil {
		var err error
		if !connected && x.isWriter() {
			if err = x.db.terminateStalledWriters(ctx, f.takeoverDelay); err == nil && j.cursor() == cursorBlocks {
				err = x.migrate(ctx)
			}
		}
		if err == nil {
			err = f.step(ctx)
		}
		if errors.Is(err, errFenced) || ctx.Err() != nil {
			err = nil
		}
		x.setFailure(j.cursor(), err)
		if connected = err == nil; connected {
			retry = minRetryDelay
			continue
		}
		if _, ok := errors.AsType[receiverError](err); ok {
			x.http.CloseIdleConnections() // a new connection may reach another receiver behind a load balancer
		} else {
			x.db.reconnect()
		}
		wait.Sleep(ctx, retry)
		retry = min(2*retry, maxRetryDelay)
	}
}

// step runs one iteration of the job loop: it reads the position, and then advances the job, takes it over, or waits.
func (r *jobRunner) step(ctx context.Context) error {
	started := time.Now()
	reading, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	brief, cancelBrief := r.db.withShortTimeout(ctx)
	defer cancelBrief()
	p, err := r.readPosition(brief, r.db.writer)
	if err != nil {
		return err
	}
	r.recordPosition(p)
	if err := r.checkHistory(reading, p); err != nil {
		if j, ok := r.job.(*blockJob); ok && r.isWriter() && errors.Is(err, errBlockMissing) {
			j.keepUnindexedBlocks(p)
		}
		return err
	}
	if !r.isWriter() {
		wait.Sleep(ctx, idleInterval)
		return nil
	}
	if again, err := r.job.prepare(ctx, p); again || err != nil {
		if _, waiting := errors.AsType[receiverError](err); waiting {
			r.since = time.Now() // the writer is waiting too
		}
		return err
	}
	done, possible := r.job.progress(p)
	now := cursor{done, p.cursors[r.job.cursor()].writer}
	advanced := now.height != r.last.height || r.job.partialProgress() != r.lastPartial
	if advanced {
		r.takeoverDelay = r.usual
	}
	if advanced || now != r.last || done >= possible {
		r.last, r.lastPartial = now, r.job.partialProgress()
		r.since = time.Now()
	}
	switch {
	case done >= possible:
		r.awaitBlock(ctx, done+1)
		r.since = time.Now()
		wait.Sleep(ctx, batchInterval-time.Since(started))
		return nil
	case now.writer == r.cfg.Writer:
		err := r.job.advance(ctx, p)
		wait.Sleep(ctx, batchInterval-time.Since(started))
		return err
	case now.writer == "" || time.Since(r.since) > r.takeoverDelay:
		return r.takeOver(reading, p)
	default:
		wait.Sleep(ctx, watchInterval)
		return nil
	}
}

// awaitBlock waits until block h is final on this node, but no longer than idleInterval.
func (r *jobRunner) awaitBlock(ctx context.Context, h block.Height) {
	ctx, cancel := context.WithTimeout(ctx, idleInterval)
	defer cancel()
	_, _ = r.chain.Wait(ctx, h) // the next step reads the height again
}

// takeOver makes this node the job's writer, unless the cursor has changed in the meantime. Each takeover doubles the
// takeover delay until the cursor advances. Otherwise, with a slow database, two indexers could keep
// interrupting each other's batches forever.
func (r *jobRunner) takeOver(ctx context.Context, p *position) error {
	if err := r.db.terminateStalledWriters(ctx, r.takeoverDelay/2); err != nil {
		return err
	}
	name := r.job.cursor()
	old := p.cursors[name]
	err := r.db.withWriteTx(ctx, func(tx *writeTx) error {
		return tx.moveCursor(ctx, name, old, cursor{old.height, r.cfg.Writer})
	})
	if err != nil {
		return err
	}
	r.takeoverDelay = min(2*r.takeoverDelay, statementTimeout)
	r.cfg.Logger.Info().Str("cursor", name).Uint64("height", uint64(old.height)).Str("before", old.writer).
		Msg("took over as index writer")
	return nil
}

// moveCursor is a compare-and-swap on a cursor: it sets the cursor to to if it still equals from, and otherwise
// returns errFenced, so that no block is written twice (X1). Call it first in a transaction, because in PostgreSQL it
// locks the cursor's row.
func (tx *writeTx) moveCursor(ctx context.Context, name string, from, to cursor) error {
	result, err := tx.ExecContext(ctx,
		`UPDATE cursors SET height = $1, writer = $2 WHERE name = $3 AND height = $4 AND writer = $5`,
		int64(to.height), to.writer, name, int64(from.height), from.writer)
	if err != nil {
		return err
	}
	changed, err := result.RowsAffected()
	if err == nil && changed != 1 {
		return errFenced
	}
	return err
}

// addCursor creates a cursor at height h with no writer, unless the cursor already exists.
func (tx *writeTx) addCursor(ctx context.Context, name string, h block.Height) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO cursors VALUES ($1, $2, '') ON CONFLICT DO NOTHING`, name, int64(h))
	return err
}
