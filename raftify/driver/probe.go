package driver

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// A probe is a stream on which the callee returns each record. The first record has the caller's gossip address, to
// which the callee also sends some datagrams.
const (
	probeRounds    = 5
	probeDatagrams = 3
	// probeLargeBytes fills several packets on every network, also one with jumbo frames.
	probeLargeBytes = 32 << 10
)

// Probe is the result of a test of the network between this node and the gossip port of another one.
type Probe struct {
	// Err is why the node did not answer small messages over TCP. RTT and Large are zero then.
	Err error
	// RTT is the shortest of some round trips over TCP.
	RTT time.Duration
	// Large reports that packets of full size passed in both directions. They do not if an MTU is wrong.
	Large bool
	// Datagrams reports that UDP from the node arrives here.
	Datagrams bool
}

// Probe tests the network to a peer or member. It takes some round trips, and some seconds if packets are lost.
func (n *Node) Probe(ctx context.Context, id core.NodeID) Probe {
	g, ok := n.liveness().(*gossip)
	if !ok {
		return Probe{Err: errors.New("this node has no gossip port")}
	}
	begun := time.Now()
	// A node that has moved answers only at the address in the cluster's configuration.
	p := g.probe(ctx, id, n.Addr(id), n.cfg.addr())
	if m, ok := n.Status().Cfg.Member(id); ok && p.Err != nil && m.Addr != n.Addr(id) {
		p = g.probe(ctx, id, m.Addr, n.cfg.addr())
	}
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	for {
		p.Datagrams = !g.paths.lastDatagram(id).Before(begun)
		if p.Datagrams || time.Since(begun) > tcpTimeout || ctx.Err() != nil {
			return p
		}
		<-again.C
	}
}

func (g *gossip) probe(ctx context.Context, id core.NodeID, addr, own string) (p Probe) {
	ap, ok := g.names.resolve(addr)
	if !ok {
		return Probe{Err: fmt.Errorf("%q has no IP address", addr)}
	}
	s, err := g.sockets.dialNode(ctx, id, ap, kindProbe, tcpTimeout)
	if err != nil {
		return Probe{Err: err}
	}
	defer s.Close() //nolint:errcheck // the result is known
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	for i := range probeRounds {
		begun := time.Now()
		if !s.echoes([]byte(own)) {
			return Probe{Err: fmt.Errorf("%s accepts connections and does not answer", addr)}
		}
		if took := time.Since(begun); i == 0 || took < p.RTT {
			p.RTT = took
		}
	}
	p.Large = s.echoes(make([]byte, probeLargeBytes))
	return p
}

// echoes reports whether the peer returns a record in time.
func (s *stream) echoes(record []byte) bool {
	if s.SetDeadline(time.Now().Add(tcpTimeout)) != nil || s.writeRecord(record) != nil {
		return false
	}
	back, ok := s.nextRecord(tcpTimeout)
	return ok && len(back) == len(record)
}

// answerProbe is the callee's side of a probe.
func (g *gossip) answerProbe(s *stream) {
	for i := range probeRounds + 1 {
		record, ok := s.nextRecord(tcpTimeout)
		if !ok || s.writeRecord(record) != nil {
			return
		}
		if i < probeDatagrams && len(record) <= maxAddrBytes {
			if to, ok := g.names.resolve(string(record)); ok {
				g.sendProbe(s.peer, to)
			}
		}
	}
}

func (g *gossip) sendProbe(id core.NodeID, to netip.AddrPort) {
	if b, err := g.sessions.seal(id, kindProbe, nil, to); err == nil {
		g.sockets.trySend(b, to)
	}
}
