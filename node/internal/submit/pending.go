package submit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// pending is a transaction of a client of this node that is neither final nor impossible yet.
//
//	queued -> forwarding -> held -> in a final block: answered
//	   ^          |          | \--> rejection -> its block is final: answered
//	   +----------+----------+----------+   another leader, a lost attempt, or a rejection on a lost block
//
// proposed is independent of these steps, and is never reset.
type pending struct {
	tx     *chain.Tx
	client fairshare.Client
	slot   *fairshare.Slot
	since  time.Duration // uptime at the submission
	// unusedAt is a final height at which the nonce was unused. The transaction can only be in a later block.
	unusedAt block.Height
	serial   uint64 // position in the order of submission
	startTag uint64 // of its list, see share
	rest     int    // number of the transactions behind this one in its list

	// The newest attempt went to the leader of this term, in the message with this number. Zero: send a new
	// attempt, and ignore rejections of older attempts.
	term       core.Term
	number     uint64
	queued     bool          // in Tracker.queue
	forwarding bool          // the message was neither answered nor given up
	held       bool          // the leader has taken the newest attempt into its pool
	confirmed  time.Duration // uptime when the leader last answered for the newest attempt
	proposed   bool          // some leader may have put a forwarded transaction into a block

	// rejection is a leader's rejection of the newest attempt. It counts once the block that it was decided on is
	// final.
	rejection *peerapi.Rejection
	// deferred is the rejection whose verdict waits for the next sweep, because the transaction seemed to have
	// overtaken an earlier nonce.
	deferred    *peerapi.Rejection
	repeatUntil time.Duration // uptime at which the repeats end, see mayRepeat; 0 before the first one

	done    chan struct{} // closed when there is an answer: receipt or err
	receipt api.Receipt
	err     error
}

// share is a client with pending transactions. The queue to the leader is a start-time fair queue (PROTOCOL S2): lists
// leave it in the order of their start tags. A list starts where the earlier transactions of its client end, or at the
// tag that is being forwarded if that is later. So the backlog of a client delays only that client.
type share struct {
	pending   int
	finishTag uint64
}

func compareTags(a, b *pending) int {
	return cmp.Or(cmp.Compare(a.startTag, b.startTag), cmp.Compare(a.serial, b.serial))
}

func (p *pending) mayBeProposed() bool { return p.proposed || p.forwarding }

func (p *pending) resolve(r api.Receipt, err error) {
	p.receipt, p.err = r, err
	close(p.done)
}

// Submit brings up to [api.MaxList] parsed transactions to the leader, in their order, and returns an outcome for each.
// With [api.WaitFinal] it returns when all are final or impossible. If ctx ends first, the unfinished outcomes get its
// error. Their transactions stay pending, and may still become final. With [api.WaitAccepted] it returns when they are
// on their way to the leader, or discards them with [api.NoLeader] if there is no leader within [NoLeaderAfter]. A
// transaction that is still pending from an earlier call then gets [api.UnknownOutcome] instead.
func (t *Tracker) Submit(ctx context.Context, txs []chain.Parsed, wait api.Wait) []api.Outcome {
	out := make([]api.Outcome, len(txs))
	for i, s := range t.start(ctx, txs, wait) {
		switch {
		case s.p == nil:
			out[i] = s.answer
		case wait == api.WaitAccepted:
			out[i].Receipt.Hash = txs[i].Raw.Hash()
		default:
			out[i].Receipt, out[i].Err = s.p.wait(ctx)
		}
	}
	return out
}

// wait returns the answer. An answer that is there counts even after the end of ctx.
func (p *pending) wait(ctx context.Context) (api.Receipt, error) {
	select {
	case <-p.done:
	case <-ctx.Done():
	}
	select {
	case <-p.done:
		return p.receipt, p.err
	default:
		return api.Receipt{}, ctx.Err()
	}
}

// started is a submitted transaction: its pending record, or else its answer.
type started struct {
	p      *pending
	answer api.Outcome
}

