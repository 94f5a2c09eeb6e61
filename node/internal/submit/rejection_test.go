package submit

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/reads/lookup"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// rejectedOldCopy delivers the rejection of a transaction's first attempt after the origin has made a second attempt,
// and returns the pending transaction.
func rejectedOldCopy(b *trackerFixture) *pendingTx {
	b.lead("node2", 1)
	p := b.submit(0, 0)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	old := b.rejection(p)
	b.pass(defaultPollAfter + 1)
	b.respondToPoll()
	b.sendQueued()
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	b.ReceiveRejection(old)
	return p
}

// respondToPoll responds to the origin's Held request, saying that the leader no longer holds the transaction. If the
// rules are disabled, there is no such request, and respondToPoll does nothing.
func (b *trackerFixture) respondToPoll() {
	b.Tracker.mu.Lock()
	asking := b.polling
	b.Tracker.mu.Unlock()
	if asking {
		b.respond(b.next("node2", true), 0)
	}
}

// TestRejectionOfAnOldAttempt verifies that a rejection is returned to the client only if it refers to the latest
// attempt (T3, I18).
func TestRejectionOfAnOldAttempt(t *testing.T) {
	b := newTrackerFixture(t)
	p := rejectedOldCopy(b)
	b.wantOpen(p)
	b.ReceiveRejection(b.rejection(p))
	b.want(p, api.CodeRejected)
}

// copiesAfterGivingUp sends the leader a message, and then an earlier message that the origin has abandoned. It reports
// whether the leader accepts the transaction in the abandoned message.
func copiesAfterGivingUp(b *trackerFixture) bool {
	b.lead("node1", 1)
	origin := NewSequencer(core.Inc{2}, 1)
	old := origin.Next(1)
	origin.Done(old.Number)
	next := origin.Next(1)
	got := b.Forward(b.t.Context(), "node2", next, []peerapi.ForwardedTx{{Tx: b.raw(0, 0)}})
	if got[0] != peerapi.ForwardAccepted {
		b.t.Fatalf("the later message is answered %d", got)
	}
	return b.Forward(b.t.Context(), "node2", old, []peerapi.ForwardedTx{{Tx: b.raw(1, 0)}})[0] == peerapi.ForwardAccepted
}

// TestAbandonedMessage verifies that a leader refuses a message that the origin had already abandoned when it sent
// a later, admitted message (T2).
func TestAbandonedMessage(t *testing.T) {
	if copiesAfterGivingUp(newTrackerFixture(t)) {
		t.Error("its forwarded transactions are in the pool")
	}
}

// TestAttemptsOfOthers verifies that a leader accepts forwarded transactions only from members, and only if they were
// sent for its current term (T2).
func TestAttemptsOfOthers(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 2)
	stamp := func(inc core.Inc, term core.Term) peerapi.ForwardStamp {
		s := NewSequencer(inc, 1)
		return s.Next(term)
	}
	for _, x := range []struct {
		name, from string
		stamp      peerapi.ForwardStamp
	}{
		{"an earlier term", "node2", stamp(core.Inc{2}, 1)},
		{"another incarnation", "node2", stamp(core.Inc{3}, 2)},
		{"no member", "node9", stamp(core.Inc{2}, 2)},
	} {
		if got := b.Forward(t.Context(), x.from, x.stamp,
			[]peerapi.ForwardedTx{{Tx: b.raw(0, 0)}}); got[0] != peerapi.ForwardNotLeader {
			t.Errorf("%s: answered %d", x.name, got)
		}
	}
	b.lead("node2", 3)
	if got := b.Forward(t.Context(), "node2", stamp(core.Inc{2}, 3),
		[]peerapi.ForwardedTx{{Tx: b.raw(0, 0)}}); got[0] != peerapi.ForwardNotLeader {
		t.Errorf("while another node leads: answered %d", got)
	}
}

