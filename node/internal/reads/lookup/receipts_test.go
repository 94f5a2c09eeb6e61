package lookup

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

type responses = map[string]peerapi.ReceiptResponse

// searched returns the response of a member that has not found a transaction in the blocks from base to height.
func searched(base, height block.Height, detached ...block.HeightRange) peerapi.ReceiptResponse {
	return peerapi.ReceiptResponse{Extent: peerapi.Extent{Base: base, Height: height, Detached: detached}}
}

func heights(first, last block.Height) block.HeightRange {
	return block.HeightRange{From: first, To: last}
}

// twoMembers returns members that give the listed responses.
func twoMembers(a responses) *members { return &members{ids: []string{"node2", "node3"}, receipts: a} }

// nonceAt returns the nonce that block h of a nonceChain consumes.
func nonceAt(h block.Height) statemachine.AccountNonce {
	return statemachine.AccountNonce{Account: chain.PublicKey{2}, Nonce: 100 + uint64(h)}
}

// nonceChain is like storetest.Chain, but its transactions have nonces. All blocks have the same size.
func nonceChain(n int) []*block.Block {
	blocks := storetest.Chain(n)
	for i := 1; i <= n; i++ {
		header, nonce := blocks[i].Header, nonceAt(block.Height(i))
		header.Parent = blocks[i-1].Hash()
		blocks[i] = block.New(header, []*block.Tx{block.SignTx(storetest.Key(2), fmt.Appendf(nil,
			`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[{"type":"pay"}]}`, nonce.Account, nonce.Nonce))})
	}
	return blocks
}

// TestLookupsAcrossGaps verifies that lookups of a receipt, a block and events fail with a retryable error exactly as
// long as some member may hold block 2. This node serves only block 9.
func TestLookupsAcrossGaps(t *testing.T) {
	blocks := storetest.Chain(9)
	withoutDetached, withDetached := pruned(t, blocks, 9), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, withDetached, blocks[:4])
	storetest.Install(t, withDetached, blocks[9])
	if h, _, found, err := withDetached.Lookup(blocks[2].Txs[0].Hash()); h != 2 || found || err != nil {
		t.Fatalf("the store must hide a detached receipt, but report its height: %d, %v, %v", h, found, err)
	}
	tip := searched(9, 9)
	for name, test := range map[string]struct {
		store     *blockstore.Store
		responses responses
		retry     bool
	}{
		"pruned everywhere":            {withoutDetached, responses{"node2": tip, "node3": searched(3, 9)}, false},
		"a member is silent":           {withoutDetached, responses{"node2": tip}, true},
		"our range can link":           {withDetached, responses{"node2": tip, "node3": searched(4, 9)}, true},
		"our range cannot link":        {withDetached, responses{"node2": tip, "node3": searched(5, 9)}, false},
		"a member's range can link":    {withoutDetached, responses{"node2": searched(9, 9, heights(1, 3)), "node3": searched(4, 9)}, true},
		"a member's range cannot link": {withoutDetached, responses{"node2": searched(9, 9, heights(1, 3)), "node3": searched(5, 9)}, false},
		"ranges link in turn":          {withDetached, responses{"node2": searched(9, 9, heights(4, 6)), "node3": searched(7, 9)}, true},
		"the range is served already":  {withoutDetached, responses{"node2": searched(9, 9, heights(4, 6)), "node3": searched(4, 9)}, false},
	} {
		w := newFakeNode(test.store, blocks)
		w.fetch = func(context.Context, block.Height) (block.Final, error) { return block.Final{}, blockstore.ErrNotFound }
		h := w.history(twoMembers(test.responses))
		check := func(what string, err, want error) {
			if test.retry {
				want = ErrHistoryUnavailable
			}
			if !errors.Is(err, want) {
				t.Errorf("%s: %s: got %v, want %v", name, what, err, want)
			}
		}
		_, _, err := h.Receipt(t.Context(), blocks[2].Txs[0].Hash())
		check("receipt", err, ErrReceiptGone)
		_, err = h.Final(t.Context(), 2)
		check("block", err, blockstore.ErrPruned)
		_, err = h.Events(t.Context(), 2)
		check("events", err, blockstore.ErrPruned)
	}

	// A replica accepts the verdict of a single processor, unless it holds a range that the processors do not know.
	upstream := searched(4, 9)
	upstream.QueriedPeers = true
	for s, want := range map[*blockstore.Store]error{withoutDetached: ErrReceiptGone, withDetached: ErrHistoryUnavailable} {
		h := newFakeNode(s, blocks).history(twoMembers(responses{"node2": upstream}))
		if _, _, err := h.Receipt(t.Context(), blocks[2].Txs[0].Hash()); !errors.Is(err, want) {
			t.Errorf("replica with detached ranges %v: got %v, want %v", s.DetachedRanges(), err, want)
		}
	}
}

