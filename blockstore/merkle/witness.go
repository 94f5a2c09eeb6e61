package merkle

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
)

var (
	// ErrNotInWitness is returned when a map on a [Witness] needs a node that the witness lacks.
	ErrNotInWitness = errors.New("this part of the state is not in the witness")
	// ErrWitnessSize is returned when the nodes of a [Witness] exceed its limit.
	ErrWitnessSize = errors.New("the witness is too large")
)

// WitnessRoot is the id of the root node in a [Witness], for [Load].
const WitnessRoot NodeID = 1 << 40

// Witness is a part of a map: the nodes that some reads have touched. They prove the results of these reads, ranges
// included, to anyone who knows the root. It is a [NodeStore], and safe for concurrent use.
//
// [Record] makes a witness that grows with the reads of a map that is loaded from it. [NewWitness] makes one of the
// recorded nodes, on which the same reads give the same results.
type Witness struct {
	source *Map // nil if no node can be added

	mu     sync.Mutex
	room   int // bytes that may still be added
	nodes  map[Hash][]byte
	places map[NodeID]*witnessPlace
}

// witnessPlace is a node that a parent has named.
type witnessPlace struct {
	hash   Hash
	pos    []byte
	stored []byte // nil until the node is read
}

// Record returns a witness that takes its nodes from m, up to maxBytes of them.
func Record(m *Map, maxBytes int) *Witness {
	w := NewWitness(m.Root(), nil)
	w.source = m
	w.room = maxBytes
	return w
}

// NewWitness returns the witness with these nodes of the map with this root. A node of any other map is never used.
func NewWitness(root Hash, nodes [][]byte) *Witness {
	w := &Witness{nodes: map[Hash][]byte{}, places: map[NodeID]*witnessPlace{WitnessRoot: {hash: root}}}
	for _, enc := range nodes {
		w.nodes[HashNode(enc)] = enc
	}
	return w
}

// Nodes returns the encoded nodes, sorted. The caller must not modify them.
func (w *Witness) Nodes() [][]byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.SortedFunc(maps.Values(w.nodes), bytes.Compare)
}

// Node implements [NodeStore]. It numbers the children of a node when the node is first read. It returns
// [ErrNotInWitness], [ErrWitnessSize], or an error of the recorded map.
func (w *Witness) Node(id NodeID) ([]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.places[id]
	if p == nil {
		return nil, ErrNotInWitness
	}
	if p.stored != nil {
		return p.stored, nil
	}
	enc, err := w.encoded(p)
	if err != nil {
		return nil, err
	}
	header, err := ReadNode(enc, len(p.pos))
	if err != nil {
		return nil, fmt.Errorf("node of a witness: %w", err)
	}
	children := make([]NodeID, len(header.Children))
	for i, c := range header.Children {
		children[i] = WitnessRoot - NodeID(len(w.places))
		w.places[children[i]] = &witnessPlace{hash: c.Hash, pos: header.Below(p.pos, c)}
	}
	p.stored = AppendStored(nil, enc, id, children)
	return p.stored, nil
}

// encoded returns the bytes of a node, and records them.
func (w *Witness) encoded(p *witnessPlace) ([]byte, error) {
	if enc, ok := w.nodes[p.hash]; ok {
		return enc, nil
	}
	if w.source == nil {
		return nil, ErrNotInWitness
	}
	enc, err := w.source.NodeAt(p.pos)
	if err != nil {
		return nil, err
	}
	if w.room -= len(enc); w.room < 0 {
		return nil, ErrWitnessSize
	}
	w.nodes[p.hash] = bytes.Clone(enc)
	return enc, nil
}
