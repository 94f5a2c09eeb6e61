package protocol

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// client is a simulated client that owns one account. It submits transactions to random nodes in nonce order, a few at
// a time, and resubmits them after a timeout.
type client struct {
	s       *sim
	account uint8
	next    uint64 // nonce of the next new transaction
	done    uint64 // all transactions with lower nonces are acknowledged
}

func (c *client) loop() {
	s := c.s
	if !s.set.quiet && c.next < c.done+uint64(s.set.window) {
		c.next++
		c.submit(c.next - 1)
	}
	s.After(s.jitter(s.set.think), c.loop)
}

// submit submits the transaction to random nodes until it is final.
func (c *client) submit(nonce uint64) {
	s := c.s
	if nonce < c.done {
		return
	}
	nodes := s.nodes
	if s.serving != nil {
		nodes = s.serving
	}
	n := nodes[s.rng.IntN(len(nodes))]
	s.After(s.jitter(ms), func() {
		n.Input(func(now core.Instant) { n.accept(now, ledgerTx{account: c.account, nonce: nonce}) })
	})
	s.After(100*ms+s.rng.Between(0, 100*ms), func() { c.submit(nonce) })
}

// final records that the client's transaction is in the committed and signed block ref.
func (c *client) final(nonce uint64, ref replication.Ref) {
	c.s.chk.Acknowledged(ledgerTx{account: c.account, nonce: nonce}.tx(), ref)
	if nonce+1 > c.done {
		c.done = nonce + 1
		c.s.acked++
	}
}

func (n *node) committed() state { return n.s.led.after[n.ch.Commit().Hash] }

// accept receives a transaction from a client or another node.
func (n *node) accept(now core.Instant, p ledgerTx) {
	if p.nonce < n.committed().next[p.account] {
		n.ackClient(p)
		return
	}
	pool := &n.pool[p.account]
	i, ok := slices.BinarySearch(*pool, p.nonce)
	if !ok {
		*pool = slices.Insert(*pool, i, p.nonce)
	}
	n.tryBuild(now)
}

// ackClient finds the block that contains committed transaction p, and sends the client its acknowledgement.
func (n *node) ackClient(p ledgerTx) {
	at := n.ch.Commit()
	for {
		b := n.s.led.blocks[at.Hash]
		if n.s.led.after[b.Header.Parent].next[p.account] <= p.nonce {
			n.s.clients[p.account].final(p.nonce, at)
			return
		}
		at = replication.Ref{Height: at.Height - 1, Hash: b.Header.Parent}
	}
}

// finalize acknowledges all pending transactions that are committed now.
func (n *node) finalize() {
	st := n.committed()
	for a := range n.pool {
		for len(n.pool[a]) > 0 && n.pool[a][0] < st.next[a] {
			n.ackClient(ledgerTx{account: uint8(a), nonce: n.pool[a][0]})
			n.pool[a] = n.pool[a][1:]
		}
	}
}

func (n *node) pending() []ledgerTx {
	var out []ledgerTx
	for a := range n.pool {
		for _, k := range n.pool[a] {
			out = append(out, ledgerTx{account: uint8(a), nonce: k})
		}
	}
	return out
}

// forward periodically sends the pending transactions to the leader.
func (n *node) forward(gen int) {
	if gen != n.gen {
		return
	}
	s := n.s
	if !n.Paused() {
		leader := s.byID[n.Status.Leader]
		if all := n.pending(); len(all) > 0 && leader != nil && leader != n {
			s.send(&packet{from: n, to: leader, name: "Transactions", fn: func(now core.Instant) {
				for _, p := range all {
					leader.accept(now, p)
				}
			}})
		}
		n.maybeFetchSnapshot()
		n.Input(n.tryBuild)
	}
	s.After(s.jitter(30*ms), func() { n.forward(gen) })
}

// tryBuild builds a block from the pending transactions, if the node may propose one. The block is proposed after a
// delay, which models execution outside the owner loop.
func (n *node) tryBuild(core.Instant) {
	s := n.s
	if n.building || !n.ch.CanPropose() {
		return
	}
	tip := n.ch.Tip()
	parent := s.led.after[tip.Hash]
	end, ok := n.mayBuild(parent, tip)
	if !ok {
		return
	}
	b := s.led.build(block.Header{
		ChainID: "sim", Height: tip.Height + 1, Parent: tip.Hash, TimeMs: s.Now().Milliseconds(),
		ChainVersion: versionNames[parent.version],
		Proposer:     string(n.ID), Term: uint64(n.Status.Term),
	}, slices.Concat(n.pending(), n.submissions.proposable(), end), s.set.blockTxs, n.exec.corrupted)
	if b == nil {
		return
	}
	n.building = true
	n.After(s.jitter(s.set.exec), func(now core.Instant) {
		n.building = false
		n.exec.known[b.Hash()] = true
		s.chk.Block(b)
		if n.ch.Propose(now, b) != nil {
			s.reached("block built on an old tip")
		}
		n.Core().Process(now)
		n.tryBuild(now)
	})
}

// round is a read that waits for a round of heartbeats.
type round struct {
	seq  uint64
	term core.Term
	fn   func()
}

// wait is a read that waits until the node has committed height h.
type wait struct {
	h  block.Height
	fn func()
}

func (c *client) readLoop() {
	s := c.s
	if s.set.reads > 0 {
		n := s.nodes[s.rng.IntN(len(s.nodes))]
		s.After(s.jitter(s.set.reads), c.readLoop)
		n.read()
	}
}

// read performs one linearizable read at n (R20).
func (n *node) read() {
	s := n.s
	began := s.decided()
	n.Input(func(now core.Instant) {
		serve := func(h block.Height) {
			n.waits = append(n.waits, wait{h, func() {
				s.reached("read served")
				s.chk.Read(n.ID, began, n.ch.Commit().Height)
			}})
		}
		if n.ch.Leading() {
			n.lead(now, serve)
			return
		}
		if s.opt.ruleOff(driverOwnCommit) {
			serve(n.ch.Commit().Height)
			return
		}
		leader := s.byID[n.Status.Leader]
		gen := n.gen
		if leader == nil || leader == n {
			return
		}
		s.send(&packet{from: n, to: leader, name: "ReadIndex", fn: func(now core.Instant) {
			leader.lead(now, func(h block.Height) {
				s.send(&packet{from: leader, to: n, name: "ReadIndexResp", fn: func(core.Instant) {
					if gen == n.gen {
						s.reached("follower read")
						serve(h)
					}
				}})
			})
		}})
	})
}

// lead performs the leader's part of a linearizable read. It notes the committed height, confirms its leadership with
// a round of heartbeats, and then passes the height to fn.
func (n *node) lead(now core.Instant, fn func(h block.Height)) {
	h, ok := n.ch.ReadHeight()
	if !ok {
		return
	}
	seq, err := n.Core().RequestRound(now)
	if err != nil {
		return
	}
	n.rounds = append(n.rounds, round{seq, n.Status.Term, func() { fn(h) }})
}

func (n *node) roundDone(seq uint64) {
	for len(n.rounds) > 0 && n.rounds[0].seq <= seq {
		fn := n.rounds[0].fn
		n.rounds = n.rounds[1:]
		fn()
	}
}

func (n *node) serveWaits() {
	keep := n.waits[:0]
	for _, w := range n.waits {
		if n.ch.Commit().Height >= w.h {
			w.fn()
		} else {
			keep = append(keep, w)
		}
	}
	n.waits = keep
}
