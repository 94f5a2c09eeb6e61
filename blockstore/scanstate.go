package blockstore

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/merkle"
)

const (
	// scanStepBytes is roughly how many bytes a state scan reads between two pauses.
	scanStepBytes = 256 << 10
	// Iterators bypass the Bloom filters, on which lookups depend, so a scan also looks up one in lookupInterval nodes.
	// A sample is enough, because one checksum covers the whole filter of a table file.
	lookupInterval = 1024
	// lookupBytes is roughly how many bytes a scan can read sequentially for the cost of one lookup.
	lookupBytes = 512
)

var errUnbalanced = errors.New("the stored state nodes do not match the references to them")

// ScanState returns nil if every state node of checkpoint c is intact. It is much cheaper than [Store.WalkState],
// because it reads the nodes in storage order; see [merkle.Tally]. An error does not prove that c is corrupt, since it
// may be caused by a node that c does not use. [Store.WalkState] decides that, and identifies the node.
//
// ScanState regularly calls pause with the approximate number of bytes read since the previous call, and stops if pause
// returns an error. It reads from a database snapshot, so checkpoints and pruning may continue, but deleted data stays
// on disk until it returns. Its memory use does not depend on the size of the state.
func (s *Store) ScanState(c Checkpoint, pause func(size int) error) (err error) {
	sc := stateScan{snapshot: s.db.NewSnapshot(), tally: merkle.NewTally(c.Root, c.RootNode), pause: pause}
	defer func() { err = errors.Join(err, sc.snapshot.Close()) }()
	if err := sc.each(seqKey(spaceNode, 0), seqKey(spaceNode, uint64(c.NextNode)), sc.addNode); err != nil {
		return err
	}
	// Each of these nodes either belongs to c, or is listed once as retired.
	if err := sc.each([]byte{spaceRetired}, seqKey(spaceRetired, c.Seq+1), sc.removeRetired); err != nil {
		return err
	}
	if !sc.tally.Balanced() {
		return errUnbalanced
	}
	return nil
}

// stateScan holds the state of one [Store.ScanState] call.
type stateScan struct {
	snapshot *pebble.Snapshot
	tally    *merkle.Tally
	pause    func(size int) error
	nodes    uint64 // number of nodes added
	size     int    // bytes read since the last pause
}

// each calls visit for the records in the key range [from, to), and pauses after every step.
func (sc *stateScan) each(from, to []byte, visit func(key, rec []byte) error) (err error) {
	for from != nil {
		if from, err = sc.step(from, to, visit); err != nil {
			return err
		}
		if err := sc.pause(sc.size); err != nil {
			return err
		}
		sc.size = 0
	}
	return nil
}

// step visits about [scanStepBytes] of records, and returns the next key, or nil at the end of the range. Each step
// uses a new iterator, because an open iterator pins memtables and table files.
func (sc *stateScan) step(from, to []byte, visit func(key, rec []byte) error) (next []byte, err error) {
	it, err := sc.snapshot.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for more := it.First(); more; more = it.Next() {
		if sc.size >= scanStepBytes {
			return bytes.Clone(it.Key()), nil
		}
		rec, err := it.ValueAndErr()
		if err != nil {
			return nil, err
		}
		sc.size += len(it.Key()) + len(rec)
		if err := visit(it.Key(), rec); err != nil {
			return nil, err
		}
	}
	return nil, it.Error()
}

func (sc *stateScan) addNode(key, rec []byte) error {
	if len(key) != 9 {
		return errMalformedRecord
	}
	id := merkle.NodeID(binary.BigEndian.Uint64(key[1:]))
	if sc.nodes%lookupInterval == 0 {
		if _, err := sc.lookUp(id); err != nil {
			return err
		}
	}
	sc.nodes++
	return sc.tally.Add(id, rec)
}

// removeRetired removes the listed nodes from the tally. Skipping them in [stateScan.addNode] would save the lookups,
// but would keep all of their ids in memory, and a snapshot install can retire an entire state.
func (sc *stateScan) removeRetired(_, list []byte) error {
	ids, err := decodeIDs(list)
	if err != nil {
		return err
	}
	for _, id := range ids {
		rec, err := sc.lookUp(id)
		if err != nil {
			return err
		}
		if err := sc.tally.Remove(id, rec); err != nil {
			return err
		}
	}
	return nil
}

func (sc *stateScan) lookUp(id merkle.NodeID) ([]byte, error) {
	rec, err := dbNodes{sc.snapshot}.Node(id)
	sc.size += max(len(rec), lookupBytes)
	return rec, err
}
