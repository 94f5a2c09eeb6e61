package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// missingTail describes blocks at the end of the chain that the store acknowledged but can no longer read. The chain
// is treated as ending just below the first such block. Later blocks stay in the database until the chain catches up
// with the promised (acknowledged) position, or a newer leader's chain replaces them (R25).
type missingTail struct {
	promised chainPosition
	// cause is the corruption error for the first unreadable block. It is nil if the blocks were lost from Pebble's
	// WAL, or if the corruption was detected in an earlier run.
	cause error
	// blocksAboveTip holds the readable blocks above the tip.
	blocksAboveTip []*block.Block
	// replacedIndex lists the index entries above the tip, which must be deleted if other blocks replace them.
	replacedIndex []ref
}

// promisedPosition returns the chain position that this node has acknowledged as durable. Votes report it and the
// journal records it. It differs from st.position only while blocks are missing.
func (st *summary) promisedPosition() chainPosition {
	if st.missingTail != nil {
		return st.missingTail.promised
	}
	return st.position
}

// truncateUnreadable lowers the tip to the given height because the next block is unreadable, and remembers the old
// tip as the promised position. The shortened chain is still a prefix of the chain of the synced term's leader, but it
// may no longer reach the block at which that leader took over.
func (st *summary) truncateUnreadable(height block.Height, tip block.Hash, reason error) {
	if st.missingTail == nil {
		st.missingTail = &missingTail{promised: st.position}
	}
	st.missingTail.cause = reason
	st.position.height, st.position.tip = height, tip
}

// readAboveTip reads the index entries and the blocks above the tip.
func (t *missingTail) readAboveTip(db pebble.Reader, tip block.Height) error {
	hashes := map[block.Height]block.Hash{}
	for _, space := range []byte{spaceHash, spaceBlock} { // scan blocks last, because their hashes override the index
		err := scan(db, heightKey(space, tip+1), []byte{space + 1}, func(key, value []byte) {
			h, err := keyHeight(key)
			if err != nil || len(value) < block.HashBytes {
				return
			}
			hash := block.Hash(value[:block.HashBytes])
			if _, ok := hashes[h]; !ok || space == spaceBlock {
				hashes[h] = hash
			}
			if space != spaceBlock {
				return
			}
			if b, err := decodeBlock(h, value); err == nil {
				t.blocksAboveTip = append(t.blocksAboveTip, b)
			}
		})
		if err != nil && !pebble.IsCorruptionError(err) {
			return fmt.Errorf("look for blocks above %d: %w", tip, err)
		}
	}
	for h, hash := range hashes {
		t.replacedIndex = append(t.replacedIndex, ref{h, hash})
	}
	slices.SortFunc(t.replacedIndex, func(a, b ref) int { return cmp.Compare(a.height, b.height) })
	return nil
}

func scan(db pebble.Reader, from, to []byte, each func(key, value []byte)) error {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return err
	}
	for more := it.First(); more; more = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return errors.Join(err, it.Close())
		}
		each(it.Key(), value)
	}
	return errors.Join(it.Error(), it.Close())
}

// dropReplacedBlocks cleans up when a block is appended at a height whose block was missing. It deletes the old block's
// execution result and, if the new block has a different hash, the old index entry.
func (g *group) dropReplacedBlocks(h block.Height, hash block.Hash) {
	if g.next.missingTail == nil {
		return
	}
	g.deleteResult(h)
	for _, r := range g.next.missingTail.replacedIndex {
		if r.height == h && r.hash != hash {
			g.delete(hashKey(spaceHeight, r.hash))
		}
	}
}

// clearMissingTail clears [missingTail] once the chain has reached or passed the promised position, either because the
// missing blocks were fetched again or because a later leader's chain replaced them. It deletes any records that
// remain above the tip.
func (g *group) clearMissingTail() {
	l := g.next.missingTail
	if l == nil || g.next.position.less(l.promised) {
		return
	}
	invariant(g.next.position.syncedTerm != l.promised.syncedTerm || g.next.position.height != l.promised.height ||
		g.next.position.tip == l.promised.tip,
		"I6: block %s at %d in term %d replaces acknowledged block %s", g.next.position.tip, l.promised.height,
		l.promised.syncedTerm, l.promised.tip)
	for _, r := range l.replacedIndex {
		if r.height > g.next.position.height {
			g.deleteBlock(r.height, r.hash)
		}
	}
	g.next.missingTail = nil
}

// MissingTail describes blocks at the end of the chain that the store acknowledged as durable but can no longer read.
type MissingTail struct {
	// SyncedTerm, Height and Tip are the position that this node acknowledged before it lost the blocks. Its votes
	// must continue to report this position.
	SyncedTerm uint64
	Height     block.Height
	Tip        block.Hash
	// BlocksAboveTip are the readable blocks above the tip, in no particular order.
	BlocksAboveTip []*block.Block
}

// MissingTail describes the blocks that are missing from the end of the chain, or returns nil if none are missing. It
// returns nil again once the chain has reached or passed the promised position.
func (s *Store) MissingTail() *MissingTail {
	l := s.summary.Load().missingTail
	if l == nil {
		return nil
	}
	return &MissingTail{
		SyncedTerm: l.promised.syncedTerm, Height: l.promised.height, Tip: l.promised.tip,
		BlocksAboveTip: slices.Clone(l.blocksAboveTip),
	}
}
