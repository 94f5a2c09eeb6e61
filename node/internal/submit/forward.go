package submit

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	maxForwardTxs   = peerapi.MaxForwardTxs
	maxForwardBytes = 4 << 20         // soft limit: the last client batch in a message may exceed it
	forwardTimeout  = 2 * time.Second // base timeout, to which the transfer time is added
	// maxForwards is the maximum number of messages in flight to the leader. Transactions that arrive in the meantime
	// are batched into the next message, so a busier node needs fewer messages per transaction.
	maxForwards = 2
	// maxPacedForwards replaces maxForwards when the latency to the leader is high. The additional messages are spaced
	// out at the interval returned by Network.PipelineIntervalTo.
	maxPacedForwards = 16
)

// codeNoResponse is the status code that we record for a forwarded transaction when the leader did not respond. The
// transaction may nevertheless be in a block. Leaders never send this code.
const codeNoResponse = 0

// forwardRequest is one message that carries a batch of transactions to the leader of a term.
type forwardRequest struct {
	leader string
	stamp  peerapi.ForwardStamp
	batch  []*pendingTx
	bytes  int // total size of the batch
	// timeout includes the transfer time of the earlier messages that are still in flight.
	timeout time.Duration
}

// Run forwards queued transactions to the leader, and periodically checks the pending transactions for retries and
// timeouts, until ctx is canceled.
func (t *Tracker) Run(ctx context.Context) {
	defer t.cancel()
	sweep := time.NewTimer(sweepInterval)
	defer sweep.Stop()
	defer t.paced.Stop()
	for {
		t.sendQueued() //nolint:contextcheck // requests end with the Tracker, or with the leader's time
		select {
		case <-t.wake:
			if wait := t.nextSweepDelay(); wait > 0 {
				sweep.Reset(wait)
			}
		case <-t.paced.C:
		case <-sweep.C:
			if t.sweep() { //nolint:contextcheck // the same
				sweep.Reset(sweepInterval)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (t *Tracker) signal() {
	wait.Wake(t.wake)
}

// sendQueued forwards queued transactions for as long as a leader is known and the limit on messages in flight allows.
func (t *Tracker) sendQueued() {
	for {
		f := t.nextForward(t.cfg.View.Load())
		if f == nil {
			return
		}
		t.send(f)
	}
}

// canForward reports whether there is a leader to forward transactions to. If this node is the leader, it must have
// completed its takeover.
func (t *Tracker) canForward(v *replication.View) bool {
	return v.Leader != "" && (v.Leader != t.cfg.ID || v.Leading)
}

// nextForward removes a batch of transactions from the queue and returns the message that carries them. It returns nil
// if there is nothing to send, or if no message may be sent now.
func (t *Tracker) nextForward(v *replication.View) *forwardRequest {
	if !t.canForward(v) {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopped || v.Leader != t.cfg.ID && !t.hasForwardSlot(v.Leader) {
		return nil
	}
	if v.Leader != t.session.leader || v.Term != t.term {
		// Either v is stale, or LeaderChanged has not yet requeued the older transactions. It signals Run when it
		// does.
		return nil
	}
	if t.unsorted {
		// An account's nonces must arrive in order, because the leader buffers only a few transactions that are
		// waiting for an earlier nonce.
		slices.SortFunc(t.queue, compareTags)
		t.unsorted = false
	}
	var batch []*pendingTx
	size, i := 0, 0
	for ; i < len(t.queue); i++ {
		p := t.queue[i]
		if len(batch) > 0 && !fitsForward(batch, size, p) {
			break
		}
		p.queued = false
		t.served = max(t.served, p.startTag)
		if t.pending[p.tx.Hash()] != p || p.forwarding || p.rejection != nil {
			continue
		}
		size += p.tx.Size()
		batch = append(batch, p)
	}
	if t.queue = t.queue[i:]; len(t.queue) == 0 {
		t.queue = nil
	}
	if len(batch) == 0 {
		return nil
	}
	return t.newForward(v, batch)
}

// fitsForward reports whether next may join a message that contains batch, whose total size is size. Messages can be
// reordered, so a client's batch is never split between two. Only a batch from inside this process can exceed the
// largest request body, and it may then be split.
func fitsForward(batch []*pendingTx, size int, next *pendingTx) bool {
	limit := maxForwardBytes
	if batch[len(batch)-1].lastSerial == next.lastSerial {
		limit += block.MaxPayloadBytes
	}
	return size < limit && len(batch)+int(next.lastSerial-next.serial) < maxForwardTxs
}

// hasForwardSlot reports whether another message may be sent to the leader now. If only pacing prevents it,
// hasForwardSlot sets a timer so that Run retries at the right time. The caller holds the lock.
func (t *Tracker) hasForwardSlot(leader string) bool {
	if t.forwards < maxForwards {
		return true
	}
	if len(t.queue) == 0 || t.forwards >= maxPacedForwards || t.forwardBytes >= maxForwardBytes ||
		t.cfg.Network == nil {
		return false
	}
	pace := t.cfg.Network.PipelineIntervalTo(leader)
	if left := t.forwardedAt + pace - t.cfg.Pool.Uptime(); pace > 0 && left > 0 {
		t.paced.Reset(left)
		return false
	}
	return pace > 0
}

// newForward creates the message that carries batch to the leader, and counts it as in flight, so the caller must send
// it. The caller holds the lock and has checked under it that the Tracker is not stopped, which ensures that Close
// waits for the response.
func (t *Tracker) newForward(v *replication.View, batch []*pendingTx) *forwardRequest {
	f := &forwardRequest{leader: v.Leader, stamp: t.sequencer.Next(v.Term), batch: batch}
	if v.Leader == t.cfg.ID {
		t.sequencer.Done(f.stamp.Number)
	} else {
		for _, p := range batch {
			f.bytes += p.tx.Size()
		}
		t.forwards++
		t.forwardBytes += f.bytes
		t.forwardedAt, f.timeout = t.cfg.Pool.Uptime(), forwardTimeout+replication.TransferTime(t.forwardBytes)
		t.wg.Add(1)
	}
	for _, p := range batch {
		p.forwarding = true
		p.held = false
		p.term = v.Term
		p.number = f.stamp.Number
	}
	return f
}

// send delivers a message to the leader. If this node is the leader, that is a direct call. Otherwise the request runs
// in the background.
func (t *Tracker) send(f *forwardRequest) {
	if f.leader == t.cfg.ID {
		txs := make([]candidate, len(f.batch))
		for i, p := range f.batch {
			txs[i] = candidate{p.tx, p.client}
		}
		t.onForwardResponse(f, t.admit(t.cfg.ID, f.stamp, txs))
		return
	}
	go func() {
		defer t.wg.Done()
		t.onForwardResponse(f, t.request(f))
		t.mu.Lock()
		t.forwards--
		t.forwardBytes -= f.bytes
		more := len(t.queue) > 0
		t.mu.Unlock()
		if more {
			t.signal()
		}
	}()
}

func (t *Tracker) request(f *forwardRequest) []byte {
	raw := make([]peerapi.ForwardedTx, len(f.batch))
	for i, p := range f.batch {
		raw[i] = peerapi.ForwardedTx{Tx: p.tx.Raw(), Client: p.client}
	}
	ctx, cancel := t.leaderContext(f.leader, f.timeout)
	defer cancel()
	codes, err := t.cfg.Peers.Forward(ctx, f.leader, f.stamp, raw)
	if err == nil {
		return codes
	}
	code := byte(codeNoResponse)
	if peerapi.IsNotSent(err) {
		code = peerapi.ForwardNotLeader
	}
	return slices.Repeat([]byte{code}, len(f.batch))
}

// leaderContext returns a context for a request to leader. The context is canceled after timeout, or when another node
// becomes the leader.
func (t *Tracker) leaderContext(leader string, timeout time.Duration) (context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.session.ctx, timeout)
	if t.session.leader != leader {
		cancel()
	}
	return ctx, cancel
}

// onForwardResponse updates the transactions in f according to the leader's status codes. It is also called when the
// request failed or timed out.
func (t *Tracker) onForwardResponse(f *forwardRequest, codes []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sequencer.Done(f.stamp.Number)
	now := t.cfg.Pool.Uptime()
	v := t.cfg.View.Load()
	for i, p := range f.batch {
		p.forwarding, p.confirmed = false, now
		if v.Leader != "" && v.Term != f.stamp.Term && codes[i] != peerapi.ForwardOverloaded &&
			t.pending[p.tx.Hash()] == p {
			t.enqueue(p) // the leader has changed, and LeaderChanged skipped transactions in flight
			t.signal()
		}
		switch codes[i] {
		case peerapi.ForwardAccepted:
			p.proposed, p.held = true, true
		case codeNoResponse:
			p.proposed = true
			t.retryLater(p) // the connection was lost
		case peerapi.ForwardNotLeader:
			t.retryLater(p) // that node is most likely about to become the leader
		case peerapi.ForwardOverloaded:
			if !p.proposed {
				t.finish(p, api.Receipt{}, apierror.Overloaded(0))
			}
		case peerapi.ForwardNoSpace:
			if !p.proposed && !p.queued { // if p is queued again, the new leader may have disk space
				t.finish(p, api.Receipt{}, apierror.NoSpace(0))
			}
		}
	}
}

// retryLater marks p to be resent by the next sweep, and schedules that sweep early. The caller holds the lock.
func (t *Tracker) retryLater(p *pendingTx) {
	p.term, t.retrySoon = 0, true
	t.signal()
}

// pollEntry is a pending transaction for which we ask the leader whether it still holds the latest attempt.
type pollEntry struct {
	*pendingTx
	copy uint64 // number of the message that carried the attempt
}

// pollLeader checks whether the leader still holds transactions that it accepted but has not decided, and requeues only
// those that it no longer holds. That happens if a rejection was lost, or if the leader dropped a transaction for lack
// of space. We ask instead of simply resending because a delayed poll is harmless, whereas a delayed duplicate
// attempt is not.
func (t *Tracker) pollLeader(v *replication.View, silent []pollEntry) {
	for batch := range slices.Chunk(silent, maxForwardTxs) {
		hashes := make([]block.Hash, len(batch))
		for i, q := range batch {
			hashes[i] = q.tx.Hash()
		}
		var held []byte
		if v.Leader == t.cfg.ID {
			held = t.Held(t.cfg.ID, v.Term, hashes)
		} else {
			ctx, cancel := t.leaderContext(v.Leader, forwardTimeout)
			response, err := t.cfg.Peers.Held(ctx, v.Leader, v.Term, hashes)
			cancel()
			if err != nil {
				break // the next sweep will ask again
			}
			held = response
		}
		t.mu.Lock()
		for i, q := range batch {
			if t.pending[hashes[i]] != q.pendingTx || q.number != q.copy || q.forwarding || q.rejection != nil {
				continue
			}
			if q.confirmed = t.cfg.Pool.Uptime(); held[i] == 0 {
				t.enqueue(q.pendingTx)
			}
		}
		t.mu.Unlock()
		t.signal()
	}
	t.mu.Lock()
	t.polling = false
	t.mu.Unlock()
}

// runBits is the number of low bits in a message number that count messages within one run of the node. The high bits
// hold the boot number. The counter starts in the lower half of its range, at an offset derived from the incarnation.
const runBits = 40

// Sequencer assigns numbers to the messages that a node forwards during one run, and tracks which are still awaiting a
// response. It is not safe for concurrent use.
type Sequencer struct {
	inc  core.Inc
	last uint64
	open []uint64
}

// NewSequencer returns a Sequencer for the given incarnation and boot number.
func NewSequencer(inc core.Inc, boot uint64) Sequencer {
	return Sequencer{inc: inc, last: boot<<runBits | uint64(binary.BigEndian.Uint32(inc[:4]))<<(runBits-1-32)}
}

// Next returns the stamp for the next message. The caller must eventually call Done with the stamp's number.
func (s *Sequencer) Next(term core.Term) peerapi.ForwardStamp {
	s.last++
	m := peerapi.ForwardStamp{Inc: s.inc, Term: term, Number: s.last, Open: slices.Clone(s.open)}
	s.open = append(s.open, s.last)
	return m
}

// Done records that the message with this number has received a response or has been abandoned.
func (s *Sequencer) Done(number uint64) {
	s.open = slices.DeleteFunc(s.open, func(n uint64) bool { return n == number })
}
