package submit

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// parsed returns the transactions as the server passes them to SubmitParsed.
func (b *trackerFixture) parsed(raw ...*block.Tx) []statemachine.ParseResult {
	return b.exec.ParseRequest(raw)
}

// startOne submits a single transaction without waiting. If the receipt is known immediately, it returns a pending that
// is already resolved.
func (b *trackerFixture) startOne(raw *block.Tx) (*pendingTx, error) {
	s := b.validateAndQueue(b.t.Context(), b.parsed(raw), api.WaitFinal)[0]
	if s.p == nil && s.outcome.Err == nil {
		s.p = &pendingTx{done: make(chan struct{})}
		s.p.resolve(s.outcome.Receipt, nil)
	}
	return s.p, s.outcome.Err
}

func (b *trackerFixture) submitOne(raw *block.Tx) (api.Receipt, error) {
	got := b.track(b.t.Context(), b.parsed(raw), api.WaitFinal)[0]
	return got.Receipt, got.Err
}

// TestBatchIsForwardedInOneMessage verifies that a batch is never split across two messages, which could reach the
// leader out of order.
func TestBatchIsForwardedInOneMessage(t *testing.T) {
	b := newTrackerFixture(t)
	sizes := []int{2, api.MaxBatchSize, 3, 4}
	var nonce uint64
	for _, n := range sizes {
		var list []*block.Tx
		for range n {
			list = append(list, b.raw(0, nonce))
			nonce++
		}
		b.validateAndQueue(t.Context(), b.parsed(list...), api.WaitFinal)
	}
	nonce = 0
	v := &replication.View{Leader: "node1", Term: 1, Leading: true}
	b.LeaderChanged(v)
	for _, want := range []int{2, api.MaxBatchSize, 3 + 4} {
		f := b.nextForward(v)
		if len(f.batch) != want {
			t.Fatalf("a message of %d forwarded transactions, want %d", len(f.batch), want)
		}
		for _, p := range f.batch {
			if p.tx.Nonce() != nonce {
				t.Fatalf("nonce %d, want %d", p.tx.Nonce(), nonce)
			}
			nonce++
		}
	}
}

// The limit on a message's size applies between batches, and never splits one.
func TestLargeBatchIsForwardedInOneMessage(t *testing.T) {
	const batches, batchTxs, padding = 6, 3, 300 << 10
	b := newTrackerFixture(t)
	b.backlog = fairshare.NewBacklog(batches*batchTxs, 2*maxForwardBytes)
	for i := range batches {
		var list []*block.Tx
		for j := range batchTxs {
			asset := bytes.Repeat([]byte("x"), padding) // the leader is the one to reject it
			payload := bytes.Replace(b.raw(0, uint64(i*batchTxs+j)).Payload, []byte("native"), asset, 1)
			list = append(list, block.SignTx(b.keys[0], payload))
		}
		for _, s := range b.validateAndQueue(t.Context(), b.parsed(list...), api.WaitFinal) {
			if s.p == nil {
				t.Fatal(s.outcome.Err)
			}
		}
	}
	v := &replication.View{Leader: "node1", Term: 1, Leading: true}
	b.LeaderChanged(v)
	for _, want := range []int{5 * batchTxs, batchTxs} {
		if f := b.nextForward(v); len(f.batch) != want {
			t.Fatalf("a message of %d forwarded transactions, want %d", len(f.batch), want)
		}
	}
}

// TestResponseCountsAfterCancellation verifies that wait returns a response that is already available, even if its
// context has been cancelled.
func TestResponseCountsAfterCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := &pendingTx{done: make(chan struct{})}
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

// startList submits a batch of n transactions from one account without waiting, and returns their hashes.
func (b *trackerFixture) startList(n uint64) (hashes []block.Hash) {
	var raw []*block.Tx
	for i := range n {
		raw = append(raw, b.raw(0, i))
		hashes = append(hashes, raw[i].Hash())
	}
	b.validateAndQueue(b.t.Context(), b.parsed(raw...), api.WaitFinal)
	return hashes
}

// TestBatchIsResentInOrder verifies that retries preserve the order of a batch. The order matters because a leader
// buffers only a few transactions that arrive before an earlier nonce.
func TestBatchIsResentInOrder(t *testing.T) {
	for name, c := range map[string]struct {
		code  byte // the response to the first message
		leads string
		term  core.Term
	}{
		"another leader":    {peerapi.ForwardAccepted, "node3", 2},
		"not leading yet":   {peerapi.ForwardNotLeader, "node2", 1},
		"a lost connection": {codeNoResponse, "node2", 1},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTrackerFixture(t)
			want := b.startList(200)
			b.lead("node2", 1)
			b.respond(b.next("node2", false), c.code)
			if c.term != 1 {
				b.lead(c.leads, c.term)
			}
			b.pass(sweepInterval)
			if !slices.Equal(b.next(c.leads, false).hashes, want) {
				t.Error("the forwarded transactions have another order than the list")
			}
		})
	}
}