// TestUsedNonceNeedsProof verifies when a node with blocks 6 to 9 concludes that a transaction is in no block.
func TestUsedNonceNeedsProof(t *testing.T) {
	blocks := nonceChain(9)
	s := pruned(t, blocks, 6)
	same, conflict := searched(6, 9), searched(2, 9)
	conflict.Conflict = true
	for name, test := range map[string]struct {
		usedAt, unusedAt block.Height
		responses        responses
		want             error
	}{
		"conflict in the latest block":  {9, 0, nil, nil},
		"conflict in the oldest block":  {6, 0, nil, nil},
		"conflict on a member":          {3, 0, responses{"node2": conflict}, nil},
		"used in a pruned block":        {5, 0, responses{"node2": same, "node3": same}, ErrReceiptGone},
		"a member is silent":            {5, 0, responses{"node2": same}, ErrHistoryUnavailable},
		"searched since it was unused":  {3, 2, responses{"node2": searched(3, 5)}, nil},
		"the first block is missing":    {3, 2, responses{"node2": searched(4, 5), "node3": same}, ErrReceiptGone},
		"a block in between is missing": {5, 2, responses{"node2": searched(1, 4), "node3": same}, ErrReceiptGone},
		"detached blocks do not count":  {3, 0, responses{"node2": searched(9, 9, heights(1, 5)), "node3": same}, ErrHistoryUnavailable},
	} {
		h := newFakeNode(s, blocks).history(twoMembers(test.responses))
		_, found, err := h.ReceiptOfUsedNonce(t.Context(), block.Hash{1}, nonceAt(test.usedAt), test.unusedAt)
		if found || !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, %v, want %v", name, found, err, test.want)
		}
	}

	member := newFakeNode(s, blocks).history(&members{})
	for usedAt, want := range map[block.Height]bool{5: false, 6: true} {
		a, err := member.ServeReceipt(t.Context(), peerapi.ReceiptQuery{Tx: block.Hash{1}, Nonce: new(nonceAt(usedAt))})
		if err != nil || a.Conflict != want {
			t.Errorf("nonce used in block %d: another member receives %+v, %v", usedAt, a, err)
		}
	}

	// In the middle of an install, the store's base is above the final height 4, so the members must search up to it.
	for height, want := range map[block.Height]error{3: ErrHistoryUnavailable, 4: nil} {
		h := newFakeNode(s, blocks[:5]).history(twoMembers(responses{"node2": searched(1, height)}))
		if _, found, err := h.ReceiptOfUsedNonce(t.Context(), block.Hash{1}, nonceAt(4), 0); found || !errors.Is(err, want) {
			t.Errorf("searched up to block %d: got %v, %v, want %v", height, found, err, want)
		}
	}
}

// TestImportedChainProvesNothing verifies that a processor vouches for no blocks until it has joined the cluster.
func TestImportedChainProvesNothing(t *testing.T) {
	blocks, s := nonceChain(3), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	h := newFakeNode(s, blocks).history(&members{})
	if a, err := h.ServeReceipt(t.Context(), peerapi.ReceiptQuery{Tx: block.Hash{1}}); !errors.Is(err, errNotJoined) {
		t.Errorf("a member receives %+v, %v", a, err)
	}
	if _, _, err := h.ReceiptOfUsedNonce(t.Context(), block.Hash{1}, nonceAt(2), 0); !errors.Is(err, ErrHistoryUnavailable) {
		t.Errorf("a client receives %v", err)
	}
}

