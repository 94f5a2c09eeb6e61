package driver

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// A probe is a stream on which the server echoes every record. The first record contains the client's gossip address,
// and the server sends a few datagrams to that address to test UDP as well.
const (
	probeRounds    = 5
	probeDatagrams = 3
	// probeLargeBytes is large enough to fill several packets on any network, even with jumbo frames.
	probeLargeBytes = 32 << 10
)

// Probe is the result of testing the network path between this node and another node's gossip port.
type Probe struct {
	// Err is set if the node did not respond to small messages over TCP. In that case, RTT and Large are zero.
	Err error
	// RTT is the shortest of several TCP round-trip times.
	RTT time.Duration
	// Large reports whether full-size packets got through in both directions. If they did not, an MTU is probably
	// misconfigured.
	Large bool
	// Datagrams reports whether UDP datagrams from the other node reach this node.
	Datagrams bool
}

// Probe tests the network path to a peer or member. It normally takes a few round trips, but can take several seconds
// if packets are being lost.
func (n *Node) Probe(ctx context.Context, id core.NodeID) Probe {
	g, ok := n.liveness().(*gossip)
	if !ok {
		return Probe{Err: errors.New("this node has no gossip port")}
	}
	begun := time.Now()
	// Try the configured address first. A node that has moved is reachable only at the address in the cluster's
	// configuration, so try that next.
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
		return Probe{Err: fmt.Errorf("%q has not been resolved to an IP address", addr)}
	}
	s, err := g.sockets.dialNode(ctx, id, ap, kindProbe, tcpTimeout)
	if err != nil {
		return Probe{Err: err}
	}
	defer s.Close() //nolint:errcheck // the result is known
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	for i := range probeRounds {
		begun := time.Now()
		if !s.checkEcho([]byte(own)) {
			return Probe{Err: fmt.Errorf("%s accepts connections but does not respond", addr)}
		}
		if took := time.Since(begun); i == 0 || took < p.RTT {
			p.RTT = took
		}
	}
	p.Large = s.checkEcho(make([]byte, probeLargeBytes))
	return p
}

// checkEcho sends record and reports whether the peer echoes it within [tcpTimeout].
func (s *stream) checkEcho(record []byte) bool {
	if s.SetDeadline(time.Now().Add(tcpTimeout)) != nil || s.writeRecord(record) != nil {
		return false
	}
	back, ok := s.nextRecord(tcpTimeout)
	return ok && len(back) == len(record)
}

// serveProbe handles the server side of a probe.
func (g *gossip) serveProbe(s *stream) {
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