// TestRejectionWaitsForTheTakeover verifies that a leader sends no rejections until a majority has acknowledged its
// takeover. Until then, an earlier leader's block could still be committed on top of the block that the rejection was
// decided on (T3).
func TestRejectionWaitsForTheTakeover(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	p := b.submit(0, 0)
	b.Lead(1) // no majority yet
	x := execution.Rejection{
		Tx: p.tx.Hash(), Err: statemachine.TxError{Kind: statemachine.Rejected, Message: "no"},
		DecidedOn: b.rejection(p).DecidedOn,
		Copies:    []execution.Attempt{{Node: "node1", Number: p.number}, {Node: "node2", Number: 5}},
	}
	b.Rejected(1, []execution.Rejection{x})
	b.wantOpen(p)
	b.TakeoverAcked()
	b.want(p, api.CodeRejected)
	if len(b.sent) != 1 || b.sent[0].Number != 5 {
		t.Errorf("sent to node2: %+v", b.sent)
	}
	other := b.submit(1, 0)
	x.Tx, x.Copies = other.tx.Hash(), []execution.Attempt{{Node: "node1", Number: other.number}}
	b.Rejected(0, []execution.Rejection{x})
	b.wantOpen(other) // decided in an earlier term
}

// TestRejectionOnALostBlock covers a leader that decides a rejection on one of its own blocks and then exits, so that
// the block is lost. On an idle chain, no other block reaches that height to settle the rejection, so the transaction
// must be forwarded to the next leader, even if that is the same node in a new term.
func TestRejectionOnALostBlock(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	p := b.submit(0, 0)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	lost := b.rejection(p)
	lost.DecidedOn = replication.Ref{Height: 1, Hash: block.Hash{1}}
	b.ReceiveRejection(lost)
	b.lead("", 2)
	if p.rejection == nil || b.Load().Forwards != 0 {
		t.Error("without a leader there is none to judge")
	}
	for term := core.Term(2); term < 4; term++ {
		b.lead("node3", term)
		b.respond(b.next("node3", false), peerapi.ForwardAccepted)
		if p.rejection != nil {
			t.Errorf("term %d: an earlier leader's rejection counts", term)
		}
		lost.Number = p.number
		b.ReceiveRejection(lost)
	}
	b.finalize(b.raw(1, 0)) // a different block becomes final at that height
	b.sendQueued()
	b.respond(b.next("node3", false), peerapi.ForwardAccepted)
	b.wantOpen(p)
}

// TestMessageForCompletedTransaction verifies that a message in flight is abandoned once its transaction's client has
// received a response. The client may resubmit the same bytes and be rejected, and the old attempt must not be executed
// after that.
func TestMessageForCompletedTransaction(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 2)
	p := b.submit(0, 0)
	r := b.next("node2", false)
	b.Tracker.mu.Lock()
	b.abandon(p, apierror.NoLeader(0))
	next := b.sequencer.Next(2)
	b.Tracker.mu.Unlock()
	if len(next.Open) > 0 {
		t.Errorf("the next message lists %v, of which the first is %d", next.Open, r.stamp.Number)
	}
	b.respond(r, peerapi.ForwardAccepted)
	b.want(p, api.CodeUnknownOutcome)
}

// TestPeersAreQueriedOnce covers a rejected nonce that the transaction itself may have used, in a block that only other
// members still store. The Tracker must ask them only once, however many blocks become final before they respond.
func TestPeersAreQueriedOnce(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	p := b.submit(0, 0)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	asked, response := make(chan struct{}, 2), make(chan struct{})
	b.receipts = func(block.Hash) (api.Receipt, bool, error) {
		asked <- struct{}{}
		<-response
		return api.Receipt{}, false, nil
	}
	b.finalize(b.raw(1, 0))
	b.finalize(b.raw(1, 1))
	r := b.rejection(p)
	r.Err = statemachine.TxError{Kind: statemachine.BadNonce, ExpectedNonce: 40}
	b.base = 2
	b.ReceiveRejection(r)
	<-asked
	if open := b.completeIncluded(&block.Block{Header: block.Header{Height: 3}}); len(open) > 0 {
		t.Error("the next final block has the others asked again")
	}
	close(response)
	b.want(p, api.CodeBadNonce)
}

