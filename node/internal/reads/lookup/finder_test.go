package lookup

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// pruned returns a member's store that has only the blocks from base on.
func pruned(t *testing.T, blocks []*block.Block, base block.Height) *blockstore.Store {
	t.Helper()
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	storetest.Write(t, s, blockstore.Batch{Synced: new(uint64(1))})
	storetest.Prune(t, s, base)
	return s
}

// TestRemoteReceipt verifies that a transaction that is not in the local blocks is looked up on the other members. If
// too few of them respond to rule it out, the result is an error rather than "not found".
func TestRemoteReceipt(t *testing.T) {
	blocks := storetest.Chain(8)
	s := pruned(t, blocks, 5)
	tx, here := blocks[2].Txs[0].Hash(), blocks[6].Txs[0].Hash()
	found := peerapi.ReceiptResponse{
		Found:   true,
		Receipt: api.Receipt{Hash: tx, Height: 2, BlockHash: blocks[2].Hash()},
	}
	all, behind, cut := searched(1, 8), searched(1, 3), searched(4, 9)
	for name, test := range map[string]struct {
		responses responses // members without an entry do not respond
		want      bool
		err       error
	}{
		"found":               {responses{"node2": cut, "node3": found}, true, nil},
		"found by the last":   {responses{"node3": found}, true, nil},
		"nowhere":             {responses{"node3": all}, false, nil},
		"pruned everywhere":   {responses{"node2": cut, "node3": cut}, false, ErrReceiptGone},
		"one does not reply":  {responses{"node2": cut}, false, ErrHistoryUnavailable},
		"searched in parts":   {responses{"node2": cut, "node3": behind}, false, nil},
		"one is behind a gap": {responses{"node2": cut, "node3": searched(1, 2)}, false, ErrReceiptGone},
		"nobody replies":      {nil, false, ErrHistoryUnavailable},
	} {
		h := newFakeNode(s, blocks).history(twoMembers(test.responses))
		rec, ok, err := h.Receipt(t.Context(), tx)
		if ok != test.want || !errors.Is(err, test.err) || ok && rec != found.Receipt {
			t.Errorf("%s: %+v, %v, %v", name, rec, ok, err)
		}
		if rec, ok, err := h.Receipt(t.Context(), here); err != nil || !ok || rec.Height != 6 {
			t.Errorf("%s: of this node: %+v, %v, %v", name, rec, ok, err)
		}
		if a, err := h.ServeReceipt(t.Context(), peerapi.ReceiptQuery{Tx: tx}); err != nil || a.Found || a.Base != 5 || a.Height != 8 {
			t.Errorf("%s: another member is told %+v, %v", name, a, err)
		}
	}
}

// TestRemoteBlock verifies that a locally pruned block is fetched from a peer, if the node has peers.
func TestRemoteBlock(t *testing.T) {
	blocks := storetest.Chain(8)
	s := pruned(t, blocks, 5)
	w := newFakeNode(s, blocks)
	var fetchErr error
	w.fetch = func(_ context.Context, h block.Height) (block.Final, error) {
		return storetest.Final(blocks[h]), fetchErr
	}
	others := &members{ids: []string{"node2"}}
	h := w.history(others)
	for height := block.Height(1); height <= 8; height++ {
		if f, err := h.Final(t.Context(), height); err != nil || f.Block.Hash() != blocks[height].Hash() {
			t.Errorf("block %d: %v", height, err)
		}
	}
	fetchErr = errNoPeer
	h = w.history(others) // with an empty cache
	if _, err := h.Final(t.Context(), 2); !errors.Is(err, ErrHistoryUnavailable) ||
		!isUnavailable(h.ClientError(err)) {
		t.Errorf("no peer has it: %v", err)
	}
	others.ids = nil
	if _, err := h.Final(t.Context(), 2); !errors.Is(err, blockstore.ErrPruned) {
		t.Errorf("a single node: %v", err)
	}
}

