package blockstore

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// summary holds the small records that are read often. A published summary never changes; the writer modifies a copy.
type summary struct {
	hasGenesis    bool          // genesis is stored
	position      chainPosition // end of the readable chain
	missingTail   *missingTail
	seq           uint64 // number of the newest group
	durable       uint64 // number of the newest synced group
	nacked        uint64
	commit        Commit
	election      []byte
	signer        ref
	checkpoint    Checkpoint
	hasCheckpoint bool
	base          bases
	imported      ImportState
	recovery      []byte
	recertified   Commit // certificate of all blocks up to its height, see Batch.Recertify
}

// group merges queued batches into one Pebble batch, and computes the summary after it.
type group struct {
	store         *Store
	pb            *pebble.Batch
	next          summary
	oldTip        block.Height
	firstUnsynced uint64                        // number of the first group that is not synced before this one
	cut           *block.Height                 // lowest cut, nil for none
	installed     bool                          // a snapshot install has replaced the chain above genesis
	appended      map[block.Height]*block.Block // not readable in the database yet
	sync          bool
	batches       int
	bytes         int           // size in the log
	waited        time.Duration // time for the fdatasync
}

func (s *Store) newGroup() *group {
	st := *s.summary.Load()
	return &group{
		store: s, pb: s.db.NewBatch(), next: st, oldTip: st.position.height,
		appended: make(map[block.Height]*block.Block),
	}
}

func (g *group) set(key, value []byte) error { return g.pb.Set(key, value, nil) }

// hashAt returns the hash at a height of the chain, including the changes of this group.
func (g *group) hashAt(h block.Height) (block.Hash, error) {
	invariant(g.next.hasGenesis && h <= g.next.position.height, "height %d is above the tip %d",
		h, g.next.position.height)
	if h == g.next.position.height {
		return g.next.position.tip, nil
	}
	if b := g.appended[h]; b != nil {
		return b.Hash(), nil
	}
	return g.store.storedHash(h)
}

func (g *group) blockAt(h block.Height) (*block.Block, error) {
	if b := g.appended[h]; b != nil {
		return b, nil
	}
	return g.store.storedBlock(h)
}

func (g *group) add(b Batch) error {
	g.batches++
	g.sync = g.sync || !b.NoSync
	if err := g.addChain(b); err != nil {
		return err
	}
	return g.addState(b)
}

// writePosition gives the group its number and writes its groupRecord. It is the last change of the group.
func (g *group) writePosition() error {
	if err := g.clearMissingTail(); err != nil {
		return err
	}
	g.next.seq++
	g.firstUnsynced = g.next.durable + 1
	if g.sync {
		g.next.durable = g.next.seq
	}
	p := groupRecord{seq: g.next.seq, from: g.firstUnsynced, position: g.next.position}
	if g.next.missingTail != nil {
		p.promised = &g.next.missingTail.promised
	}
	return g.set([]byte(metaPosition), p.encode())
}

// addChain applies the fields of a batch up to Nacked.
func (g *group) addChain(b Batch) error {
	if b.Election != nil {
		if err := g.setElection(b.Election); err != nil {
			return err
		}
	}
	if b.Cut != nil {
		if err := g.cutAbove(*b.Cut); err != nil {
			return err
		}
	}
	for _, blk := range b.Append {
		if err := g.append(blk); err != nil {
			return err
		}
	}
	if b.Install != nil {
		if err := g.install(b.Install); err != nil {
			return err
		}
	}
	if b.Synced != nil {
		g.setSynced(*b.Synced)
	}
	if b.Install != nil {
		invariant(g.next.missingTail == nil || !g.next.position.less(g.next.missingTail.promised),
			"R25: snapshot at %d is below the promised position", g.next.position.height)
	}
	if b.Nacked != nil {
		return g.setNacked(*b.Nacked)
	}
	return nil
}

// addState applies the fields of a batch from Commit on.
func (g *group) addState(b Batch) error {
	if b.Commit != nil {
		if err := g.commit(*b.Commit); err != nil {
			return err
		}
	}
	if len(b.Signed) > 0 {
		if err := g.sign(b.Signed); err != nil {
			return err
		}
	}
	for _, e := range b.Events {
		if err := g.addEvents(e); err != nil {
			return err
		}
	}
	if err := g.addRecovery(b); err != nil {
		return err
	}
	if b.background != nil {
		return g.applyBackground(b.background)
	}
	return nil
}

func (g *group) setElection(hard []byte) error {
	g.next.election = bytes.Clone(hard)
	return g.set([]byte(metaElection), hard)
}

func (g *group) setSynced(term uint64) {
	invariant(term >= g.next.position.syncedTerm, "synced term would fall from %d to %d", g.next.position.syncedTerm,
		term)
	g.next.position.syncedTerm = term // writePosition writes it
}

func (g *group) setNacked(term uint64) error {
	g.next.nacked = term
	return g.set([]byte(metaNacked), encodeUint64(term))
}

