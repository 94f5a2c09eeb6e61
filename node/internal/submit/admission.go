package submit

import (
	"context"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// maxHeldRejections bounds the rejections that wait until a takeover is acknowledged. The origins of the others ask.
const maxHeldRejections = 65536

// Lead empties the pool and accepts forwarded transactions for term. Term 0 accepts none. Forwarded transactions that
// came before were for an earlier leadership: their origins send the transactions to the present leader (PROTOCOL T2).
// The owner loop calls it.
func (t *Tracker) Lead(term core.Term) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg.Pool.Lead(term)
	t.leads = term
	t.acked = false
	t.heldRejections = nil
}

// TakeoverAcked sends the rejections that waited until a majority had acknowledged the takeover. The owner loop calls
// it.
func (t *Tracker) TakeoverAcked() {
	t.mu.Lock()
	defer t.mu.Unlock()
	held := t.heldRejections
	t.acked, t.heldRejections = true, nil
	if len(held) > 0 && !t.stopped {
		t.wg.Go(func() { t.deliver(held) })
	}
}

// Forward takes the forwarded transactions in a message of another member, and returns a code for each.
func (t *Tracker) Forward(ctx context.Context, from string, s peerapi.Stamp, list []peerapi.Forwarded) []byte {
	// Other members learn of an election before the takeover is done.
	t.cfg.View.Wait(ctx, func(v *replication.View) bool { return v.Leading || v.Role != core.RoleLeader })
	raw := make([]*block.Tx, len(list))
	for i, f := range list {
		raw[i] = f.Tx
	}
	txs := make([]candidate, len(raw))
	for i, p := range t.cfg.Executor.ParseAll(raw) {
		if err := Refusal(t.cfg.Executor, t.cfg.Chain, p); err != nil {
			t.cfg.Logger.Warn().Err(err).Str("peer", from).Msg("a peer forwarded a transaction that does not parse")
			continue
		}
		txs[i] = candidate{p.Tx, list[i].Client}
	}
	return t.admit(from, s, txs)
}

// Held returns 1 for each transaction whose newest attempt from a member is in the pool, otherwise 0.
func (t *Tracker) Held(from string, term core.Term, hashes []block.Hash) []byte {
	t.mu.Lock() // between two messages, not while the forwarded transactions of one enter the pool
	defer t.mu.Unlock()
	held := make([]byte, len(hashes))
	for i, h := range hashes {
		if t.cfg.Pool.Holds(from, term, h) {
			held[i] = 1
		}
	}
	return held
}

// candidate is a forwarded transaction and its client. tx is nil if it did not parse.
type candidate struct {
	tx     *chain.Tx
	client fairshare.Client
}

// admit takes the forwarded transactions of one message into the pool, all or none, and returns a code for each.
func (t *Tracker) admit(from string, s peerapi.Stamp, txs []candidate) []byte {
	defer t.cfg.Pool.RejectRemoved() // without the lock, which Rejected takes
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.admits(from, s) {
		return slices.Repeat([]byte{peerapi.ForwardNotLeader}, len(txs))
	}
	if t.cfg.Health.NoSpace() {
		return slices.Repeat([]byte{peerapi.ForwardNoSpace}, len(txs))
	}
	codes := slices.Repeat([]byte{peerapi.ForwardOverloaded}, len(txs))
	now := t.cfg.Pool.Uptime()
	for i, c := range txs {
		if c.tx == nil {
			continue // its origin accepts what this node does not: it backs off
		}
		if p := t.pending[c.tx.Hash()]; from == t.cfg.ID && (p == nil || p.number != s.Number) {
			codes[i] = peerapi.ForwardNotLeader // the client was answered before this call got here
		} else if t.cfg.Pool.Add(c.tx, execution.Attempt{Node: from, Number: s.Number, Client: c.client}, now) == nil {
			codes[i] = peerapi.ForwardAccepted
		}
	}
	return codes
}

// admits reports whether the present leadership may execute the forwarded transactions in a message: they were made for
// it, and no later message of their origin has replaced them (PROTOCOL T2). The caller holds the lock.
func (t *Tracker) admits(from string, s peerapi.Stamp) bool {
	if t.leads == 0 || s.Term != t.leads {
		return false
	}
	if from == t.cfg.ID {
		return true // admit compares each forwarded transaction with what is pending here
	}
	if m, ok := t.cfg.Election.Status().Cfg.Member(core.NodeID(from)); !ok || m.Inc != s.Inc {
		return false
	}
	w := t.windows[from]
	if w == nil {
		w = &Window{}
		t.windows[from] = w
	}
	return w.Admit(s)
}

// Rejected sends the rejections that the leadership of a term decided. Those of an earlier leadership do not count any
// more.
//
// A new leader keeps them until a majority has acknowledged its takeover. Before that, a block of an older leader may
// still follow the block that a rejection was decided on, and hold the transaction (PROTOCOL T3).
func (t *Tracker) Rejected(term core.Term, rejections []execution.Rejection) {
	t.mu.Lock()
	if term != t.leads {
		t.mu.Unlock()
		return // the origins send the transactions to the present leader
	}
	if !t.acked {
		room := maxHeldRejections - len(t.heldRejections)
		t.heldRejections = append(t.heldRejections, rejections[:min(len(rejections), room)]...)
		rejections = nil
	}
	t.mu.Unlock()
	t.deliver(rejections)
}

// deliver sends each rejection to the origins of the forwarded transactions.
func (t *Tracker) deliver(rejections []execution.Rejection) {
	for _, x := range rejections {
		for _, c := range x.Copies {
			r := peerapi.Rejection{Hash: x.Tx, Number: c.Number, Err: x.Err, DecidedOn: x.DecidedOn}
			if c.Node == t.cfg.ID {
				t.ReceiveRejection(r)
			} else if err := t.cfg.Peers.SendRejection(c.Node, r); err != nil {
				t.cfg.Logger.Debug().Err(err).Str("peer", c.Node).Msg("rejection not sent: that node asks for it")
			}
		}
	}
}

// Window is what a leader remembers of the messages of one origin. The zero value has seen none. It is for one
// goroutine.
type Window struct {
	inc    core.Inc
	newest uint64
	open   []uint64 // earlier messages that did not arrive and that the origin waited for when it sent the newest
}

// Admit reports whether the forwarded transactions in a message may be taken. It returns true at most once for each
// message, and never for one that the origin had given up when it sent another that was admitted. The caller has
// checked the term, and that the incarnation is the one that the configuration has for the origin.
func (w *Window) Admit(m peerapi.Stamp) bool {
	if m.Inc != w.inc {
		*w = Window{inc: m.Inc}
	}
	if m.Number > w.newest {
		var open []uint64
		for _, n := range m.Open {
			if n > w.newest || slices.Contains(w.open, n) {
				open = append(open, n)
			}
		}
		w.newest, w.open = m.Number, open
		return true
	}
	i := slices.Index(w.open, m.Number)
	if i < 0 {
		return false
	}
	w.open = slices.Delete(w.open, i, i+1)
	return true
}
