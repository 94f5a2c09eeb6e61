package statemachine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/parallel"
)

// writeSetVersion is the first byte of an encoded write set. reference/formats.md specifies the layout.
const writeSetVersion = 1

// freezeFlagOffset is the position of the byte that marks a block whose state is due for a checkpoint. A restart reads
// the mark, because it cannot tell from merged write sets after which block the new state reached its memory limit.
const freezeFlagOffset = 1

var errWriteSet = errors.New("the stored result does not reproduce the state of its block")

// encodeWriteSet encodes the state changes made by a block. freeze marks a block whose state is due for a
// checkpoint.
func encodeWriteSet(changes []merkle.Change, freeze bool) []byte {
	size := 2
	for _, c := range changes {
		size += 2 + len(c.Key) + 3 + len(c.Value)
	}
	buf := append(make([]byte, 0, size), writeSetVersion, 0)
	if freeze {
		buf[freezeFlagOffset] = 1
	}
	for _, c := range changes {
		buf = append(binary.AppendUvarint(buf, uint64(len(c.Key))), c.Key...)
		if c.Delete {
			buf = append(buf, 0)
		} else {
			buf = append(binary.AppendUvarint(buf, uint64(len(c.Value))+1), c.Value...)
		}
	}
	return buf
}

// decodeWriteSet decodes the output of encodeWriteSet. The changes share memory with data.
func decodeWriteSet(data []byte) (changes []merkle.Change, freeze bool, err error) {
	if len(data) < 2 || data[0] != writeSetVersion || data[freezeFlagOffset] > 1 {
		return nil, false, errWriteSet
	}
	freeze = data[freezeFlagOffset] == 1
	for data = data[2:]; len(data) > 0; {
		var c merkle.Change
		size, n := binary.Uvarint(data)
		if n <= 0 || size == 0 || size > uint64(min(len(data)-n, merkle.MaxKeyBytes)) {
			return nil, false, errWriteSet
		}
		c.Key, data = data[n:][:size], data[n:][size:]
		size, n = binary.Uvarint(data)
		if n <= 0 || size > uint64(min(len(data)-n, merkle.MaxValueBytes))+1 {
			return nil, false, errWriteSet
		}
		data = data[n:]
		if c.Delete = size == 0; !c.Delete {
			c.Value, data = data[:size-1], data[size-1:]
		}
		changes = append(changes, c)
	}
	return changes, freeze, nil
}

// Result returns the block's write set and events, which [Executor.Restore] uses to rebuild the state. Both are nil
// for a state created by [LoadState].
func (s *State) Result() block.Result {
	return block.Result{Height: s.height, WriteSet: s.writeSet, Events: s.events}
}

// entryOverhead is the number of bytes charged for each written entry, in addition to its key and value. It accounts
// for the Merkle tree nodes, which take many times the space of a small entry.
const entryOverhead = 100

// ResultBytes estimates the storage used by the block's write set and events, excluding the block itself.
func (s *State) ResultBytes() int {
	size := len(s.writeSet) + s.changes*entryOverhead
	if s.events != nil {
		for _, e := range s.events.List {
			size += eventSize(e)
		}
	}
	return size
}

// intervalUpTo extends the checkpoint interval by the blocks after s, up to the block with the given height and time.
// resultBytes is the size of their write sets and events.
func (s *State) intervalUpTo(height block.Height, timeMs int64, resultBytes int) merkle.Interval {
	i := s.interval
	if s.tree.Frozen() {
		i = merkle.Interval{}
	}
	i.Height = uint64(height)
	i.Blocks += uint64(height - s.height)
	i.ElapsedMs += timeMs - s.timeMs
	i.ResultBytes += int64(resultBytes)
	return i
}

// resultStore provides the stored results of recent blocks. It is implemented by *blockstore.Store.
type resultStore interface {
	Result(h block.Height) (block.Result, error)
	// SignerRecord returns the height and hash of the latest final block.
	SignerRecord() (block.Height, block.Hash)
}

