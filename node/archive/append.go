package archive

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

// ResumeImport lets [NewImporter] accept a folder whose import is complete, as long as no node has run in the folder.
func ResumeImport(store *blockstore.Store) error {
	if store.Import() != blockstore.ImportedJoins || store.Election() != nil {
		return nil
	}
	if err := store.SetImport(blockstore.Importing); err != nil {
		return fmt.Errorf("import: %w", err)
	}
	return nil
}

// Add executes the next final block, which does not come from an archive. It verifies the block like one of an archive.
// Flush, Finish or a later Add makes the block durable.
func (im *Importer) Add(ctx context.Context, f block.Final) error {
	if h := f.Block.Header.Height; h != im.st.Height()+1 {
		return fmt.Errorf("import: %w: block %d cannot follow block %d", ErrRefused, h, im.st.Height())
	}
	if err := im.execute(ctx, Entry{Block: f.Block, Signature: f.Signature}); err != nil {
		return fmt.Errorf("import: %w", errors.Join(err, im.flush(ctx)))
	}
	return nil
}

// Flush makes the blocks that were added durable.
func (im *Importer) Flush(ctx context.Context) error {
	if err := im.flush(ctx); err != nil {
		return fmt.Errorf("import: %w", err)
	}
	return nil
}

// InstallSnapshot replaces the chain by a block whose state was transferred into the store. It returns when the change
// is durable.
func (im *Importer) InstallSnapshot(j *blockstore.SnapshotInstall) error {
	h := j.Final.Block.Header.Height
	if h <= im.st.Height() {
		return fmt.Errorf("import: %w: the state is that of block %d, but the folder has blocks up to %d", ErrRefused,
			h, im.st.Height())
	}
	im.blocks = nil
	im.signatures = nil
	im.events = nil
	im.bytes = 0
	if err := im.install(j); err != nil {
		return fmt.Errorf("import: %w", err)
	}
	return nil
}

// install verifies the block of a transferred state, writes both, and loads the state.
func (im *Importer) install(j *blockstore.SnapshotInstall) (err error) {
	// The state has the rotations that lead to the key of its block.
	if im.signers, err = stateSigners(im.store, j.Checkpoint(), im.signers, im.genesis.Hash()); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if err := im.checkSignature(Entry{Block: j.Final.Block, Signature: j.Final.Signature}); err != nil {
		return err
	}
	if err := im.store.Write(blockstore.Batch{Install: j}); err != nil {
		return err
	}
	h := j.Final.Block.Header.Height
	im.sum.Blocks++
	im.sum.Transactions += uint64(len(j.Final.Block.Txs))
	cp, ok := im.store.Checkpoint()
	if !ok || cp.Height != h {
		return fmt.Errorf("the state of block %d was not stored", h)
	}
	return im.load(cp)
}
