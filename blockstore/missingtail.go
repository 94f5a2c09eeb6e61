package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// missingTail describes blocks that the store has acknowledged and cannot read. The chain ends below the first of them.
// The blocks above it stay in the database until the chain has reached the promised position again, or until a newer
// leader's chain has replaced them (R25).
type missingTail struct {
	promised chainPosition
	// cause is the damage of the first missing block. It is nil if the log lost the blocks, or if an earlier run found
	// the damage.
	cause error
	// blocksAboveTip holds the readable blocks above the tip.
	blocksAboveTip []*block.Block
	// replacedIndex lists the index entries above the tip.
	replacedIndex []ref
}

// promisedPosition is the position that votes report and that the journal records.
func (st *summary) promisedPosition() chainPosition {
	if st.missingTail != nil {
		return st.missingTail.promised
	}
	return st.position
}

// truncateUnreadable ends the chain at a height below its tip, because the next block cannot be read. The rest is still
// a prefix of the chain of the term's leader, but it may end below the takeover block.
func (st *summary) truncateUnreadable(height block.Height, tip block.Hash, why error) {
	if st.missingTail == nil {
		st.missingTail = &missingTail{promised: st.position}
	}
	st.missingTail.cause = why
	st.position.height, st.position.tip = height, tip
}

// readAboveTip reads the index entries and the blocks above the tip.
func (t *missingTail) readAboveTip(db pebble.Reader, tip block.Height) error {
	hashes := map[block.Height]block.Hash{}
	for _, space := range []byte{spaceHash, spaceBlock} { // the block record is more reliable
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

// dropReplaced deletes the result of a missing block, and its index entry if another block takes its height.
func (g *group) dropReplaced(h block.Height, hash block.Hash) {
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

// clearMissingTail ends the state of missing blocks when the chain is at least as great as the promised position: the
// blocks are back, or a later leader's chain has replaced them. It deletes the remaining records above the tip.
func (g *group) clearMissingTail() {
	l := g.next.missingTail
	if l == nil || g.next.position.less(l.promised) {
		return
	}
	invariant(g.next.position.syncedTerm != l.promised.syncedTerm || g.next.position.height != l.promised.height ||
		g.next.position.tip == l.promised.tip,
		"I6: %s replaces at %d in term %d the acknowledged %s", g.next.position.tip, l.promised.height,
		l.promised.syncedTerm, l.promised.tip)
	for _, r := range l.replacedIndex {
		if r.height > g.next.position.height {
			g.deleteBlock(r.height, r.hash)
		}
	}
	g.next.missingTail = nil
}

// MissingTail names the blocks at the end of the chain that the store has acknowledged and cannot read.
type MissingTail struct {
	// SyncedTerm, Height and Tip are the promised position, which votes must continue to report.
	SyncedTerm uint64
	Height     block.Height
	Tip        block.Hash
	// BlocksAboveTip are the readable blocks above the tip, in no particular order.
	BlocksAboveTip []*block.Block
}

// MissingTail returns the missing end of the chain, nil if nothing is missing. It becomes nil when a batch makes the
// chain at least as great as the promised position.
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