// Restore rebuilds the state after a block from this node's own store. It applies the block's stored result without
// calling the App (internals/execution.md A1). If that result is missing or corrupt, it falls back to [Executor.Apply]
// and sets executed. For a block that is already final on this node, it uses the faster [Executor.Replay] instead. It
// returns the same errors as Apply.
func (e *Executor) Restore(parent *State, b *block.Block, store resultStore) (next *State, executed bool, err error) {
	// This binary must not advance past its own code versions (internals/execution.md U3, U4).
	if !e.CanExecute(parent) {
		return nil, false, fmt.Errorf("restore block %d: %w: %q", b.Header.Height, ErrNoCode, parent.ChainVersion())
	}
	if r, err := store.Result(b.Header.Height); err == nil {
		if next, err := parent.withResult(b, r, e.workers); err == nil {
			return next, false, nil
		}
	}
	execute := e.Apply
	if final, _ := store.SignerRecord(); b.Header.Height <= final {
		execute = e.Replay
	}
	next, err = execute(parent, b) // if the parent state is corrupt, this reports that too
	return next, true, err
}

// chainStore provides this node's blocks, and the results of the recent ones. It is implemented by *blockstore.Store.
type chainStore interface {
	resultStore
	Block(h block.Height) (*block.Block, error)
}

// RestoreMerged fast-forwards parent through this node's stored blocks, up to height upTo at most. It merges their
// stored results, so that it hashes the tree once instead of once per block (internals/execution.md A1). It stops
// before a block whose state was due for a checkpoint, or whose result is missing or unreadable. The returned state has
// no [State.Result].
//
// If the merged state does not match the header of the last block, RestoreMerged returns parent. The caller can then
// use [Executor.Restore] to find the cause, block by block.
func (e *Executor) RestoreMerged(parent *State, upTo block.Height, store chainStore) *State {
	_, events, err := parent.LatestEvents()
	if err != nil || !e.CanExecute(parent) {
		return parent
	}
	changes, last, events, resultBytes := mergeResults(store, parent.height, upTo, events)
	if last == parent.height {
		return parent
	}
	b, err := store.Block(last)
	if err != nil || b.Header.ChainVersion != parent.ChainVersion() || b.Header.EventsHash != events {
		return parent
	}
	tree, err := parent.tree.UpdateWith(e.workers, changes)
	if err != nil || tree.Root() != b.Header.StateRoot {
		return parent
	}
	next := &State{height: last, blockHash: b.Hash(), timeMs: b.Header.TimeMs, tree: tree}
	next.interval = parent.intervalUpTo(last, next.timeMs, resultBytes)
	if next.params, err = readTreeParams(tree); err != nil {
		return parent
	}
	return next
}

// mergeResults merges the write sets of the blocks after height above, stopping where [Executor.RestoreMerged]
// describes. events is the events hash as of that height. It returns the merged changes, the height of the last merged
// block, the events hash as of that block, and the size of the merged results. Each block's events include the
// previous hash, so the returned hash covers all blocks in between.
func mergeResults(store resultStore, above, upTo block.Height, events block.Hash) (
	_ []merkle.Change, last block.Height, _ block.Hash, resultBytes int,
) {
	merged := map[string]merkle.Change{}
	for last = above; last < upTo; last++ {
		r, err := store.Result(last + 1)
		if err != nil || r.Events != nil && r.Events.Previous != events {
			break
		}
		changes, freeze, err := decodeWriteSet(r.WriteSet)
		if err != nil || freeze {
			break
		}
		for _, c := range changes {
			merged[string(c.Key)] = c
		}
		if r.Events != nil {
			events = r.Events.Hash()
		}
		resultBytes += len(r.WriteSet) + r.Events.Size()
	}
	return slices.Collect(maps.Values(merged)), last, events, resultBytes
}

// withResult applies the stored result r to s, and returns the state after b. It returns an error if the outcome does
// not match b.
func (s *State) withResult(b *block.Block, r block.Result, workers parallel.Workers) (*State, error) {
	changes, freeze, err := decodeWriteSet(r.WriteSet)
	if err != nil {
		return nil, err
	}
	tree, err := s.tree.UpdateWith(workers, changes)
	if err != nil {
		return nil, err
	}
	h := &b.Header
	if h.Parent != s.blockHash || tree.Root() != h.StateRoot || h.CheckEvents(r.Events) != nil {
		return nil, errWriteSet
	}
	interval := s.intervalUpTo(h.Height, h.TimeMs, len(r.WriteSet)+r.Events.Size())
	if tree = tree.FreezeIfDue(interval); freeze {
		tree = tree.Freeze()
	}
	next := &State{
		height: h.Height, blockHash: b.Hash(), timeMs: h.TimeMs, tree: tree, events: r.Events, writeSet: r.WriteSet,
		changes: len(changes), interval: interval,
	}
	next.params, err = readTreeParams(tree)
	return next, err
}
