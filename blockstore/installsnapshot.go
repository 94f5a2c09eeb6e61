package blockstore

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// SnapshotInstall replaces the chain by one committed and signed block whose state a [SnapshotWriter] has written.
// [SnapshotWriter.Finish] returns it, and a [Batch] carries it.
//
// The install is one atomic batch. It deletes the chain above genesis and writes the block, its signature and
// certificate, the checkpoint of its state, the base, the commit and the position. The block must be above the old
// commit. Afterwards the store looks as if the older blocks were pruned; [Store.PrependBlocks] can add them again.
type SnapshotInstall struct {
	// Final is the block with its verified signature and the term of its certificate, 0 for none.
	Final block.Final

	writer     *SnapshotWriter
	checkpoint Checkpoint
	state      *backgroundWrite
}

// Checkpoint returns the checkpoint of the new state. Its nodes are readable already. [Store.Checkpoint] returns it
// after the install.
func (si *SnapshotInstall) Checkpoint() Checkpoint { return si.checkpoint }

// queued takes the maintenance lock over from the writer, which ends. It returns the done function for the batch, which
// releases the lock first. So no other operation modifies the store from the moment when the install is queued until it
// is durable or has failed (R11).
func (si *SnapshotInstall) queued(done func(error)) func(error) {
	s := si.writer.s
	invariant(si.writer.end(), "R11: install of block %d is queued after its writer was closed",
		si.Final.Block.Header.Height)
	return func(err error) {
		s.maintenance.Unlock()
		done(err)
	}
}

// install replaces the chain above genesis by the block of si.
func (g *group) install(si *SnapshotInstall) error {
	b := si.Final.Block
	h, hash := b.Header.Height, b.Hash()
	invariant(g.next.hasGenesis, "install of %d in an empty store", h)
	invariant(h > g.next.commit.Height, "I12: install of %d, the commit is at %d", h, g.next.commit.Height)
	genesis, err := g.hashAt(0)
	if err != nil {
		return fmt.Errorf("install snapshot: %w", err)
	}
	// The ranges cover the whole old chain, whatever part of it exists.
	for _, r := range [][2][]byte{
		{heightKey(spaceBlock, 1), {spaceBlock + 1}},
		{heightKey(spaceHash, 1), {spaceHash + 1}},
		{{spaceHeight}, {spaceHeight + 1}},
		{{spaceSignature}, {spaceSignature + 1}},
		{{spaceCTerm}, {spaceCTerm + 1}},
		{{spaceTx}, {spaceTx + 1}},
		{{spaceTxs}, {spaceTxs + 1}},
		{{spaceEvents}, {spaceEvents + 1}},
		{{spaceWriteSet}, {spaceWriteSet + 1}},
	} {
		g.deleteRange(r[0], r[1])
	}
	g.set(hashKey(spaceHeight, genesis), encodeUint64(0))
	clear(g.appended)
	g.cut, g.installed = nil, true
	g.next.position.height, g.next.position.tip = h-1, b.Header.Parent
	// There is no block between genesis and h, so commit must begin at h.
	g.next.commit = Commit{Height: h - 1, Hash: b.Header.Parent}
	g.append(b)
	if err := g.commit(Commit{Height: h, Hash: hash, CTerm: si.Final.CTerm, From: h}); err != nil {
		return err
	}
	if err := g.sign([]Signed{{Height: h, Hash: hash, Signature: si.Final.Signature}}); err != nil {
		return err
	}
	g.set([]byte(metaEvents), encodeUint64(uint64(h+1)))
	g.set([]byte(metaInstalled), encodeUint64(uint64(h)))
	if err := g.applyBackground(si.state); err != nil {
		return err
	}
	if err := g.checkpoint(si.checkpoint); err != nil {
		return err
	}
	g.setBase(bases{blocks: h, receipts: h}, false)
	return nil
}

// UntrustedSnapshot returns the height of the newest installed snapshot, or 0 if there is none above the height of
// [Store.TrustUpTo]. The blocks up to a snapshot were not executed here, even if they were added later.
func (s *Store) UntrustedSnapshot() (block.Height, error) {
	installed, found, err := optional(s.db, "read installed height", metaInstalled, decodeHeight)
	if err != nil || !found {
		return 0, err
	}
	trusted, _, err := optional(s.db, "read trusted height", metaTrusted, decodeHeight)
	if err != nil || installed <= trusted {
		return 0, err
	}
	return installed, nil
}

// TrustUpTo records that the operator trusts the stored chain up to a committed height. It blocks until the record is
// durable.
func (s *Store) TrustUpTo(h block.Height) error {
	w := &backgroundWrite{set: []pair{{[]byte(metaTrusted), encodeUint64(uint64(h))}}}
	if err := s.writeBackground(w, true); err != nil {
		return fmt.Errorf("record the trusted height: %w", err)
	}
	return nil
}
