package protocol

import (
	"errors"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// packet is a replication message (ch) or a named call (fn). It implements raftifytest.Payload.
type packet struct {
	from, to *node
	ch       *replication.Message
	name     string
	fn       func(now core.Instant)
}

// large reports whether the packet contains blocks.
func (p *packet) large() bool {
	return p.name == "Blocks" || p.ch != nil && p.ch.Type == replication.MsgProp
}

func (p *packet) Receive(now core.Instant) {
	if p.ch != nil {
		replication.Deliver(now, p.to.Core(), p.to.ch, *p.ch)
	} else {
		p.fn(now)
	}
}

func (s *sim) send(p *packet) {
	s.Net.Send(raftifytest.Packet{From: p.from.ID, To: p.to.ID, Payload: p})
}

// Drops implements raftifytest.Filter. A packet is lost if its link is cut when it is sent, even if the link is
// repaired before the packet would arrive.
func (s *sim) Drops(p raftifytest.Packet) bool {
	own, ok := p.Payload.(*packet)
	return ok && (own.from.blocksLost || own.to.starved) && own.large() || !s.Net.Connected(p.From, p.To)
}

// reconnect notifies n and each of its reachable peers that the connection between them has been re-established.
func (s *sim) reconnect(n *node) {
	for _, o := range s.nodes {
		if o != n {
			s.linkUp(n, o)
		}
	}
}

func (s *sim) linkUp(a, b *node) {
	if !s.Net.Connected(a.ID, b.ID) || !s.Net.Connected(b.ID, a.ID) {
		return
	}
	a.Input(func(now core.Instant) { a.ch.PeerUp(now, b.ID) })
	b.Input(func(now core.Instant) { b.ch.PeerUp(now, a.ID) })
}

// setCut cuts or restores the link from a to b.
func (s *sim) setCut(a, b *node, cut bool) {
	if cut {
		s.Net.Cut(a.ID, b.ID)
	} else if !s.Net.Connected(a.ID, b.ID) {
		s.Net.HealLink(a.ID, b.ID)
		if s.rng.Chance(0.5) {
			s.linkUp(a, b)
		}
	}
}

// setCutBoth cuts or restores the links in both directions.
func (s *sim) setCutBoth(a, b *node, cut bool) {
	s.setCut(b, a, cut)
	s.setCut(a, b, cut)
}

var errNoResponse = errors.New("no answer in time")

// fetch requests blocks from a peer's durable chain.
func (n *node) fetch(f replication.Fetch) {
	s := n.s
	gen := n.gen
	peer := s.byID[f.Peer]
	s.reached("fetch")
	s.send(&packet{from: n, to: peer, name: "Fetch from " + f.To.String(), fn: func(core.Instant) {
		blocks, err := peer.serve(f)
		s.send(&packet{from: peer, to: n, name: "Blocks", fn: func(now core.Instant) {
			if gen == n.gen {
				n.fetched(now, f.ID, blocks, err)
			}
		}})
	}})
	n.After(s.tm.MinElection, func(now core.Instant) { n.fetched(now, f.ID, nil, errNoResponse) })
}

func (n *node) fetched(now core.Instant, id uint64, blocks []replication.CertifiedBlock, err error) {
	n.ch.Fetched(now, id, blocks, err)
	n.Core().Process(now)
}

// serve responds to a Fetch with a batch of blocks. If possible, it extends the batch so that it ends with a certified
// block. Like a real response, the batch also has a hard limit, which is twice the usual size.
func (n *node) serve(f replication.Fetch) ([]replication.CertifiedBlock, error) {
	im := &n.disk
	if base := im.base(); f.From < base {
		return nil, &replication.PrunedError{Base: base}
	}
	var out []replication.CertifiedBlock
	for h := max(f.From, 1); int(h) < len(im.blocks); h++ {
		b := im.blocks[h]
		if len(out) >= n.s.set.batch && out[len(out)-1].CTerm != 0 {
			break
		}
		if len(out) >= 2*n.s.set.batch {
			n.s.reached("batch cut")
			break
		}
		out = append(out, replication.CertifiedBlock{Block: b.blk, CTerm: b.cterm})
		if b.hash == f.To.Hash {
			break
		}
	}
	if len(out) > n.s.set.batch {
		n.s.reached("batch extended")
	}
	return out, nil
}
