package sqlindex

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Scratch is a standalone SQLite index for testing applications without a node. It is not safe for concurrent use.
type Scratch struct{ job blockJob }

// NewScratch creates an index in a new file, starting from the genesis block and its state st. The caller must close
// it.
func NewScratch(ctx context.Context, file string, genesis *block.Block, st *statemachine.State) (*Scratch, error) {
	db, err := openSQLite(file, true)
	if err != nil {
		return nil, err
	}
	s := &Scratch{blockJob{index: &index{db: db, genesis: genesis}}}
	if err = s.job.migrate(ctx); err == nil {
		err = db.withWriteTx(ctx, func(tx *writeTx) error {
			b := newBatch()
			b.addHeader(genesis.Header, genesis.Hash())
			return writeOpeningBalances(ctx, tx, b, st, 0, balanceDeltas{})
		})
	}
	if err != nil {
		return nil, errors.Join(err, db.close())
	}
	return s, nil
}

// Add indexes the next block in the same way as a real indexer. It first applies any new steps of the application's
// schema. app and events may be nil.
func (s *Scratch) Add(ctx context.Context, app chain.Indexer, b *block.Block, events *block.Events) error {
	j := &s.job
	if j.app = app; app != nil && len(app.IndexSchema()) > len(j.appSchema) {
		j.appSchema = app.IndexSchema()
		if err := j.migrate(ctx); err != nil {
			return err
		}
	}
	final, err := statemachine.NewFinalBlock(b, events)
	if err != nil {
		return err
	}
	rows := newBatch()
	if err := rows.addBlock(final); err != nil {
		return fmt.Errorf("block %d: %w", b.Header.Height, err)
	}
	return j.db.withWriteTx(ctx, func(tx *writeTx) error {
		if err := rows.write(ctx, tx); err != nil || app == nil {
			return err
		}
		return j.callApp(ctx, tx.Tx, final)
	})
}

// DB returns a read-only handle to the database.
func (s *Scratch) DB() *sql.DB { return s.job.db.reader }

// Close closes the database.
func (s *Scratch) Close() error { return s.job.db.close() }