// faultyChain counts block reads, and injects faults.
type faultyChain struct {
	*fakeNode
	reads       int
	corrupt     block.Height
	nextReceipt func() (api.Receipt, bool, error) // replaces the next lookup
}

func (c *faultyChain) BlockAt(h block.Height) (*block.Block, error) {
	c.reads++
	if h == c.corrupt {
		return nil, &blockstore.CorruptionError{Op: "read block", Height: h, Err: errors.New("bad checksum")}
	}
	return c.fakeNode.BlockAt(h)
}

func (c *faultyChain) Receipt(tx block.Hash) (api.Receipt, bool, error) {
	if lookup := c.nextReceipt; lookup != nil {
		c.nextReceipt = nil
		return lookup()
	}
	return c.fakeNode.Receipt(tx)
}

// TestExecutedTransactionIsNeverDenied disturbs the search for the transaction in block 6.
func TestExecutedTransactionIsNeverDenied(t *testing.T) {
	blocks := nonceChain(9)
	c := &faultyChain{fakeNode: newFakeNode(pruned(t, blocks, 4), blocks)}
	h := NewFinder(Config{Store: c.Store, Chain: c, Repairer: repair.New(repair.Config{Store: c.Store}), Remote: &members{}})
	resend := func(fault string, unusedAt block.Height, want error) {
		t.Helper()
		_, found, err := h.ReceiptOfUsedNonce(t.Context(), blocks[6].Txs[0].Hash(), nonceAt(6), unusedAt)
		if found != (want == nil) || !errors.Is(err, want) {
			t.Errorf("%s: got %v, %v, want %v", fault, found, err, want)
		}
	}
	miss := func() (api.Receipt, bool, error) { return api.Receipt{}, false, nil }

	c.nextReceipt = func() (api.Receipt, bool, error) { return api.Receipt{Height: 6}, false, nil }
	resend("detached and linked during the lookup", 5, nil)
	c.nextReceipt = func() (api.Receipt, bool, error) { return api.Receipt{}, false, errors.New("corrupt entry") }
	resend("corrupt index", 5, ErrHistoryUnavailable)
	c.nextReceipt, c.corrupt = miss, 8
	resend("corrupt block", 0, ErrHistoryUnavailable)
	c.nextReceipt, c.corrupt = miss, 0
	resend("missing index entry", 0, ErrHistoryUnavailable)
	c.nextReceipt = func() (api.Receipt, bool, error) {
		if _, err := c.PruneBlocks(7); err != nil {
			t.Fatal(err)
		}
		return miss()
	}
	resend("pruned during the lookup", 5, ErrReceiptGone)
}

// TestRecentNoncesAreBounded verifies that every nonce in the window is found while the chain grows, and that neither
// the cache nor the number of reads depends on the number of requests.
func TestRecentNoncesAreBounded(t *testing.T) {
	const window, length = 10, 100
	blocks := nonceChain(length)
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	for _, growth := range []block.Height{1, 3, window + 5} {
		c := &faultyChain{fakeNode: newFakeNode(s, blocks)}
		r := newNonceCache(c)
		r.windowBytes = window * blocks[1].Size()
		for tip := block.Height(3 * window); tip <= length; tip += growth {
			for h := tip; h > 0; h-- {
				use, found, err := r.find(t.Context(), nonceAt(h), 1, tip)
				if err != nil || found && use.height != h || !found && h > tip-window || len(r.uses) > 2*window {
					t.Fatalf("block %d of %d: %+v, %v, %v, with %d cached nonces", h, tip, use, found, err, len(r.uses))
				}
			}
		}
		if c.reads > 2*length {
			t.Errorf("growing by %d: read %d blocks", growth, c.reads)
		}
	}
}