func (g *group) cutAbove(h block.Height) error {
	invariant(g.next.hasGenesis, "cut at %d in an empty store", h)
	invariant(h >= g.next.commit.Height, "I12: cut at %d, below the commit at %d", h, g.next.commit.Height)
	for top := g.next.position.height; top > h; top-- {
		hash, err := g.hashAt(top)
		if err != nil {
			return err
		}
		for _, key := range [][]byte{
			heightKey(spaceBlock, top), heightKey(spaceHash, top),
			hashKey(spaceHeight, hash),
		} {
			if err := g.pb.Delete(key, nil); err != nil {
				return err
			}
		}
		below, err := g.hashAt(top - 1)
		if err != nil {
			return err
		}
		delete(g.appended, top)
		g.next.position.height, g.next.position.tip = top-1, below
	}
	if g.cut == nil || h < *g.cut {
		g.cut = &h
	}
	return nil
}

func (g *group) append(b *block.Block) error {
	h, hash := b.Header.Height, b.Hash()
	if g.next.hasGenesis {
		invariant(h == g.next.position.height+1, "append of %d on the tip %d", h, g.next.position.height)
		invariant(b.Header.Parent == g.next.position.tip, "append of %d on parent %s, tip is %s", h, b.Header.Parent,
			g.next.position.tip)
	} else {
		invariant(h == 0 && b.Header.Parent.IsZero(), "an empty store takes genesis first, not height %d", h)
		g.next.hasGenesis = true
		if err := g.setCommit(Commit{Height: 0, Hash: hash}); err != nil {
			return err
		}
	}
	g.next.position.height, g.next.position.tip = h, hash
	g.appended[h] = b
	if err := g.dropReplaced(h, hash); err != nil {
		return err
	}
	if err := g.set(heightKey(spaceBlock, h), encodeBlock(b)); err != nil {
		return err
	}
	if err := g.set(heightKey(spaceHash, h), hash[:]); err != nil {
		return err
	}
	return g.set(hashKey(spaceHeight, hash), encodeUint64(uint64(h)))
}

func (g *group) setCommit(c Commit) error {
	g.next.commit = c
	return g.set([]byte(metaCommit), c.encode())
}

func (g *group) commit(c Commit) error {
	old := g.next.commit.Height
	invariant(c.Height >= old, "I12: commit would fall from %d to %d", old, c.Height)
	hash, err := g.hashAt(c.Height)
	if err != nil {
		return err
	}
	invariant(hash == c.Hash, "R11: commit of %s at %d, own chain has %s", c.Hash, c.Height, hash)
	if c.CTerm != 0 {
		c.From = max(c.From, 1)
		invariant(c.From <= c.Height || c.Height == 0, "certificate from %d to %d", c.From, c.Height)
		for h := c.From; h <= c.Height; h++ {
			if err := g.set(heightKey(spaceCTerm, h), encodeUint64(c.CTerm)); err != nil {
				return err
			}
		}
	}
	for h := old + 1; h <= c.Height; h++ {
		b, err := g.blockAt(h)
		if err != nil {
			return err
		}
		for i, tx := range b.Txs {
			if err := g.set(hashKey(spaceTx, tx.Hash()), txRef{height: h, index: uint32(i)}.encode()); err != nil {
				return err
			}
		}
	}
	return g.setCommit(c)
}

func (g *group) sign(signed []Signed) error {
	record := g.next.signer
	for _, sig := range signed {
		invariant(sig.Height > 0 && sig.Height <= g.next.commit.Height,
			"I10: signature at %d, commit is %d", sig.Height, g.next.commit.Height)
		hash, err := g.hashAt(sig.Height)
		if err != nil {
			return err
		}
		invariant(hash == sig.Hash, "I10: signature of %s at %d, own chain has %s", sig.Hash, sig.Height, hash)
		if err := g.set(heightKey(spaceSignature, sig.Height), sig.Signature[:]); err != nil {
			return err
		}
		if sig.Height >= record.height {
			record = ref{height: sig.Height, hash: sig.Hash}
		}
	}
	g.next.signer = record
	return g.set([]byte(metaSigner), record.encode())
}

func (g *group) checkpoint(c Checkpoint) error {
	invariant(g.next.hasGenesis && c.Height <= g.next.commit.Height,
		"checkpoint at %d, commit is %d", c.Height, g.next.commit.Height)
	hash, err := g.hashAt(c.Height)
	if err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	invariant(hash == c.Hash, "checkpoint of %s at %d, own chain has %s", c.Hash, c.Height, hash)
	old := g.next.checkpoint
	invariant(c.Seq == old.Seq+1 && c.Height >= old.Height && c.NextNode >= old.NextNode && c.RootNode < c.NextNode,
		"checkpoint %+v after %+v", c, old)
	g.next.checkpoint, g.next.hasCheckpoint = c, true
	if err := g.set(seqKey(spaceCheckpoint, c.Seq), c.encode()); err != nil {
		return err
	}
	return g.set([]byte(metaCheckpoint), c.encode())
}

// blocks returns the appended blocks that are still in the chain, in ascending order.
func (g *group) blocks() []*block.Block {
	out := make([]*block.Block, 0, len(g.appended))
	for h := g.next.position.height; ; h-- {
		b := g.appended[h]
		if b == nil {
			break
		}
		out = append(out, b)
		if h == 0 {
			break
		}
	}
	slices.Reverse(out)
	return out
}