// TestRestOfBatchIsForwardedInOneMessage verifies that the remainder of a batch also stays in one message after its
// first transaction has become final.
func TestRestOfBatchIsForwardedInOneMessage(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	b.submit(1, 0)
	b.submit(1, 1)
	b.startList(api.MaxBatchSize)
	b.sendQueued()
	b.finalize(b.raw(0, 0))
	v := &replication.View{Leader: "node1", Term: 2, Leading: true}
	b.LeaderChanged(v)
	for _, want := range []int{2, api.MaxBatchSize - 1} {
		if f := b.nextForward(v); len(f.batch) != want {
			t.Fatalf("a message of %d forwarded transactions, want %d", len(f.batch), want)
		}
	}
}

// TestOverloadedBatchHasNoGap verifies that once a transaction in a batch is refused for lack of room, a smaller
// transaction after it is refused too. Otherwise it would be rejected later because of the nonce gap.
func TestOverloadedBatchHasNoGap(t *testing.T) {
	b := newTrackerFixture(t)
	raw := []*block.Tx{b.raw(0, 0), b.raw(0, 1), b.raw(0, 2)}
	raw[1] = block.SignTx(b.keys[0], append(raw[1].Payload, ' '))
	b.view.Store(&replication.View{Leader: "node2", Term: 1})
	b.backlog = fairshare.NewBacklog(100, raw[0].Size()+raw[2].Size())
	for i, got := range b.track(t.Context(), b.parsed(raw...), api.WaitAccepted) {
		refusal, _ := errors.AsType[*api.Error](got.Err)
		if overloaded := refusal != nil && refusal.Code == api.CodeOverloaded; overloaded != (i > 0) {
			t.Errorf("transaction %d: %v", i, got.Err)
		}
	}
}

func TestAcceptedWaitsForLeader(t *testing.T) {
	elect := func(b *trackerFixture) { b.view.Store(&replication.View{Leader: "node2", Term: 1}) }
	for name, test := range map[string]struct {
		afterOneSecond func(*trackerFixture)
		took           time.Duration
		accepted       bool
	}{
		"a leader is elected": {elect, time.Second, true},
		"no leader":           {func(*trackerFixture) {}, NoLeaderTimeout, false},
		"the node stops":      {(*trackerFixture).Stop, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newTrackerFixture(t)
			time.AfterFunc(time.Second, func() { test.afterOneSecond(b) })
			began := time.Now()
			got := b.track(t.Context(), b.parsed(b.raw(0, 0)), api.WaitAccepted)[0]
			refusal, _ := errors.AsType[*api.Error](got.Err)
			noLeader := refusal != nil && refusal.Code == api.CodeNoLeader
			if test.accepted && got.Err != nil || !test.accepted && !noLeader || time.Since(began) != test.took {
				t.Errorf("%s: error %v after %v", name, got.Err, time.Since(began))
			}
			if kept := b.Load().Transactions > 0; kept != test.accepted {
				t.Errorf("%s: the transaction is pending: %v", name, kept)
			}
		})
	}
}

func TestAcceptedWithoutLeaderReportsAnEarlierAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTrackerFixture(t)
		list := b.parsed(b.raw(0, 0), b.raw(0, 1))
		b.view.Store(&replication.View{Leader: "node2", Term: 1})
		if err := b.track(t.Context(), list[:1], api.WaitAccepted)[0].Err; err != nil {
			t.Fatal(err)
		}
		b.view.Store(&replication.View{Term: 1})
		want := []api.Code{apierror.UnknownOutcome().Code, api.CodeNoLeader}
		for i, got := range b.track(t.Context(), list, api.WaitAccepted) {
			if refusal, _ := errors.AsType[*api.Error](got.Err); refusal == nil || refusal.Code != want[i] {
				t.Errorf("nonce %d: error %v, want %s", i, got.Err, want[i])
			}
		}
	})
}

// TestAttemptsGoToCurrentLeader covers a race during a leader change. The forwarding goroutine loads the view and
// then takes the lock, while the owner loop stores the view and then calls LeaderChanged. Wherever either of them
// pauses, attempts must go to the current leader, in nonce order.
func TestAttemptsGoToCurrentLeader(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	b.submit(0, 0)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	b.validateAndQueue(t.Context(), b.parsed(b.raw(0, 1)), api.WaitFinal)
	old, present := b.view.Load(), &replication.View{Leader: "node1", Term: 2, Leading: true}
	if b.nextForward(present) != nil {
		t.Fatal("nonce 1 goes to the new leader before nonce 0 is queued again")
	}
	b.LeaderChanged(present)
	if f := b.nextForward(old); f != nil {
		b.wg.Done()
		t.Fatal("forwarded transactions go to the replaced leader")
	}
	ctx, cancel := b.leaderContext("node2", forwardTimeout)
	defer cancel()
	if ctx.Err() == nil {
		t.Error("a request to the replaced leader waits for its timeout")
	}
	if f := b.nextForward(present); f == nil || len(f.batch) != 2 {
		t.Errorf("the message to the new leader: %+v", f)
	}
}