// TestRejectedNonceWithoutOldReceipts verifies that if old receipts have been pruned, a nonce rejection is reported as
// bad_nonce only if the transaction cannot be in the pruned blocks.
func TestRejectedNonceWithoutOldReceipts(t *testing.T) {
	for name, test := range map[string]struct {
		base     block.Height // nonce 5 was still unused at height 1
		expected uint64
		want     api.Code
	}{
		"used, and a later block is gone":     {3, 6, api.CodeReceiptGone},
		"used, and all later blocks are here": {2, 6, api.CodeBadNonce},
		"too high":                            {3, 4, api.CodeBadNonce},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTrackerFixture(t)
			b.receipts = func(block.Hash) (api.Receipt, bool, error) { return api.Receipt{}, false, apierror.ReceiptGone() }
			b.lead("node1", 1)
			b.finalize(b.raw(1, 0))
			p := b.submit(0, 5)
			b.finalize(b.raw(1, 1))
			b.finalize(b.raw(1, 2))
			r := b.rejection(p)
			r.Err = statemachine.TxError{Kind: statemachine.BadNonce, ExpectedNonce: test.expected}
			b.base = test.base
			b.ReceiveRejection(r)
			b.want(p, test.want)
		})
	}
}

// TestTooHighNonceNeedsNoOldReceipts verifies that a transaction whose nonce is too high is rejected without asking
// other members, because it cannot have been executed.
func TestTooHighNonceNeedsNoOldReceipts(t *testing.T) {
	b := newTrackerFixture(t)
	b.receipts = func(block.Hash) (api.Receipt, bool, error) {
		t.Error("other members are asked")
		return api.Receipt{}, false, nil
	}
	b.lead("node1", 1)
	p := b.submit(0, 5)
	b.finalize(b.raw(1, 0))
	b.finalize(b.raw(1, 1))
	r := b.rejection(p)
	r.Err = statemachine.TxError{Kind: statemachine.BadNonce, ExpectedNonce: 4}
	b.base = 2
	b.ReceiveRejection(r)
	b.want(p, api.CodeBadNonce)
}

// executeOldVersion puts a transaction into block 1 whose message type the current binary does not know, and returns
// that transaction.
func executeOldVersion(b *trackerFixture) *block.Tx {
	old := block.SignTx(b.keys[1], bytes.ReplaceAll(b.raw(1, 0).Payload, []byte("transfer"), []byte("pay")))
	if b.track(b.t.Context(), b.parsed(old), api.WaitAccepted)[0].Err == nil {
		b.t.Fatal("the transaction was accepted before its block")
	}
	b.finalize(b.raw(1, 0))
	b.final[1] = block.New(b.final[1].Header, []*block.Tx{old})
	return old
}

func TestReceiptOfAnOldVersion(t *testing.T) {
	b := newTrackerFixture(t)
	old := executeOldVersion(b)
	if r, err := b.submitOne(old); err != nil || r.Height != 1 {
		t.Errorf("%+v, %v", r, err)
	}
	b.base = 2
	b.receipts = func(block.Hash) (api.Receipt, bool, error) { return api.Receipt{Height: 1}, true, nil }
	if r, err := b.submitOne(old); err != nil || r.Height != 1 {
		t.Errorf("with the receipt on another member: %+v, %v", r, err)
	}
	for cause, want := range map[error]*api.Error{
		lookup.ErrReceiptGone: apierror.ReceiptGone(), lookup.ErrHistoryUnavailable: apierror.UnknownOutcome(),
		nil: apierror.BadNonce(1),
	} {
		b.receipts = func(block.Hash) (api.Receipt, bool, error) { return api.Receipt{}, false, cause }
		_, err := b.submitOne(old)
		if got, ok := errors.AsType[*api.Error](err); !ok || got.Code != want.Code {
			t.Errorf("%v: got %v, want %s", cause, err, want.Code)
		}
	}
}

