package index

import (
	"context"
	"errors"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// blocksPatience is how long the cursor of the blocks may stall before another indexer takes over.
	blocksPatience = 2 * time.Second
	// gather is the shortest time between two batches of a writer that has caught up. watchEvery is how often the
	// others read the cursor while it is behind, and idleEvery how often all do without new blocks.
	gather     = 20 * time.Millisecond
	watchEvery = 200 * time.Millisecond
	idleEvery  = time.Second
	// The pause after an error doubles from firstRetry to longestRetry.
	firstRetry   = 50 * time.Millisecond
	longestRetry = 2 * time.Second
	// statementTimeout bounds the work on one batch, and answerTimeout the reading of the position from PostgreSQL.
	statementTimeout = time.Minute
	answerTimeout    = 5 * time.Second
)

// errFenced is returned by a transaction of an indexer that is not the writer any more.
var errFenced = errors.New("another indexer has taken over")

// job is work that moves a cursor: *blockJob or *webhookJob. One indexer of a database at a time does it.
type job interface {
	// cursor returns the name of the cursor.
	cursor() string
	// prepare makes the cursor, or does other work that comes first. It reports whether to read the position again.
	prepare(ctx context.Context, p *position) (again bool, err error)
	// progress returns the height up to which the work is done, and up to which it can be done now.
	progress(p *position) (done, possible block.Height)
	// advance does a part of the work. It returns errFenced if the cursor is not as in p.
	advance(ctx context.Context, p *position) error
}

// follower runs a job while this node is its writer, and takes it over when it stalls (X2). It remembers nothing
// about the database, so it needs no repair after an error.
type follower struct {
	*Index
	job             job
	usual, patience time.Duration // patience is usual, or longer after takeovers without progress
	last            cursor        // the job's progress and writer at the previous turn
	since           time.Time     // when last has changed, or when there was no work
}

// follow runs a job until ctx ends.
func (x *Index) follow(ctx context.Context, j job, patience time.Duration) {
	f := follower{Index: x, job: j, usual: patience, patience: patience, since: time.Now()}
	connected, retry := false, firstRetry
	for ctx.Err() == nil {
		var err error
		if !connected && x.writes() {
			if err = x.db.endStalled(ctx, f.patience); err == nil && j.cursor() == cursorBlocks {
				err = x.migrate(ctx)
			}
		}
		if err == nil {
			err = f.turn(ctx)
		}
		if errors.Is(err, errFenced) || ctx.Err() != nil {
			err = nil
		}
		x.setFailure(j.cursor(), err)
		if connected = err == nil; connected {
			retry = firstRetry
			continue
		}
		if _, ok := errors.AsType[receiverError](err); ok {
			x.http.CloseIdleConnections() // a balancer may choose another receiver for a new one
		} else {
			x.db.reconnect()
		}
		wait.Sleep(ctx, retry)
		retry = min(2*retry, longestRetry)
	}
}

// turn reads the position, and then works or waits once.
func (f *follower) turn(ctx context.Context) error {
	begun := time.Now()
	reading, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	brief, cancelBrief := f.db.briefly(ctx)
	defer cancelBrief()
	p, err := f.readPosition(brief, f.db.writer)
	if err != nil {
		return err
	}
	f.observe(p)
	if err := f.checkHistory(reading, p); err != nil {
		return err
	}
	if !f.writes() {
		wait.Sleep(ctx, idleEvery)
		return nil
	}
	if again, err := f.job.prepare(ctx, p); again || err != nil {
		return err
	}
	done, possible := f.job.progress(p)
	now := cursor{done, p.cursors[f.job.cursor()].writer}
	if now.height != f.last.height {
		f.patience = f.usual
	}
	if now != f.last || done >= possible {
		f.last = now
		f.since = time.Now()
	}
	switch {
	case done >= possible:
		f.awaitBlock(ctx, done+1)
		f.since = time.Now()
		wait.Sleep(ctx, gather-time.Since(begun))
		return nil
	case now.writer == f.cfg.Writer:
		err := f.job.advance(ctx, p)
		wait.Sleep(ctx, gather-time.Since(begun))
		return err
	case now.writer == "" || time.Since(f.since) > f.patience:
		return f.takeOver(reading, p)
	default:
		wait.Sleep(ctx, watchEvery)
		return nil
	}
}

// awaitBlock returns when the node has a block, or after idleEvery.
func (f *follower) awaitBlock(ctx context.Context, h block.Height) {
	ctx, cancel := context.WithTimeout(ctx, idleEvery)
	defer cancel()
	_, _ = f.chain.Wait(ctx, h) // the next turn reads the height again
}

// takeOver makes this node the writer, unless the cursor has changed meanwhile. The patience doubles until the cursor
// moves. Otherwise two indexers could interrupt each other's batches in a slow database for ever.
func (f *follower) takeOver(ctx context.Context, p *position) error {
	if err := f.db.endStalled(ctx, f.patience/2); err != nil {
		return err
	}
	name := f.job.cursor()
	old := p.cursors[name]
	err := f.db.write(ctx, func(tx *writeTx) error {
		return tx.moveCursor(ctx, name, old, cursor{old.height, f.cfg.Writer})
	})
	if err != nil {
		return err
	}
	f.patience = min(2*f.patience, statementTimeout)
	f.cfg.Logger.Info().Str("cursor", name).Uint64("height", uint64(old.height)).Str("before", old.writer).
		Msg("this node is the writer now")
	return nil
}

// moveCursor changes a cursor if it still is as the caller has read it, and otherwise returns errFenced (X1). In
// PostgreSQL it locks the row, so it comes first in a transaction.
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

// addCursor makes a cursor without a writer, unless it exists.
func (tx *writeTx) addCursor(ctx context.Context, name string, h block.Height) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO cursors VALUES ($1, $2, '') ON CONFLICT DO NOTHING`, name, int64(h))
	return err
}
