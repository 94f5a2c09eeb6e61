package repair

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
)

// run runs r until the test ends.
func run(t *testing.T, r *Repairer) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { r.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
}

// TestRepairNow covers a run of missing blocks. A block's hash is stored in its index entry and in its child block, so
// if both are corrupt, the child has to be repaired first.
func TestRepairNow(t *testing.T) {
	blocks := storetest.Chain(8)
	s := corrupt(t, blocks, func(db *pebble.DB) error {
		return errors.Join(db.DeleteRange(record('b', 3), record('b', 6), pebble.Sync),
			db.DeleteRange(record('h', 3), record('h', 6), pebble.Sync))
	})
	r := newFakeNode(s, blocks).repairer()
	_, err := s.Block(3)
	if !r.RepairNow(t.Context(), err) || !intact(s, blocks) || r.RepairCount() != 3 || r.Failure() != nil {
		t.Errorf("%v: %d repaired, %v", err, r.RepairCount(), r.Failure())
	}
	for _, err := range []error{nil, errNoPeer, &blockstore.CorruptionError{Height: 9}, &merkle.CorruptionError{}} {
		if r.RepairNow(t.Context(), err) {
			t.Errorf("%v was repaired", err)
		}
	}
}

// TestReportedBlockIsRepairedLater verifies that a block that was reported as corrupt is repaired as soon as a peer can
// supply it. Until then, Failure returns the reason and clients receive 503.
func TestReportedBlockIsRepairedLater(t *testing.T) {
	blocks := storetest.Chain(5)
	s := corrupt(t, blocks, func(db *pebble.DB) error { return overwrite(db, record('b', 2)) })
	w := newFakeNode(s, blocks)
	peer := make(chan struct{})
	w.fetch = func(_ context.Context, h block.Height) (block.Final, error) {
		select {
		case <-peer:
			return storetest.Final(blocks[h]), nil
		default:
			return block.Final{}, errNoPeer
		}
	}
	r := w.repairer()
	run(t, r)
	if f, err := r.Final(t.Context(), 2); !isUnavailable(err) {
		t.Errorf("without a peer: %+v, %v", f, err)
	}
	until(t, "the repair has failed", func() bool { return errors.Is(r.Failure(), errNoPeer) })
	close(peer)
	if f, err := r.Final(t.Context(), 2); err != nil || f.Block.Hash() != blocks[2].Hash() {
		t.Errorf("with a peer: %+v, %v", f, err)
	}
	until(t, "the block is repaired", func() bool { return intact(s, blocks) && r.Failure() == nil })
}

// TestRepairedDuringTheFetch verifies that a block is rewritten only once if two callers find it corrupt at the same
// time.
func TestRepairedDuringTheFetch(t *testing.T) {
	blocks := storetest.Chain(5)
	s := corrupt(t, blocks, func(db *pebble.DB) error { return overwrite(db, record('b', 2)) })
	w := newFakeNode(s, blocks)
	var r *Repairer
	first := true
	w.fetch = func(ctx context.Context, h block.Height) (block.Final, error) {
		if first {
			first = false
			if err := r.checkAndRepair(ctx, h, blocks[h].Hash()); err != nil {
				t.Error(err)
			}
		}
		return storetest.Final(blocks[h]), nil
	}
	r = w.repairer()
	if err := r.checkAndRepair(t.Context(), 2, blocks[2].Hash()); err != nil || r.RepairCount() != 1 || !intact(s, blocks) {
		t.Errorf("%d repairs, %v", r.RepairCount(), err)
	}
}

func isUnavailable(err error) bool {
	resp, ok := errors.AsType[*api.Error](err)
	return ok && resp.Status == 503
}

// TestAnotherBlockIsRefused verifies that a peer's block with the wrong hash is neither stored nor served, even if its
// signature is valid.
func TestAnotherBlockIsRefused(t *testing.T) {
	blocks := storetest.Chain(5)
	s := corrupt(t, blocks, func(db *pebble.DB) error { return overwrite(db, record('b', 2)) })
	w := newFakeNode(s, blocks)
	w.fetch = func(context.Context, block.Height) (block.Final, error) { return storetest.Final(blocks[3]), nil }
	r := w.repairer()
	if err := r.checkAndRepair(t.Context(), 2, blocks[2].Hash()); err == nil || r.RepairCount() > 0 {
		t.Errorf("repaired: %v", err)
	}
	if f, err := r.Final(t.Context(), 2); !isUnavailable(err) {
		t.Errorf("served: %+v, %v", f, err)
	}
}

// TestStateLost verifies that state corruption is recorded in the store, and that the node is notified only once.
func TestStateLost(t *testing.T) {
	blocks := storetest.Chain(1)
	s := corrupt(t, blocks, func(*pebble.DB) error { return nil })
	w := newFakeNode(s, blocks)
	r := w.repairer()
	lost := r.StateLost()
	cause := &merkle.CorruptionError{}
	for range 2 {
		if !r.Report(cause) {
			t.Error("not taken for damage")
		}
	}
	run(t, r)
	if err := <-lost; !errors.Is(err, cause) {
		t.Errorf("reported %v", err)
	}
	if marked, err := s.StateCorrupt(); err != nil || !marked || r.CorruptionCount() != 1 {
		t.Errorf("recorded: %v, %v; %d damaged", marked, err, r.CorruptionCount())
	}
	r.ReportStateCorrupt(cause)
	if len(lost) > 0 {
		t.Error("the node is told twice")
	}
}

// blockOnlyMembers supplies blocks and signatures, but no events, like members that have not stored the signature yet.
type blockOnlyMembers []*block.Block

func (m blockOnlyMembers) Block(_ context.Context, h block.Height, _ block.Hash) *block.Block {
	return m[h]
}

func (m blockOnlyMembers) Signature(_ context.Context, h block.Height, _ block.Hash, _ block.Signers) (block.Signature, error) {
	return storetest.Final(m[h]).Signature, nil
}

// TestBlockIsRepairedWithoutItsEvents verifies that lost events do not hold up a caller that needs only the block, and
// that intact events survive the repair of their block.
func TestBlockIsRepairedWithoutItsEvents(t *testing.T) {
	const withEvents, withoutEvents = 2, 4
	blocks := storetest.Chain(5)
	s := corrupt(t, blocks, func(db *pebble.DB) error {
		return errors.Join(overwrite(db, record('b', withEvents)), overwrite(db, record('b', withoutEvents)),
			overwrite(db, record('e', withoutEvents)))
	})
	w := newFakeNode(s, blocks)
	w.fetch = func(context.Context, block.Height) (block.Final, error) { return block.Final{}, errNoPeer }
	r := w.repairer()
	r.SetMembers(blockOnlyMembers(blocks))
	for _, h := range []block.Height{withEvents, withoutEvents} {
		if _, err := s.Block(h); !r.RepairNow(t.Context(), err) {
			t.Errorf("block %d was not repaired: %v", h, r.Failure())
		}
		if _, err := s.Block(h); err != nil {
			t.Error(err)
		}
		if _, err := s.Final(h); blockstore.IsCorruption(err) != (h == withoutEvents) {
			t.Errorf("block %d with its events: %v", h, err)
		}
	}
	if r.RepairCount() != 1 || !errors.Is(r.Failure(), errEventsLost) {
		t.Errorf("%d blocks count as repaired, and the failure is %v", r.RepairCount(), r.Failure())
	}
}
