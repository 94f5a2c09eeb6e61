package blockstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// maxProblems is the maximum number of entries in Report.Problems.
const maxProblems = 100

// Report is the result of VerifyDir.
type Report struct {
	// Tip is the highest block, Committed the highest committed block.
	Tip       block.Height
	TipHash   block.Hash
	Committed block.Height
	// Final is the highest signed block.
	Final block.Height
	// Signed counts the committed blocks with a valid signature. Unsigned counts the committed blocks above Final.
	// Unsigned blocks are normal, because a node may stop before the leader's signatures arrive.
	Signed, Unsigned uint64
	// Transactions is the number of transactions in the stored committed blocks.
	Transactions uint64
	// Base is the first height of the contiguous range of blocks that ends at the tip; see [Store.Base].
	Base block.Height
	// Detached lists the ranges below Base that snapshot installs have kept. Their blocks are verified and counted too.
	Detached []block.HeightRange
	// Checkpoint is the latest checkpoint, or nil if there is none. StateEntries is the number of key-value pairs in
	// its state.
	Checkpoint   *Checkpoint
	StateEntries uint64
	// StateNodes counts the Merkle tree nodes of the latest checkpoint. StaleNodes counts the stored nodes that belong
	// only to older checkpoints.
	StateNodes, StaleNodes uint64
	// Problems holds the first 100 problems. MoreProblems is set if there are more.
	Problems     []error
	MoreProblems bool
}

// OK reports whether there are no problems.
func (r *Report) OK() bool { return len(r.Problems) == 0 }

func (r *Report) addProblem(err error) {
	if len(r.Problems) == maxProblems {
		r.MoreProblems = true
		return
	}
	r.Problems = append(r.Problems, err)
}

// VerifyDir checks a data directory that no node has open, without modifying it. It verifies the encoding, hash and
// parent link of every block, as well as the signatures, events, indexes, journal and stored states. Signatures are not
// verified if signers is nil, and the genesis hash is not checked if genesisHash is zero.
//
// onBlock, if not nil, is called before each block is checked, in ascending order. An error from it stops VerifyDir.
//
// Corruption is listed in the report, followed by [ErrForked] if a detached range is known to be on another fork. An
// error, such as [ErrInUse], means that the directory could not be checked.
func VerifyDir(
	fs vfs.FS, dir string, signers *block.Signers, genesisHash block.Hash, onBlock func(h, tip block.Height) error,
) (rep Report, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("verify %s: %w", dir, err)
		}
	}()
	r, err := openReader(fs, dir)
	if err != nil {
		return rep, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if r.unusable != nil {
		rep.addProblem(r.unusable)
	}
	for _, err := range r.journalCorruption {
		rep.addProblem(&CorruptionError{Op: "verify journal", Err: err})
	}
	v := verifier{db: r.db, signers: signers, genesis: genesisHash, onBlock: onBlock, rep: &rep}
	if err := v.run(r.state); pebble.IsCorruptionError(err) {
		rep.addProblem(readError("verify", err))
	} else if err != nil {
		return rep, err
	}
	err = r.checkTables(context.Background(), dir, &rep, func(int, int) {})
	if v.forkedAt > 0 {
		rep.addProblem(fmt.Errorf("block %d: %w", v.forkedAt, ErrForked))
	}
	return rep, err
}

// checkTables verifies the checksums of all Pebble table files. Lookups alone would miss corruption in old values that
// a repair has since overwritten. It calls onTable before it reads each table.
func (r *Reader) checkTables(ctx context.Context, dir string, rep *Report, onTable func(done, total int)) error {
	levels, err := r.files.SSTables()
	if err != nil {
		return err
	}
	opts := pebbleOptions(r.fs, nil, zerolog.Nop(), func(error) {})
	opts.EnsureDefaults()
	tables := slices.Concat(levels...)
	for i, table := range tables {
		if err := ctx.Err(); err != nil {
			return err
		}
		onTable(i, len(tables))
		name := tableName(table)
		if err := checkTable(context.WithoutCancel(ctx), opts, r.fs.PathJoin(dir, name)); err != nil {
			rep.addProblem(&CorruptionError{Op: OpCheckFiles, Err: fmt.Errorf("table file %s: %w", name, err)})
		}
	}
	return nil
}