// TestEvents verifies that events are read locally if possible, and otherwise from a peer's copy of the block.
func TestEvents(t *testing.T) {
	blocks := storetest.Chain(10)
	s := pruned(t, blocks[:9], 5)
	for name, test := range map[string]struct {
		height   block.Height
		fetchErr error
		want     error
	}{
		"stored here":                 {6, errNoPeer, nil},
		"stored here, without events": {7, errNoPeer, nil},
		"pruned here":                 {2, nil, nil},
		"pruned here, without events": {3, nil, nil},
		"not final here yet":          {10, nil, nil},
		"not final on any peer":       {10, blockstore.ErrNotFound, ErrHistoryUnavailable},
		"pruned everywhere":           {2, blockstore.ErrNotFound, blockstore.ErrPruned},
		"no peer responds":            {2, errNoPeer, ErrHistoryUnavailable},
	} {
		n := newFakeNode(s, blocks[:9])
		n.fetch = func(_ context.Context, h block.Height) (block.Final, error) {
			return storetest.Final(blocks[h]), test.fetchErr
		}
		h := n.history(twoMembers(responses{"node2": searched(5, 8), "node3": searched(5, 8)}))
		got, err := h.Events(t.Context(), test.height)
		if !errors.Is(err, test.want) || err == nil && !reflect.DeepEqual(got, storetest.Events(blocks[test.height])) {
			t.Errorf("%s: got %+v, %v, want error %v", name, got, err, test.want)
		}
	}
}

// TestCorruptEventsComeFromAPeer verifies that a lost record is never mistaken for a block without events.
func TestCorruptEventsComeFromAPeer(t *testing.T) {
	blocks, fs := storetest.Chain(3), vfs.NewMem()
	s := storetest.Open(t, fs)
	storetest.WriteChain(t, s, blocks)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	storetest.Edit(t, fs, storetest.Dir, func(db *pebble.DB) error {
		return db.DeleteRange([]byte("e"), []byte("f"), pebble.Sync) // all events
	})
	n := newFakeNode(storetest.Open(t, fs), blocks)
	h := n.history(twoMembers(nil))
	if got, err := h.Events(t.Context(), 2); err != nil || !reflect.DeepEqual(got, storetest.Events(blocks[2])) {
		t.Errorf("with a peer: %+v, %v", got, err)
	}
	n.fetch = func(context.Context, block.Height) (block.Final, error) { return block.Final{}, errNoPeer }
	if got, err := h.Events(t.Context(), 2); !isUnavailable(err) {
		t.Errorf("without a peer: %+v, %v", got, err)
	}
}

var errNoPeer = errors.New("no peer is connected")

func isUnavailable(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Code == api.CodeUnavailable
}

// fakeNode provides a Finder with the local chain, and with peers that serve all blocks. Tests can replace fetch.
type fakeNode struct {
	*blockstore.Store
	height block.Height
	fetch  func(context.Context, block.Height) (block.Final, error)
}

func newFakeNode(s *blockstore.Store, blocks []*block.Block) *fakeNode {
	return &fakeNode{
		Store: s, height: block.Height(len(blocks) - 1),
		fetch: func(_ context.Context, h block.Height) (block.Final, error) { return storetest.Final(blocks[h]), nil },
	}
}

func (n *fakeNode) history(others Remote) *Finder {
	r := repair.New(repair.Config{Store: n.Store})
	r.Connect(n, n)
	return NewFinder(Config{Store: n.Store, Chain: n, Repairer: r, Remote: others, Blocks: n})
}

func (n *fakeNode) Height() block.Height       { return n.height }
func (n *fakeNode) StoredHeight() block.Height { return n.height }
func (*fakeNode) Signers() block.Signers       { return block.Signers{} }

func (n *fakeNode) BlockAt(h block.Height) (*block.Block, error) { return n.Store.Block(h) }

func (n *fakeNode) Events(h block.Height) (*block.Events, error) {
	if h > n.height {
		return nil, blockstore.ErrNotFinal
	}
	return n.Store.Events(h)
}

func (n *fakeNode) Receipt(tx block.Hash) (api.Receipt, bool, error) {
	height, index, ok, err := n.Lookup(tx)
	return api.Receipt{Hash: tx, Height: height, Index: index}, ok, err
}

func (n *fakeNode) Block(ctx context.Context, h block.Height) (block.Final, error) {
	return n.fetch(ctx, h)
}

func (n *fakeNode) FetchBlockHedged(ctx context.Context, h block.Height) (block.Final, error) {
	return n.fetch(ctx, h)
}

// members simulates the other members. A member without an entry in receipts does not respond.
type members struct {
	ids      []string
	receipts responses
}

func (m *members) IDs() []string { return m.ids }

func (m *members) Receipt(_ context.Context, id string, _ peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error) {
	if a, ok := m.receipts[id]; ok {
		return a, nil
	}
	return peerapi.ReceiptResponse{}, errNoPeer
}

func (m *members) Extent(ctx context.Context, id string, _ block.Height) (peerapi.Extent, error) {
	a, err := m.Receipt(ctx, id, peerapi.ReceiptQuery{})
	return a.Extent, err
}