// start checks transactions and starts them on their way.
func (t *Tracker) start(ctx context.Context, txs []chain.Parsed, wait api.Wait) []started {
	list := make([]started, len(txs))
	now := t.cfg.Pool.Uptime()
	first := t.cfg.Chain.State()
	before, current := first, false
	for i, result := range txs {
		s := &list[i]
		if err := Refusal(t.cfg.Executor, t.cfg.Chain, result); err != nil {
			s.answer.Receipt, s.answer.Err = t.unparsed(result.Raw, err)
			continue
		}
		used, r, err := t.usedNonce(ctx, result.Tx, before)
		if _, refused := errors.AsType[*chain.TxError](err); refused && !current {
			// The account may have got its key in a block that this node does not have yet.
			if now, failed := t.cfg.Reader.ConsistentState(ctx); failed != nil {
				err = failed
			} else {
				before, current = now, true
				used, r, err = t.usedNonce(ctx, result.Tx, before)
			}
		}
		switch {
		case err != nil:
			s.answer.Err = t.cfg.Reader.ClientError(before, ClientError(err))
		case used:
			s.answer.Receipt = r
		case t.cfg.RequireGenesis && !result.Tx.NamesGenesis():
			s.answer.Err = api.GenesisMissing()
		default:
			s.p = &pending{tx: result.Tx, since: now, unusedAt: before.Height(), done: make(chan struct{})}
		}
	}
	if wait == api.WaitAccepted {
		t.awaitLeader(ctx, list)
	}
	added := t.add(fairshare.ClientFrom(ctx), list)
	// A transaction may have become final after its nonce was looked up and before it was pending.
	if st := t.cfg.Chain.State(); st != first {
		for _, p := range added {
			//nolint:contextcheck // p outlives the request
			if used, r, err := t.usedNonce(t.ctx, p.tx, st); used && err == nil {
				t.mu.Lock()
				t.finish(p, r, nil)
				t.mu.Unlock()
			}
		}
	}
	return list
}

// awaitLeader delays the valid transactions of a list until a leader is known, and replaces them with no_leader if that
// takes too long. Otherwise a node that is cut off would accept them, and its clients would never try another node.
func (t *Tracker) awaitLeader(ctx context.Context, list []started) {
	hasLeader := func(v *replication.View) bool { return v.Leader != "" }
	if hasLeader(t.cfg.View.Load()) || !slices.ContainsFunc(list, func(s started) bool { return s.p != nil }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, NoLeaderAfter)
	defer cancel()
	defer context.AfterFunc(t.accepting, cancel)() //nolint:contextcheck // Stop also ends the wait
	elected := t.cfg.View.Wait(ctx, hasLeader)
	now := t.cfg.Pool.Uptime()
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, s := range list {
		switch {
		case s.p == nil:
		case elected:
			s.p.since = now
		case t.pending[s.p.tx.Hash()] != nil: // this node may still execute an earlier attempt
			list[i] = started{answer: api.Outcome{Err: api.UnknownOutcome()}}
		default:
			list[i] = started{answer: api.Outcome{Err: api.NoLeader(0)}}
		}
	}
}

// Refusal returns why a parsed transaction of a client is refused, or nil. It refuses those that only the leader makes
// (PROTOCOL U5, U6). A program that is older than the chain refuses none as malformed: the transaction may be valid, or
// in the chain already.
func Refusal(ex *chain.Executor, final Chain, p chain.Parsed) error {
	if p.Fault == nil {
		if p.Tx.LeaderOnly() {
			return &chain.TxError{Kind: chain.Rejected, Message: "only the leader sends " + p.Tx.Messages()[0].Type}
		}
		return nil
	}
	if p.Fault.Kind == chain.Malformed {
		if other := execution.AskOtherNode(ex, final.State()); other != nil {
			return other
		}
	}
	return p.Fault
}

// unparsed answers a transaction that has a Refusal. An earlier version of the application may have executed it, and
// its client would sign the messages again in the new format (PROTOCOL T4).
func (t *Tracker) unparsed(raw *block.Tx, refusal error) (api.Receipt, error) {
	fault, ok := errors.AsType[*chain.TxError](refusal)
	if !ok || fault.Kind != chain.Malformed {
		return api.Receipt{}, ClientError(refusal)
	}
	r, found, _, err := t.cfg.History.LookUp(raw.Hash())
	if err != nil {
		return api.Receipt{}, t.cfg.Reader.ClientError(t.cfg.Chain.State(), err)
	}
	if !found {
		return api.Receipt{}, ClientError(refusal)
	}
	return r, nil
}