// TestOutOfOrderAttemptRejection verifies that a "nonce too high" rejection is returned to the client only if the
// client really left a gap. If the transaction merely overtook earlier nonces, it is forwarded again.
func TestOutOfOrderAttemptRejection(t *testing.T) {
	for name, c := range map[string]struct {
		pending []uint64 // pending nonces besides 3, which the leader rejects because it expects 0
		final   uint64   // how many nonces become final before the rejection arrives
		gap     bool
	}{
		"all earlier ones are pending": {pending: []uint64{0, 1, 2}},
		"some are final since":         {pending: []uint64{0, 1, 2}, final: 2},
		"all are final since":          {final: 3},
		"the first is missing":         {pending: []uint64{1, 2}, gap: true},
		"the last is missing":          {pending: []uint64{0, 1}, gap: true},
		"the next is missing":          {pending: []uint64{0, 2}, final: 1, gap: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTrackerFixture(t)
			b.lead("node1", 1)
			for _, nonce := range c.pending {
				b.submit(0, nonce)
			}
			p := b.submit(0, 3)
			r := b.rejection(p)
			r.Err = statemachine.TxError{Kind: statemachine.BadNonce}
			for nonce := range c.final {
				b.finalize(b.raw(0, nonce))
			}
			b.ReceiveRejection(r)
			if c.gap {
				b.want(p, api.CodeBadNonce)
				return
			}
			b.wantOpen(p)
			b.pass(sweepInterval)
			if copies := b.pool[p.tx.Hash()]; len(copies) != 2 {
				t.Errorf("the leader got the forwarded transactions %v", copies)
			}
			for nonce := c.final; nonce <= 3; nonce++ {
				b.finalize(b.raw(0, nonce))
			}
			b.want(p, "")
			if len(b.nonces) > 0 {
				t.Errorf("nonces are left: %v", b.nonces)
			}
		})
	}
}

// TestOutOfOrderResendsAreBounded verifies that the retries end eventually: an earlier nonce that stays pending
// for resendWindow counts as a gap.
func TestOutOfOrderResendsAreBounded(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	b.submit(0, 0)
	p := b.submit(0, 1)
	for range resendWindow/sweepInterval + 1 {
		b.wantOpen(p)
		r := b.rejection(p)
		r.Err = statemachine.TxError{Kind: statemachine.BadNonce}
		b.ReceiveRejection(r)
		b.pass(sweepInterval)
	}
	b.want(p, api.CodeBadNonce)
}

// TestRefusalsDoNotPostponeTheSweep verifies that a leader that refuses message after message cannot postpone the sweep
// indefinitely.
func TestRefusalsDoNotPostponeTheSweep(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	var postponed time.Duration
	for nonce := range uint64(20) {
		b.submit(0, nonce)
		b.respond(b.next("node2", false), peerapi.ForwardNotLeader)
		postponed += b.nextSweepDelay()
	}
	if postponed == 0 || postponed > 2*sweepInterval {
		t.Errorf("the sweep may come after %v", postponed)
	}
}

// The leader refuses the transactions behind a rejection at once, and those refusals may arrive first. Forwarding the
// transactions again would make them wait for a nonce that is not coming.
func TestRefusalsArriveBeforeTheirCause(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	overdraft, second, third := b.submit(0, 0), b.submit(0, 1), b.submit(0, 2)
	for _, p := range []*pendingTx{third, second} {
		r := b.rejection(p)
		r.Err = statemachine.TxError{Kind: statemachine.BadNonce}
		b.ReceiveRejection(r)
		b.wantOpen(p)
	}
	b.ReceiveRejection(b.rejection(overdraft))
	b.pass(sweepInterval)
	b.want(overdraft, api.CodeRejected)
	b.want(second, api.CodeBadNonce)
	b.want(third, api.CodeBadNonce)
}

func TestNonceUsedOnALostBlock(t *testing.T) {
	b := newTrackerFixture(t)
	b.receipts = func(block.Hash) (api.Receipt, bool, error) { return api.Receipt{}, false, nil }
	b.lead("node1", 1)
	p := b.submit(0, 0)
	b.finalize(b.raw(1, 0))
	b.finalize(b.raw(1, 1))
	b.base = 2
	reject := func(decidedOn block.Hash) {
		r := b.rejection(p)
		r.Err, r.DecidedOn.Hash = statemachine.TxError{Kind: statemachine.BadNonce, ExpectedNonce: 1}, decidedOn
		b.ReceiveRejection(r)
		b.wg.Wait()
	}
	reject(block.Hash{1})
	b.wantOpen(p)
	b.sendQueued()
	reject(b.State().BlockHash())
	b.want(p, api.CodeBadNonce)
}
