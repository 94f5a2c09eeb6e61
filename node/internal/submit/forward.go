package submit

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	maxForwardTxs   = peerapi.MaxForwardTxs
	maxForwardBytes = 4 << 20         // a message ends with the transaction that exceeds this
	forwardTimeout  = 2 * time.Second // besides the time for the bytes
	// maxForwards is how many messages may be on their way to the leader at once. Transactions that come in the
	// meantime share the next one: the busier a node, the fewer messages a transaction costs.
	maxForwards = 2
	// maxPacedForwards is the limit for a leader that is far away. Further messages leave at the pace of the network.
	maxPacedForwards = 16
)

// codeUnanswered stands for the code of a forwarded transaction when no answer came: it may be
// in a block. Leaders never send it.
const codeUnanswered = 0

// forward is one message with forwarded transactions to the leader of a term.
type forward struct {
	leader string
	stamp  peerapi.Stamp
	batch  []*pending
	bytes  int // of the batch
	// timeout includes the time for the messages before this one.
	timeout time.Duration
}

// Run sends queued transactions to the leader, and checks pending ones while there are any, until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	defer t.cancel()
	sweep := time.NewTimer(sweepEvery)
	defer sweep.Stop()
	defer t.paced.Stop()
	for {
		t.sendQueued() //nolint:contextcheck // requests end with the Tracker, or with the leader's time
		select {
		case <-t.wake:
			if wait := t.nextSweep(); wait > 0 {
				sweep.Reset(wait)
			}
		case <-t.paced.C:
		case <-sweep.C:
			if t.sweep() { //nolint:contextcheck // the same
				sweep.Reset(sweepEvery)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (t *Tracker) signal() {
	wait.Wake(t.wake)
}

// sendQueued sends what is queued, as far as there is a leader, and room for another message.
func (t *Tracker) sendQueued() {
	for {
		f := t.nextForward(t.cfg.View.Load())
		if f == nil {
			return
		}
		t.send(f)
	}
}

// canForward reports whether forwarded transactions can be sent to the leader now. This node takes its own only when
// its takeover is done.
func (t *Tracker) canForward(v *replication.View) bool {
	return v.Leader != "" && (v.Leader != t.cfg.ID || v.Leading)
}

// nextForward removes a batch from the queue and makes the message for it. It returns nil if there is no batch, or no
// room for a message.
func (t *Tracker) nextForward(v *replication.View) *forward {
	if !t.canForward(v) {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stopped || v.Leader != t.cfg.ID && !t.mayForward(v.Leader) {
		return nil
	}
	if v.Leader != t.session.leader || v.Term != t.term {
		return nil // v is outdated, or LeaderChanged has yet to queue the older transactions and to signal
	}
	if t.unsorted {
		// The nonces of an account must arrive in order: a leader keeps only a few that wait for an earlier one.
		slices.SortFunc(t.queue, compareTags)
		t.unsorted = false
	}
	var batch []*pending
	size, i := 0, 0
	for ; i < len(t.queue) && len(batch) < maxForwardTxs && size < maxForwardBytes; i++ {
		p := t.queue[i]
		if len(batch) > 0 && len(batch)+p.rest >= maxForwardTxs {
			break // a list travels in one message, because two messages may overtake each other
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

// mayForward reports whether another message may leave for the leader now. If only the pace holds it back, Run tries
// again in time. The caller holds the lock.
func (t *Tracker) mayForward(leader string) bool {
	if t.forwards < maxForwards {
		return true
	}
	if len(t.queue) == 0 || t.forwards >= maxPacedForwards || t.forwardBytes >= maxForwardBytes ||
		t.cfg.Network == nil {
		return false
	}
	pace := t.cfg.Network.PaceTo(leader)
	if left := t.forwardedAt + pace - t.cfg.Pool.Uptime(); pace > 0 && left > 0 {
		t.paced.Reset(left)
		return false
	}
	return pace > 0
}

// newForward makes the message that carries a batch to the leader. It must be sent. The caller holds the lock, under
// which the Tracker was not stopped yet, so that Close waits for the answer.
func (t *Tracker) newForward(v *replication.View, batch []*pending) *forward {
	f := &forward{leader: v.Leader, stamp: t.sender.Next(v.Term), batch: batch}
	if v.Leader == t.cfg.ID {
		t.sender.Done(f.stamp.Number)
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

// send brings a message to the leader. To this node that is a call. It does not wait for the answer of another node.
func (t *Tracker) send(f *forward) {
	if f.leader == t.cfg.ID {
		txs := make([]candidate, len(f.batch))
		for i, p := range f.batch {
			txs[i] = candidate{p.tx, p.client}
		}
		t.onAnswer(f, t.admit(t.cfg.ID, f.stamp, txs))
		return
	}
	go func() {
		defer t.wg.Done()
		t.onAnswer(f, t.request(f))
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

func (t *Tracker) request(f *forward) []byte {
	raw := make([]peerapi.Forwarded, len(f.batch))
	for i, p := range f.batch {
		raw[i] = peerapi.Forwarded{Tx: p.tx.Raw(), Client: p.client}
	}
	ctx, cancel := t.untilReplaced(f.leader, f.timeout)
	defer cancel()
	codes, err := t.cfg.Peers.Forward(ctx, f.leader, f.stamp, raw)
	if err == nil {
		return codes
	}
	code := byte(codeUnanswered)
	if peerapi.NotSent(err) {
		code = peerapi.ForwardNotLeader
	}
	return slices.Repeat([]byte{code}, len(f.batch))
}

// untilReplaced returns a context for a request to a leader. It ends when another node leads, or after timeout.
func (t *Tracker) untilReplaced(leader string, timeout time.Duration) (context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.session.ctx, timeout)
	if t.session.leader != leader {
		cancel()
	}
	return ctx, cancel
}

// onAnswer records the leader's answer to a message, or that the message was given up.
func (t *Tracker) onAnswer(f *forward, codes []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sender.Done(f.stamp.Number)
	now := t.cfg.Pool.Uptime()
	v := t.cfg.View.Load()
	for i, p := range f.batch {
		p.forwarding, p.confirmed = false, now
		if v.Leader != "" && v.Term != f.stamp.Term && codes[i] != peerapi.ForwardOverloaded &&
			t.pending[p.tx.Hash()] == p {
			t.enqueue(p) // the leader has changed since, and LeaderChanged left out what was on its way
			t.signal()
		}
		switch codes[i] {
		case peerapi.ForwardAccepted:
			p.proposed, p.held = true, true
		case codeUnanswered:
			p.proposed = true
			t.retryLater(p) // the connection was lost
		case peerapi.ForwardNotLeader:
			t.retryLater(p) // most likely that node is about to lead
		case peerapi.ForwardOverloaded:
			if !p.proposed {
				t.finish(p, api.Receipt{}, api.Overloaded(0))
			}
		case peerapi.ForwardNoSpace:
			if !p.proposed && !p.queued { // a leader that was elected since may have space
				t.finish(p, api.Receipt{}, api.NoSpace(0))
			}
		}
	}
}

// retryLater marks p for a new attempt in the next sweep, and brings that sweep forward. The caller holds the lock.
func (t *Tracker) retryLater(p *pending) {
	p.term, t.retrySoon = 0, true
	t.signal()
}

// question asks whether the leader still has the newest attempt of a transaction.
type question struct {
	*pending
	copy uint64 // the number of its message
}

// ask finds out which transactions the leader does not have any more although no answer came: its rejection may have
// been lost, or it had no room. Another attempt is made only of those. The network may delay a question for any
// time, which it may not do with a forwarded transaction.
func (t *Tracker) ask(v *replication.View, silent []question) {
	for batch := range slices.Chunk(silent, maxForwardTxs) {
		hashes := make([]block.Hash, len(batch))
		for i, q := range batch {
			hashes[i] = q.tx.Hash()
		}
		var held []byte
		if v.Leader == t.cfg.ID {
			held = t.Held(t.cfg.ID, v.Term, hashes)
		} else {
			ctx, cancel := t.untilReplaced(v.Leader, forwardTimeout)
			answer, err := t.cfg.Peers.Held(ctx, v.Leader, v.Term, hashes)
			cancel()
			if err != nil {
				break // the next sweep asks again
			}
			held = answer
		}
		t.mu.Lock()
		for i, q := range batch {
			if t.pending[hashes[i]] != q.pending || q.number != q.copy || q.forwarding || q.rejection != nil {
				continue
			}
			if q.confirmed = t.cfg.Pool.Uptime(); held[i] == 0 {
				t.enqueue(q.pending)
			}
		}
		t.mu.Unlock()
		t.signal()
	}
	t.mu.Lock()
	t.asking = false
	t.mu.Unlock()
}

// runBits is how many numbers one run of a node has. It begins somewhere in the first half of them.
const runBits = 40

// Sender numbers the messages of one run of an origin. It is for one goroutine.
type Sender struct {
	inc  core.Inc
	last uint64
	open []uint64
}

// NewSender returns the Sender of the run with the given boot number.
func NewSender(inc core.Inc, boot uint64) Sender {
	return Sender{inc: inc, last: boot<<runBits | uint64(binary.BigEndian.Uint32(inc[:4]))<<(runBits-1-32)}
}

// Next returns the stamp of the next message. Done must be called with its number.
func (s *Sender) Next(term core.Term) peerapi.Stamp {
	s.last++
	m := peerapi.Stamp{Inc: s.inc, Term: term, Number: s.last, Open: slices.Clone(s.open)}
	s.open = append(s.open, s.last)
	return m
}

// Done ends the wait for a message: it was answered, or the origin gave it up.
func (s *Sender) Done(number uint64) {
	s.open = slices.DeleteFunc(s.open, func(n uint64) bool { return n == number })
}