// add makes the records in a client's list pending, queues them for the leader and returns them. It replaces a record
// by the earlier one if its transaction is pending already, and by an answer if there is no room. Then the rest of the
// list gets no room either, so that the nonces of an account have no gap.
func (t *Tracker) add(client fairshare.Client, list []started) []*pending {
	added := make([]*pending, 0, len(list))
	t.mu.Lock()
	defer t.mu.Unlock()
	full := false
	st := t.cfg.Chain.State() // under the lock: leaveToOthers finds what is added before the last block of the code
	for i := range list {
		p := list[i].p
		if p == nil {
			continue
		}
		p.client = client
		switch known := t.pending[p.tx.Hash()]; {
		case known != nil:
			list[i].p = known
		case t.stopped:
			list[i] = started{answer: api.Outcome{Err: api.NoLeader(0)}}
		case !t.canAnswer(p.tx, st):
			list[i] = started{answer: api.Outcome{Err: execution.AskOtherNode(t.cfg.Executor, st)}}
		case full || !t.makeRoom(p):
			full = true
			list[i] = started{answer: api.Outcome{Err: api.Overloaded(0)}}
		default:
			t.serial++
			p.serial = t.serial
			t.pending[p.tx.Hash()] = p
			t.nonces[accountNonce{p.tx.Sender(), p.tx.Nonce()}]++
			t.bytes += int64(p.tx.Size())
			added = append(added, p)
		}
	}
	if len(added) == 0 {
		return nil
	}
	s := t.clients[client]
	if s == nil {
		s = &share{}
		t.clients[client] = s
	}
	startTag := max(t.served, s.finishTag)
	s.finishTag = startTag + uint64(len(added))
	s.pending += len(added)
	for i, p := range added {
		p.startTag = startTag
		p.rest = len(added) - 1 - i
		t.enqueue(p)
	}
	t.signal()
	return added
}

// makeRoom takes a slot for p. If there is none, it gives up the newest transactions of a client that holds more. The
// caller holds the lock.
func (t *Tracker) makeRoom(p *pending) bool {
	p.slot = t.room.Add(p.client, p.tx.Size(), func() bool {
		t.displaced = append(t.displaced, p)
		return true
	})
	for _, other := range t.displaced {
		t.giveUp(other, api.Overloaded(0))
	}
	t.displaced = nil
	return p.slot != nil
}

// enqueue queues p for the leader. The queue holds each transaction once. Without a leader nothing leaves the queue, so
// answered transactions are removed when they are the larger part of it. The caller holds the lock.
func (t *Tracker) enqueue(p *pending) {
	if p.queued {
		return
	}
	if len(t.queue) > 2*len(t.pending)+maxForwardTxs {
		t.queue = slices.DeleteFunc(t.queue, func(q *pending) bool {
			answered := t.pending[q.tx.Hash()] != q
			q.queued = !answered
			return answered
		})
	}
	if n := len(t.queue); n > 0 && compareTags(t.queue[n-1], p) > 0 {
		t.unsorted = true
	}
	p.queued = true
	t.queue = append(t.queue, p)
}

// usedNonce reports whether the state of a final block has used the transaction's nonce. Then the transaction is final,
// with this receipt, or the error is its answer. A nonce that is not used needs no look-up. Where this node lacks old
// receipts, usedNonce asks other members and waits for them. With an unused nonce the error is a *chain.TxError if the
// transaction's keys may not act for its account: strangers must not fill its slots in the pool (PROTOCOL K7).
func (t *Tracker) usedNonce(ctx context.Context, tx *chain.Tx, st *chain.State) (bool, api.Receipt, error) {
	next, fault, err := st.CheckSender(tx)
	if fault != nil {
		err = fault
	}
	if err != nil || tx.Nonce() >= next {
		return false, api.Receipt{}, err
	}
	r, found, err := t.receiptOfUsedNonce(ctx, tx.Hash())
	if err == nil && !found {
		err = api.BadNonce(next)
	}
	return true, r, err
}

// receiptOfUsedNonce looks for a transaction on all members. Its errors are answers for the client.
func (t *Tracker) receiptOfUsedNonce(ctx context.Context, tx block.Hash) (api.Receipt, bool, error) {
	r, found, err := t.cfg.History.Receipt(ctx, tx)
	switch {
	case errors.Is(err, repair.ErrHistoryUnavailable), err != nil && ctx.Err() != nil:
		err = api.UnknownOutcome() // the members that have the receipt may have answered it before
	case errors.Is(err, repair.ErrReceiptGone):
		err = api.ReceiptGone()
	}
	return r, found, err
}

// Finalized answers the transactions in a new final block, and the rejections that were decided on its state.
func (t *Tracker) Finalized(b *block.Block) {
	for _, r := range t.answer(b) {
		t.settle(r, false)
	}
	t.leaveToOthers()
}