func checkTable(ctx context.Context, opts *pebble.Options, path string) error {
	file, err := opts.FS.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	table, err := sstable.NewReader(ctx, readable, opts.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	return errors.Join(table.ValidateBlockChecksums(), table.Close())
}

// verifier holds the state of one VerifyDir call.
type verifier struct {
	db      pebble.Reader
	signers *block.Signers
	genesis block.Hash
	onBlock func(h, tip block.Height) error
	rep     *Report
	blocks  uint64 // number of blocks that the directory should contain

	forkedAt block.Height // the first detached block that is known to be on another fork, or 0
	repeated uint64       // number of transactions on such a fork whose index entry refers to a later block
}

func (v *verifier) run(st *summary) error {
	if l := st.missingTail; l != nil {
		if l.cause != nil {
			v.rep.addProblem(l.cause)
		}
		v.rep.addProblem(corrupt("verify tail", st.position.height+1,
			"blocks up to %d of term %d are corrupt or missing",
			l.promised.height, l.promised.syncedTerm))
	}
	if !st.hasGenesis {
		return nil
	}
	v.rep.Tip = st.position.height
	v.rep.TipHash = st.position.tip
	v.rep.Committed = st.commit.Height
	v.rep.Final = st.signer.height
	v.rep.Base = st.history.base
	v.rep.Detached = st.history.detachedRanges()
	ranges := slices.Concat([]block.HeightRange{{From: 0, To: 0}}, v.rep.Detached,
		[]block.HeightRange{{From: max(v.rep.Base, 1), To: v.rep.Tip}})
	if err := v.checkRanges(ranges); err != nil {
		return err
	}
	if err := v.checkIndexCounts(st); err != nil {
		return err
	}
	if st.signer.height > 0 {
		v.checkInChain(st.signer.height, st.signer.hash, "signer record")
	}
	if st.hasCheckpoint {
		return v.checkState(st.checkpoint)
	}
	return nil
}

// checkRanges checks every block in the given ranges, which are in ascending order.
func (v *verifier) checkRanges(ranges []block.HeightRange) error {
	var below *block.Block
	for _, r := range ranges {
		if below != nil && below.Header.Height+1 != r.From {
			below = nil
		}
		for h := r.From; h <= r.To; h++ {
			if v.onBlock != nil {
				if err := v.onBlock(h, v.rep.Tip); err != nil {
					return err
				}
			}
			v.blocks++
			b, err := loadIndexedBlock(v.db, h)
			if err != nil {
				v.rep.addProblem(err)
				below = nil
				continue
			}
			if h == r.From && h > 1 && below != nil && b.Header.Parent != below.Hash() {
				v.forkedAt = cmp.Or(v.forkedAt, h-1)
				below = nil
			}
			v.checkBlock(h, b, below)
			if h <= v.rep.Committed {
				v.checkCommitted(h, b)
			}
			below = b
		}
	}
	return nil
}

// checkBlock checks that b is consistent with its parent, below, which is nil if the parent is unreadable or pruned.
func (v *verifier) checkBlock(h block.Height, b, below *block.Block) {
	switch {
	case h == 0 && !v.genesis.IsZero() && b.Hash() != v.genesis:
		v.rep.addProblem(corrupt("verify genesis", h, "block 0 has hash %s, but the genesis file produces %s",
			b.Hash(), v.genesis))
	case h == 0 && !b.Header.Parent.IsZero():
		v.rep.addProblem(corrupt("verify genesis", h, "the genesis block has a parent hash"))
	case h == 0 || below == nil:
	case b.Header.Parent != below.Hash():
		v.rep.addProblem(corrupt("verify block", h, "parent hash is %s, but the previous block has hash %s",
			b.Header.Parent, below.Hash()))
	case b.Header.TimeMs < below.Header.TimeMs:
		v.rep.addProblem(corrupt("verify block", h, "timestamp is earlier than the parent's"))
	case b.Header.ChainID != below.Header.ChainID:
		v.rep.addProblem(corrupt("verify block", h, "chain id is %q, but the parent's is %q", b.Header.ChainID,
			below.Header.ChainID))
	}
}

// checkCommitted checks the events, the signature and the transaction index of a committed block.
func (v *verifier) checkCommitted(h block.Height, b *block.Block) {
	v.checkCertificate(h, b)
	if _, err := loadEvents(v.db, &b.Header); err != nil {
		v.rep.addProblem(err)
	}
	if h > 0 {
		sig, err := readSignature(v.db, "verify signature", h)
		switch {
		case errors.Is(err, ErrNotFound) && h > v.rep.Final:
			v.rep.Unsigned++
		case errors.Is(err, ErrNotFound):
			v.rep.addProblem(MissingSignature(h))
		case err != nil:
			v.rep.addProblem(wrapWithHeight(h, err))
		case v.signers != nil && !v.signers.Verify(h, b.Hash(), sig):
			if h < v.rep.Base && v.isSignedByReplacedKey(b, sig) {
				v.forkedAt = cmp.Or(v.forkedAt, h)
				break
			}
			v.rep.addProblem(corrupt("verify signature", h, "block signature does not verify with this processor key"))
		default:
			v.rep.Signed++
		}
	}
	for i, tx := range b.Txs {
		v.rep.Transactions++
		switch err := checkTxIndex(v.db, "verify index", tx.Hash(), h, i); {
		case err == nil:
		case h < v.rep.Base && v.isRepeatedAbove(h, tx.Hash()):
			v.forkedAt = cmp.Or(v.forkedAt, h)
			v.repeated++
		default:
			v.rep.addProblem(err)
		}
	}
}

// isSignedByReplacedKey reports whether sig was made with a processor key that the chain replaced at or below b. A
// recovery rotates the key, so this is usually true of the blocks that it abandons.
func (v *verifier) isSignedByReplacedKey(b *block.Block, sig block.Signature) bool {
	return slices.ContainsFunc(v.signers.Rotations, func(r block.Rotation) bool {
		return r.From <= b.Header.Height && v.signers.Verify(r.From-1, b.Hash(), sig)
	})
}

// isRepeatedAbove reports whether the transaction index refers to a block above h that contains tx.
func (v *verifier) isRepeatedAbove(h block.Height, tx block.Hash) bool {
	at, err := read(v.db, "verify index", hashKey(spaceTx, tx), decodeTxRef)
	if err != nil || at.height <= h {
		return false
	}
	b, err := loadIndexedBlock(v.db, at.height)
	return err == nil && uint64(at.index) < uint64(len(b.Txs)) && b.Txs[at.index].Hash() == tx
}

// checkCertificate checks that the term of a block's commit certificate, if it has one, is not lower than the term in
// which the block was proposed.
func (v *verifier) checkCertificate(h block.Height, b *block.Block) {
	term, err := read(v.db, "verify certificate", heightKey(spaceCTerm, h), decodeUint64)
	switch {
	case errors.Is(err, ErrNotFound):
	case err != nil:
		v.rep.addProblem(wrapWithHeight(h, err))
	case term == 0: // a repair replaced a corrupt certificate with 0
	case term < b.Header.Term || h == 0:
		v.rep.addProblem(corrupt("verify certificate", h, "commit term %d is invalid for a block proposed in term %d",
			term, b.Header.Term))
	}
}

// checkIndexCounts counts the entries in each index, to detect orphaned entries that belong to no block.
func (v *verifier) checkIndexCounts(st *summary) error {
	for _, c := range []struct {
		name  string
		space byte
		want  uint64
	}{
		{"blocks", spaceBlock, v.blocks},
		{"hashes", spaceHash, v.blocks},
		{"heights", spaceHeight, v.blocks},
		{"transactions", spaceTx, v.rep.Transactions - v.repeated},
	} {
		got, err := countKeys(v.db, []byte{c.space}, []byte{c.space + 1})
		if err != nil {
			if err := v.reportIfCorrupt("verify index", err); err != nil {
				return err
			}
			continue
		}
		if got != c.want && st.missingTail == nil {
			v.rep.addProblem(corrupt("verify index", 0, "%d %s are stored, but the chain has %d", got, c.name, c.want))
		}
	}
	for _, space := range []byte{spaceSignature, spaceCTerm} {
		got, err := countKeys(v.db, heightKey(space, st.commit.Height+1), []byte{space + 1})
		if err != nil {
			if err := v.reportIfCorrupt("verify index", err); err != nil {
				return err
			}
		}
		if got > 0 {
			v.rep.addProblem(corrupt("verify index", st.commit.Height,
				"%d records with key prefix %q are above the commit height", got, space))
		}
	}
	return nil
}

// reportIfCorrupt adds err to the report and returns nil if err is a Pebble corruption error. It returns any other
// error unchanged.
func (v *verifier) reportIfCorrupt(op string, err error) error {
	if !pebble.IsCorruptionError(err) {
		return err
	}
	v.rep.addProblem(&CorruptionError{Op: op, Err: err})
	return nil
}

func countKeys(db pebble.Reader, from, to []byte) (n uint64, err error) {
	return countUpTo(db, from, to, math.MaxUint64)
}

func (v *verifier) checkInChain(h block.Height, hash block.Hash, what string) {
	got, err := read(v.db, "verify "+what, heightKey(spaceHash, h), decodeHash)
	if err != nil {
		v.rep.addProblem(missingAsCorruption(h, err))
	} else if got != hash {
		v.rep.addProblem(corrupt("verify "+what, h, "the record refers to block %s, but the chain has block %s",
			hash, got))
	}
}

// checkState verifies all state nodes of the latest checkpoint. It also checks that every other stored node belongs to
// an older checkpoint or is listed exactly once as retired.
func (v *verifier) checkState(c Checkpoint) error {
	v.rep.Checkpoint = &c
	v.checkInChain(c.Height, c.Hash, "checkpoint")
	if b, err := loadIndexedBlock(v.db, c.Height); err == nil && b.Header.StateRoot != c.Root {
		v.rep.addProblem(corrupt("verify state", c.Height,
			"the checkpoint has state root %s, but its block has state root %s", c.Root, b.Header.StateRoot))
	}
	nodes := &seenNodes{dbNodes: dbNodes{v.db}, seen: idSet{}}
	m, err := merkle.Load(nodes, c.Root, c.RootNode, merkle.WithCacheBytes(0))
	if err == nil {
		err = m.Range(nil, nil, func(_, _ []byte) bool { v.rep.StateEntries++; return true })
	}
	if err != nil {
		v.rep.addProblem(&CorruptionError{Op: "verify state", Height: c.Height, Err: err})
		nodes = &seenNodes{seen: idSet{}} // an older state may share the corrupt node
	}
	v.rep.StateNodes = nodes.count
	if !v.checkOlderStates(c, nodes.seen) {
		return nil // without the checkpoints the retired nodes cannot be checked
	}
	return v.checkRetiredNodes(c)
}

// checkOlderStates verifies the state nodes that belong only to checkpoints older than c. It returns false if the
// checkpoints cannot be listed.
func (v *verifier) checkOlderStates(c Checkpoint, seen idSet) bool {
	all, err := listCheckpoints(v.db, math.MaxInt)
	if err != nil {
		v.rep.addProblem(&CorruptionError{Op: "verify state", Height: c.Height, Err: err})
		return false
	}
	if len(all) == 0 || all[len(all)-1] != c || uint64(len(all)) != c.Seq-all[0].Seq+1 {
		v.rep.addProblem(corrupt("verify state", c.Height,
			"the list of %d checkpoints does not end with the latest checkpoint", len(all)))
	}
	for _, old := range all[:max(len(all), 1)-1] { // seen skips the many nodes that checkpoints share
		if b, err := loadIndexedBlock(v.db, old.Height); err == nil &&
			(b.Hash() != old.Hash || b.Header.StateRoot != old.Root) {
			v.rep.addProblem(corrupt("verify state", old.Height,
				"the checkpoint has state root %s, but its block has state root %s", old.Root, b.Header.StateRoot))
		}
		if err := v.walk(old, seen); err != nil {
			v.rep.addProblem(&CorruptionError{Op: "verify older state", Height: old.Height, Err: err})
		}
	}
	return true
}

// walk verifies the nodes of checkpoint c that are not yet in seen, and adds them to seen.
func (v *verifier) walk(c Checkpoint, seen idSet) error {
	return merkle.Walk(dbNodes{v.db}, c.Root, c.RootNode, func(id merkle.NodeID, _ merkle.Hash) (bool, error) {
		return seen.add(id), nil
	})
}

// seenNodes records and counts the distinct state nodes that are read through it.
type seenNodes struct {
	dbNodes
	seen  idSet
	count uint64
}

func (n *seenNodes) Node(id merkle.NodeID) ([]byte, error) {
	if n.seen.add(id) {
		n.count++
	}
	return n.dbNodes.Node(id)
}

// idSet is a set of node ids, stored as a paged bitmap because most ids are close together.
type idSet map[merkle.NodeID]*[512]uint64

// add adds id and reports whether it is new.
func (s idSet) add(id merkle.NodeID) bool {
	const page = 512 * 64
	p := s[id/page]
	if p == nil {
		p = new([512]uint64)
		s[id/page] = p
	}
	word, bit := &p[id%page/64], uint64(1)<<(id%64)
	if *word&bit != 0 {
		return false
	}
	*word |= bit
	return true
}

// checkRetiredNodes checks that the number of stored state nodes equals the number in the latest checkpoint plus the
// number listed as retired.
func (v *verifier) checkRetiredNodes(c Checkpoint) (err error) {
	it, err := v.db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{spaceRetired},
		UpperBound: seqKey(spaceRetired, c.Seq+1),
	})
	if err != nil {
		return fmt.Errorf("verify retired nodes: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for more := it.First(); more; more = it.Next() {
		ids, err := decodeIDs(it.Value())
		if err != nil {
			v.rep.addProblem(corrupt("verify retired nodes", c.Height, "key %x: %w", it.Key(), err))
		}
		v.rep.StaleNodes += uint64(len(ids))
	}
	stored, err := countKeys(v.db, []byte{spaceNode}, seqKey(spaceNode, uint64(c.NextNode)))
	if err == nil && stored != v.rep.StateNodes+v.rep.StaleNodes {
		v.rep.addProblem(corrupt("verify retired nodes", c.Height,
			"%d state nodes are stored, but %d are in use and %d are listed as retired",
			stored, v.rep.StateNodes, v.rep.StaleNodes))
	}
	if err := errors.Join(err, it.Error()); err != nil {
		return v.reportIfCorrupt("verify retired nodes", err)
	}
	return nil
}

// dbNodes reads state nodes from a database without a Store.
type dbNodes struct{ db pebble.Reader }

func (n dbNodes) Node(id merkle.NodeID) ([]byte, error) {
	return get(n.db, opReadNode, seqKey(spaceNode, uint64(id)))
}
