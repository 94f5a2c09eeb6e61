package submit

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/replication"
)

// startOne starts a request with one transaction. A receipt that is known at once is in an answered record.
func (b *bench) startOne(raw *block.Tx) (*pending, error) {
	s := b.start(b.t.Context(), []*block.Tx{raw})[0]
	if s.p == nil && s.answer.Err == nil {
		s.p = &pending{done: make(chan struct{})}
		s.p.resolve(s.answer.Receipt, nil)
	}
	return s.p, s.answer.Err
}

func (b *bench) submitOne(raw *block.Tx) (api.Receipt, error) {
	got := b.Submit(b.t.Context(), []*block.Tx{raw}, wire.WaitFinal)[0]
	return got.Receipt, got.Err
}

// A list is not divided between two messages, which could reach the leader in the wrong order.
func TestListTravelsInOneMessage(t *testing.T) {
	b := newBench(t)
	sizes := []int{2, wire.MaxList, 3, 4}
	var nonce uint64
	for _, n := range sizes {
		var list []*block.Tx
		for range n {
			list = append(list, b.raw(0, nonce))
			nonce++
		}
		b.start(t.Context(), list)
	}
	nonce = 0
	for _, want := range []int{2, wire.MaxList, 3 + 4} {
		f := b.nextForward(&replication.View{Leader: "node1", Term: 1, Leading: true})
		if len(f.batch) != want {
			t.Fatalf("a message of %d copies, want %d", len(f.batch), want)
		}
		for _, p := range f.batch {
			if p.tx.Nonce() != nonce {
				t.Fatalf("nonce %d, want %d", p.tx.Nonce(), nonce)
			}
			nonce++
		}
	}
}

// The end of the context does not hide an answer that is there.
func TestAnswerCountsAfterTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := &pending{done: make(chan struct{})}
	if _, err := p.wait(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("without an answer: %v", err)
	}
	p.resolve(api.Receipt{Height: 3}, nil)
	for range 50 {
		if r, err := p.wait(ctx); err != nil || r.Height != 3 {
			t.Fatal(r, err)
		}
	}
}
