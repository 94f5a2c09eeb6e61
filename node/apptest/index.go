package apptest

import (
	"context"
	"database/sql"
	"path/filepath"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/index"
)

// indexer has the blocks of a test indexed in SQLite, from the first version on that is a [chain.Indexer].
type indexer struct {
	dir     string
	genesis *block.Block
	first   *chain.State // after genesis
	scratch *index.Scratch
	waiting []indexedBlock // until there is a scratch
}

type indexedBlock struct {
	block  *block.Block
	events *block.Events
}

// add indexes a block with the first of some versions that is an Indexer. Like a real indexer, that version also gets
// the blocks from before its release.
func (x *indexer) add(ctx context.Context, b *block.Block, events *block.Events, versions []chain.App) (err error) {
	x.waiting = append(x.waiting, indexedBlock{b, events})
	for _, version := range versions {
		app, ok := version.(chain.Indexer)
		if !ok {
			continue
		}
		if x.scratch == nil {
			x.scratch, err = index.NewScratch(ctx, filepath.Join(x.dir, "index.sqlite"), x.genesis, x.first)
		}
		for ; err == nil && len(x.waiting) > 0; x.waiting = x.waiting[1:] {
			err = x.scratch.Add(ctx, app, x.waiting[0].block, x.waiting[0].events)
		}
		break
	}
	return err
}

func (x *indexer) close() {
	if x.scratch != nil {
		_ = x.scratch.Close() // the file is about to be removed
	}
}

// Index returns the SQLite database into which the application, a [chain.Indexer], has indexed all blocks. It has the
// tables of a real index, too. There must be a block.
func (c *Chain) Index() *sql.DB {
	c.t.Helper()
	if c.indexer.scratch == nil {
		c.t.Fatal("there is no index: the application is no chain.Indexer, or the chain has no block")
	}
	return c.indexer.scratch.DB()
}
