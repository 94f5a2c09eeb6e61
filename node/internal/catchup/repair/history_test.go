package repair

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/storetest"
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
		h := NewHistory(&members{ids: []string{"node2", "node3"}, receipts: test.responses},
			newFakeNode(s, blocks).repairer())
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
	h := NewHistory(others, w.repairer())
	for height := block.Height(1); height <= 8; height++ {
		if f, err := h.Final(t.Context(), height); err != nil || f.Block.Hash() != blocks[height].Hash() {
			t.Errorf("block %d: %v", height, err)
		}
	}
	fetchErr = errNoPeer
	if _, err := h.Final(t.Context(), 2); !errors.Is(err, ErrHistoryUnavailable) ||
		!isUnavailable(w.repairer().ClientError(err)) {
		t.Errorf("no peer has it: %v", err)
	}
	others.ids = nil
	if _, err := h.Final(t.Context(), 2); !errors.Is(err, blockstore.ErrPruned) {
		t.Errorf("a single node: %v", err)
	}
}

// TestRemoteEvents verifies that events that are missing locally are fetched from any member that has them. They are
// reported as gone only if every member says that it lacks them.
func TestRemoteEvents(t *testing.T) {
	blocks := storetest.Chain(2)
	s := storetest.Open(t, vfs.NewMem())
	some := &block.Events{Height: 1}
	for name, test := range map[string]struct {
		local     error
		responses map[string]error // nil means that the member returns some
		want      *block.Events
		err       error
	}{
		"here":         {want: some},
		"damaged here": {local: errNoPeer, err: errNoPeer},
		"the second has it": {
			local: blockstore.ErrNoEvents, responses: map[string]error{"node2": errNoPeer, "node3": nil},
			want: some,
		},
		"pruned here":        {local: blockstore.ErrPruned, responses: map[string]error{"node2": nil}, want: some},
		"not final here yet": {local: blockstore.ErrNotFinal, responses: map[string]error{"node2": nil}, want: some},
		"gone everywhere": {
			local:     blockstore.ErrPruned,
			responses: map[string]error{"node2": blockstore.ErrNoEvents, "node3": blockstore.ErrNoEvents},
			err:       ErrEventsGone,
		},
		"not imported yet": {
			local:     blockstore.ErrNoEvents,
			responses: map[string]error{"node2": blockstore.ErrNoEvents, "node3": blockstore.ErrNoEvents},
			err:       ErrEventsGone,
		},
		"one does not reply": {
			local:     blockstore.ErrPruned,
			responses: map[string]error{"node2": errNoPeer, "node3": blockstore.ErrNoEvents}, err: ErrHistoryUnavailable,
		},
	} {
		resp := func(err error) (*block.Events, error) {
			if err != nil {
				return nil, err
			}
			return some, nil
		}
		w := newFakeNode(s, blocks)
		w.events = func() (*block.Events, error) { return resp(test.local) }
		h := NewHistory(&members{
			ids:      []string{"node2", "node3"},
			receipts: responses{"node2": searched(1, 2), "node3": searched(1, 2)},
			events:   func(id string) (*block.Events, error) { return resp(test.responses[id]) },
		}, w.repairer())
		if got, err := h.Events(t.Context(), 1); got != test.want || !errors.Is(err, test.err) {
			t.Errorf("%s: %+v %v", name, got, err)
		}
	}
}

// members simulates the other members. A member without an entry in receipts does not respond.
type members struct {
	ids      []string
	receipts responses
	events   func(id string) (*block.Events, error)
}

func (m *members) IDs() []string { return m.ids }

func (m *members) Receipt(_ context.Context, id string, _ peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error) {
	if a, ok := m.receipts[id]; ok {
		return a, nil
	}
	return peerapi.ReceiptResponse{}, errNoPeer
}

func (m *members) Events(_ context.Context, id string, _ block.Height) (*block.Events, error) {
	return m.events(id)
}

func (m *members) Extent(ctx context.Context, id string, _ block.Height) (peerapi.Extent, error) {
	a, err := m.Receipt(ctx, id, peerapi.ReceiptQuery{})
	return a.Extent, err
}
