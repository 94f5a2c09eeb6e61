package driver

import (
	"net/netip"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// A TCP fallback is a stream that carries a second copy of each message while UDP datagrams appear to be getting lost.
// We keep sending the datagrams too, so that we notice when UDP recovers. A node uses the TCP fallback to a peer in
// two cases:
//
//   - For two heartbeat intervals, the peer has sent no datagram in response to a request, or its messages have
//     arrived only over TCP.
//   - The peer reports over its own TCP fallback that it is not receiving our datagrams, since the loss may affect
//     only one direction.
//
// Each record consists of a flag byte, which is 1 if the sender is not receiving datagrams, followed by a message. As
// a keepalive, the sender writes an empty record every heartbeat interval, and the receiver acknowledges every record
// with an empty record. Either side closes the connection if it receives nothing for an election timeout, because
// after an outage TCP would deliver stale messages late.
const (
	fallbackQueueSize   = 16
	fallbackIdleTimeout = 5 * time.Second // a fallback connection is closed after this long without messages
	// fallbackDuration is how long we keep using the TCP fallback after a peer reports that it is not receiving our
	// datagrams.
	fallbackDuration = time.Second
	// udpLossTimeout is how long a peer's messages must arrive only over TCP before DatagramsLost reports the loss.
	udpLossTimeout = 2 * time.Second
)

// pathTracker tracks the health of the UDP path and the TCP fallback to each peer. It is safe for concurrent use.
type pathTracker struct {
	timing core.Timing

	mu        sync.Mutex
	peers     map[core.NodeID]*pathState
	fallbacks map[fallbackKey]chan []byte
}

type pathState struct {
	heard             time.Time // when the peer's latest datagram arrived
	unanswered        time.Time // when we sent our first request after that datagram; zero if we have not
	fallbackRequested time.Time // when the peer last reported that it is not receiving our datagrams
	// firstFallback and lastFallback are the arrival times of the first and the latest message on the peer's TCP
	// fallback since its latest datagram. They are zero if there has been no such message.
	firstFallback, lastFallback time.Time
}

type fallbackKey struct {
	to   core.NodeID
	addr netip.AddrPort
}

// get returns the path to peer id, creating it if necessary. The caller must hold mu.
func (p *pathTracker) get(id core.NodeID) *pathState {
	if p.peers[id] == nil {
		if p.peers == nil || len(p.peers) >= 4*maxMembers {
			p.peers = map[core.NodeID]*pathState{}
		}
		p.peers[id] = &pathState{}
	}
	return p.peers[id]
}

// recordDatagram records that an authenticated datagram has arrived from a peer.
func (p *pathTracker) recordDatagram(from core.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.get(from)
	*x = pathState{heard: time.Now(), fallbackRequested: x.fallbackRequested}
}

// recordFallback records that a message has arrived on a peer's TCP fallback. asks is set if the peer reports that it
// is not receiving our datagrams.
func (p *pathTracker) recordFallback(from core.NodeID, asks bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x, now := p.get(from), time.Now()
	if asks {
		x.fallbackRequested = now
	}
	if now.Sub(x.lastFallback) > fallbackIdleTimeout {
		x.firstFallback = now
	}
	x.lastFallback = now
}

// lastDatagram returns the time at which the latest datagram from peer id arrived.
func (p *pathTracker) lastDatagram(id core.NodeID) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.get(id).heard
}

// DatagramsLost implements [Liveness].
func (g *gossip) DatagramsLost(from core.NodeID) bool {
	g.paths.mu.Lock()
	defer g.paths.mu.Unlock()
	x := g.paths.get(from)
	return x.lastFallback.Sub(x.firstFallback) > udpLossTimeout && time.Since(x.lastFallback) < fallbackIdleTimeout
}

// isRequest reports whether the receiver of m is expected to respond to it.
func isRequest(m *core.Message) bool {
	switch m.Type {
	case core.MsgHB, core.MsgPreVote, core.MsgVote, core.MsgBootProbe, core.MsgBootPropose, core.MsgJoin:
		return true
	case core.MsgPing:
		return m.Statement == nil || m.Seq != 0
	default:
		return false
	}
}

// maybeSendOverTCP sends a copy of message over TCP if datagrams to the peer appear to be getting lost. It does not
// block.
func (g *gossip) maybeSendOverTCP(to fallbackKey, message []byte, request bool) {
	p := &g.paths
	p.mu.Lock()
	defer p.mu.Unlock()
	x, now := p.get(to.to), time.Now()
	if request && x.unanswered.IsZero() {
		x.unanswered = now
	}
	record := []byte{0}
	limit := 2 * p.timing.Heartbeat
	if !x.unanswered.IsZero() && now.Sub(x.unanswered) >= limit || x.lastFallback.Sub(x.firstFallback) >= limit {
		record[0] = 1
	} else if now.Sub(x.fallbackRequested) > fallbackDuration {
		return
	}
	queue := p.fallbacks[to]
	if queue == nil && g.ctx.Err() == nil {
		queue = make(chan []byte, fallbackQueueSize)
		p.fallbacks[to] = queue
		g.wg.Go(func() { g.runFallback(to, queue) })
	}
	select {
	case queue <- append(record, message...):
	default: // the queue is full; dropping is safe because the election protocol retransmits
	}
}

// runFallback runs one outgoing fallback connection. After a failure it waits two heartbeat intervals before it allows
// a new connection, and discards the messages queued in that time.
func (g *gossip) runFallback(to fallbackKey, queue chan []byte) {
	if err := g.writeFallback(to, queue); err != nil {
		g.log.Debug("TCP fallback connection failed", "error", err, "peer", string(to.to))
		g.sockets.waitOrClosed(2 * g.paths.timing.Heartbeat)
	}
	g.paths.mu.Lock()
	defer g.paths.mu.Unlock()
	delete(g.paths.fallbacks, to)
}

func (g *gossip) writeFallback(to fallbackKey, queue chan []byte) error {
	patience := g.paths.timing.MinElection
	s, err := g.sockets.dialNode(g.ctx, to.to, to.addr, kindFallback, patience)
	if err != nil {
		return err
	}
	defer s.Close() //nolint:errcheck // a message may be lost
	silent := make(chan error, 1)
	g.wg.Go(func() {
		var err error
		for err == nil {
			if err = s.SetDeadline(time.Now().Add(patience)); err == nil {
				_, err = s.readRecord(s.Conn)
			}
		}
		silent <- err
	})
	tick := time.NewTicker(g.paths.timing.Heartbeat)
	defer tick.Stop()
	for used := time.Now(); err == nil && time.Since(used) < fallbackIdleTimeout; {
		select {
		case record := <-queue:
			used = time.Now()
			if err = s.checkKeys(); err == nil {
				err = s.writeRecord(record)
			}
		case <-tick.C:
			err = s.writeRecord(nil)
		case err = <-silent:
		case <-g.ctx.Done():
			return nil
		}
	}
	return err
}

// readFallback receives messages on an incoming fallback connection. It returns nil when the connection closes.
func (g *gossip) readFallback(s *stream) error {
	for {
		record, ok := s.nextRecord(g.paths.timing.MinElection)
		if !ok {
			return nil
		}
		if len(record) > 0 {
			g.paths.recordFallback(s.peer, record[0] == 1)
			g.handleMessage(s.peer, s.remoteIP(), record[1:])
		}
		if sent := s.writeRecord(nil) == nil; !sent {
			return nil
		}
	}
}
