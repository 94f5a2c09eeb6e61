package blockstore

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// SubtreeWriter writes one subtree of a state snapshot. It is not safe for concurrent use.
type SubtreeWriter struct {
	t       *SnapshotWriter
	pos     []byte
	hash    merkle.Hash
	nested  bool // see [subtreeRecord]
	idRange uint64
	next    merkle.NodeID  // next node id to assign; 0 until the first node is written
	pending []wantedNode   // stack of nodes still to be added, with the next node on top
	open    []*pendingNode // nodes whose children are not all written yet, root first
	root    merkle.NodeID
	w       *backgroundWrite
	size    int
}

type wantedNode struct {
	pos  []byte
	hash merkle.Hash
}

// pendingNode is an inner node that cannot be written until all of its children have been assigned ids.
type pendingNode struct {
	enc  []byte
	want int
	ids  []merkle.NodeID
}

// NextNeeded returns the position and hash of the next node to add, in pre-order. It returns false when the subtree is
// complete.
func (p *SubtreeWriter) NextNeeded() (pos []byte, hash merkle.Hash, ok bool) {
	if len(p.pending) == 0 {
		return nil, merkle.Hash{}, false
	}
	w := p.pending[len(p.pending)-1]
	return w.pos, w.hash, true
}

// Add adds the encoded node that [SubtreeWriter.NextNeeded] asked for. If enc is any other node, it returns
// [ErrWrongNode] and changes nothing.
func (p *SubtreeWriter) Add(enc []byte) error {
	pos, hash, ok := p.NextNeeded()
	if !ok || merkle.HashNode(enc) != hash {
		return ErrWrongNode
	}
	node, err := merkle.ReadNode(enc, len(pos))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrWrongNode, err)
	}
	p.pending = p.pending[:len(p.pending)-1]
	if len(node.Children) == 0 { // fast path: most nodes are leaves, which can be written immediately
		id, err := p.put(&pendingNode{enc: enc})
		if err != nil {
			return err
		}
		p.addChildID(id)
		return p.writeCompleteNodes()
	}
	for _, k := range slices.Backward(node.Children) {
		p.pending = append(p.pending, wantedNode{node.Below(pos, k), k.Hash})
	}
	p.open = append(p.open, &pendingNode{enc: bytes.Clone(enc), want: len(node.Children)})
	return p.writeCompleteNodes()
}

// Link supplies the node that [SubtreeWriter.NextNeeded] asked for by referring to a subtree that is already stored. id
// must come from [SnapshotWriter.Find], or from [SubtreeWriter.Commit] on another SubtreeWriter.
func (p *SubtreeWriter) Link(id merkle.NodeID) error {
	_, _, ok := p.NextNeeded()
	invariant(ok && id > 0, "link to node %d at a position where no node is expected", id)
	p.pending = p.pending[:len(p.pending)-1]
	p.nested = p.nested || id >= p.t.base
	p.addChildID(id)
	return p.writeCompleteNodes()
}

func (p *SubtreeWriter) addChildID(id merkle.NodeID) {
	if len(p.open) == 0 {
		p.root = id
		return
	}
	top := p.open[len(p.open)-1]
	top.ids = append(top.ids, id)
}

// writeCompleteNodes writes the nodes whose children all have ids.
func (p *SubtreeWriter) writeCompleteNodes() error {
	for len(p.open) > 0 {
		top := p.open[len(p.open)-1]
		if len(top.ids) < top.want {
			return nil
		}
		p.open = p.open[:len(p.open)-1]
		id, err := p.put(top)
		if err != nil {
			return err
		}
		p.addChildID(id)
	}
	return nil
}

// put writes one node and returns its id.
func (p *SubtreeWriter) put(f *pendingNode) (merkle.NodeID, error) {
	if p.next == 0 {
		p.t.mu.Lock()
		p.idRange = p.t.nextRange
		p.t.nextRange++
		p.t.mu.Unlock()
		p.next, p.w = p.t.rangeStart(p.idRange), &backgroundWrite{}
	}
	id := p.next
	invariant(id < p.t.rangeStart(p.idRange+1), "a subtree of more than %d nodes", uint64(1)<<idRangeBits)
	p.next++
	rec := merkle.AppendStored(make([]byte, 0, len(f.enc)+4*len(f.ids)), f.enc, id, f.ids)
	p.w.set = append(p.w.set, keyValue{seqKey(spaceNode, uint64(id)), rec})
	p.size += len(rec) + 9
	if p.size < p.t.s.writeChunkBytes {
		return id, nil
	}
	full, size := p.w, p.size
	p.w, p.size = &backgroundWrite{}, 0
	return id, p.t.write(full, size)
}

// Commit records the complete subtree and returns the id of its root. It replaces the record of an older subtree at the
// same position.
func (p *SubtreeWriter) Commit() (merkle.NodeID, error) {
	invariant(len(p.pending) == 0 && len(p.open) == 0 && p.root > 0, "commit of an incomplete subtree")
	if p.next == 0 {
		return p.root, nil // the whole subtree was linked, so there is nothing to record
	}
	old, ok, err := p.t.findRecord(p.pos)
	if err != nil {
		return 0, err
	}
	if ok {
		p.w.clear = append(p.w.clear, p.t.rangeBounds(old.idRange))
	}
	r := subtreeRecord{hash: p.hash, idRange: p.idRange, id: p.root, nested: p.nested}
	p.w.set = append(p.w.set, keyValue{subtreeKey(p.pos), r.encode()})
	if err := p.t.write(p.w, p.size); err != nil {
		return 0, fmt.Errorf("record subtree: %w", err)
	}
	p.t.markChecked(p.pos)
	return p.root, nil
}

// Abort deletes all nodes written by this SubtreeWriter.
func (p *SubtreeWriter) Abort() error {
	if p.next == 0 {
		return nil
	}
	p.next, p.w = 0, nil
	return p.t.writeBackground(&backgroundWrite{clear: [][2][]byte{p.t.rangeBounds(p.idRange)}}, false)
}