// canAnswer reports whether this node, whose newest state is st, will see the block of a transaction soon (PROTOCOL
// U12). A node that observes installs the state after each upgrade message at once (U4).
func (t *Tracker) canAnswer(tx *chain.Tx, st *chain.State) bool {
	ex := t.cfg.Executor
	return ex.CanExecute(st) || tx.Upgrade() != nil && ex.Observes(st)
}

// leaveToOthers gives all transactions up when the chain has switched to a version that this program lacks. Their
// clients repeat them at other nodes (PROTOCOL U12).
func (t *Tracker) leaveToOthers() {
	st := t.cfg.Chain.State()
	if t.cfg.Executor.CanExecute(st) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.pending {
		if !t.canAnswer(p.tx, st) {
			t.giveUp(p, api.NoLeader(0))
		}
	}
}

// answer answers the transactions in b. It returns the rejections that were decided on a state up to b.
func (t *Tracker) answer(b *block.Block) []*peerapi.Rejection {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		return nil
	}
	for i, tx := range b.Txs {
		if p := t.pending[tx.Hash()]; p != nil {
			t.finish(p, api.Receipt{Hash: tx.Hash(), Height: b.Header.Height, Index: uint32(i), BlockHash: b.Hash()},
				nil)
		}
	}
	return t.rejections(func(p *pending) bool {
		return p.rejection != p.deferred && p.rejection.DecidedOn.Height <= b.Header.Height
	})
}

// giveUp answers a client without knowing the end of the transaction: with notProposed if no leader can have it. The
// caller holds the lock.
func (t *Tracker) giveUp(p *pending, notProposed *api.Error) {
	if p.mayBeProposed() {
		t.finish(p, api.Receipt{}, api.UnknownOutcome())
	} else {
		t.finish(p, api.Receipt{}, notProposed)
	}
}

// finish removes p and answers the client. The caller holds the lock.
func (t *Tracker) finish(p *pending, r api.Receipt, err error) {
	h := p.tx.Hash()
	if t.pending[h] != p {
		return
	}
	delete(t.pending, h)
	delete(t.rejected, h)
	nonce := accountNonce{p.tx.Sender(), p.tx.Nonce()}
	if t.nonces[nonce]--; t.nonces[nonce] == 0 {
		delete(t.nonces, nonce)
	}
	if p.forwarding {
		// The client may submit the same bytes again at once. The message with this attempt must not count after
		// that.
		t.sender.Done(p.number)
	}
	t.bytes -= int64(p.tx.Size())
	p.slot.Release()
	if t.clients[p.client].pending--; t.clients[p.client].pending == 0 {
		delete(t.clients, p.client)
	}
	p.resolve(r, err)
	if err != nil {
		t.publishFailure(h, err)
	}
}

func (t *Tracker) publishFailure(hash block.Hash, err error) {
	e := api.TxFailedEvent{Hash: hash, Code: api.CodeInternal, Message: err.Error()}
	if refused, ok := errors.AsType[*api.Error](err); ok {
		e.Code, e.Message = refused.Code, refused.Message
		e.AppCode = refused.AppCode
	}
	e.Message = e.Message[:min(len(e.Message), peerapi.MaxMessageBytes)] // bounds the memory for slow subscribers
	t.cfg.Events.Offer(api.Event{TxFailed: &e})
}

// ClientError returns what a client is answered for an error of the executor.
func ClientError(err error) error {
	te, ok := errors.AsType[*chain.TxError](err)
	if !ok {
		return err
	}
	switch te.Kind {
	case chain.Malformed:
		return api.Malformed(te.Message)
	case chain.WrongChain:
		return &api.Error{Status: 400, Code: api.CodeWrongChain, Message: te.Message}
	case chain.BadSignature:
		return &api.Error{Status: 401, Code: api.CodeBadSignature, Message: te.Message}
	case chain.BadNonce:
		return api.BadNonce(te.ExpectedNonce)
	case chain.Rejected:
		e := api.Rejected(te.Message)
		e.AppCode = te.AppCode
		e.Retryable = te.Retryable
		return e
	case chain.TooLarge:
		return api.TooLarge(block.MaxPayloadBytes)
	case chain.ChainLimit:
		return api.ChainLimit(0)
	case chain.Displaced:
		return api.Overloaded(0)
	}
	return err
}
