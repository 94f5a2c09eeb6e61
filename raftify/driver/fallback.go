package driver

import (
	"net/netip"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// A TCP fallback is a stream that carries a second copy of each message while datagrams may be lost. The datagrams are
// still sent, so their return is noticed. A node takes the TCP fallback to a peer
//
//   - when the peer has sent no datagram for two heartbeats after a request to it, or only messages on its own TCP
//     fallback;
//   - when the peer reports the same on its own TCP fallback: datagrams may be lost in one direction only.
//
// A record is one byte, 1 if its sender misses datagrams, and a message. The sender writes an empty record with each
// heartbeat, and the receiver answers each record with an empty one. Both end a TCP fallback that was silent for an
// election timeout: after an outage TCP would deliver old messages, and late.
const (
	fallbackQueue = 16
	fallbackIdle  = 5 * time.Second // a TCP fallback without messages ends
	// askedFor is how long a peer's report of missing datagrams counts.
	askedFor = time.Second
	// lostAfter is how long messages must arrive only on the TCP fallback until the loss is reported.
	lostAfter = 2 * time.Second
)

// paths holds the state of the two ways to each peer. It is safe for concurrent use.
type paths struct {
	timing core.Timing

	mu        sync.Mutex
	peers     map[core.NodeID]*path
	fallbacks map[fallbackKey]chan []byte
}

type path struct {
	heard      time.Time // the newest datagram of the peer
	unanswered time.Time // the first request to the peer since then; zero: none
	asked      time.Time // the peer's newest report that it misses datagrams
	// The first and the newest message on the peer's TCP fallback since its newest datagram; zero: none.
	firstFallback, lastFallback time.Time
}

type fallbackKey struct {
	to   core.NodeID
	addr netip.AddrPort
}

// of returns the path of a node. The caller holds mu.
func (p *paths) of(id core.NodeID) *path {
	if p.peers[id] == nil {
		if p.peers == nil || len(p.peers) >= 4*maxMembers {
			p.peers = map[core.NodeID]*path{}
		}
		p.peers[id] = &path{}
	}
	return p.peers[id]
}

// datagram records an authentic datagram.
func (p *paths) datagram(from core.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.of(from)
	*x = path{heard: time.Now(), asked: x.asked}
}

// noteFallback records a message on the TCP fallback of a peer.
func (p *paths) noteFallback(from core.NodeID, asks bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x, now := p.of(from), time.Now()
	if asks {
		x.asked = now
	}
	if now.Sub(x.lastFallback) > fallbackIdle {
		x.firstFallback = now
	}
	x.lastFallback = now
}

// lastDatagram returns when the newest datagram of a node arrived.
func (p *paths) lastDatagram(id core.NodeID) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of(id).heard
}

// DatagramsLost implements Liveness.
func (g *gossip) DatagramsLost(from core.NodeID) bool {
	g.paths.mu.Lock()
	defer g.paths.mu.Unlock()
	x := g.paths.of(from)
	return x.lastFallback.Sub(x.firstFallback) > lostAfter && time.Since(x.lastFallback) < fallbackIdle
}

// isRequest reports whether the receiver of a message answers it.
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

// fallback sends a copy of a message if its datagram may be lost. It does not block.
func (g *gossip) fallback(to fallbackKey, message []byte, request bool) {
	p := &g.paths
	p.mu.Lock()
	defer p.mu.Unlock()
	x, now := p.of(to.to), time.Now()
	if request && x.unanswered.IsZero() {
		x.unanswered = now
	}
	record := []byte{0}
	limit := 2 * p.timing.Heartbeat
	if !x.unanswered.IsZero() && now.Sub(x.unanswered) >= limit || x.lastFallback.Sub(x.firstFallback) >= limit {
		record[0] = 1
	} else if now.Sub(x.asked) > askedFor {
		return
	}
	queue := p.fallbacks[to]
	if queue == nil && g.ctx.Err() == nil {
		queue = make(chan []byte, fallbackQueue)
		p.fallbacks[to] = queue
		g.wg.Go(func() { g.runFallback(to, queue) })
	}
	select {
	case queue <- append(record, message...):
	default: // the election repeats its messages
	}
}

// runFallback runs one connection. After a failure it discards the messages of two heartbeats.
func (g *gossip) runFallback(to fallbackKey, queue chan []byte) {
	if err := g.writeFallback(to, queue); err != nil {
		g.log.Debug("no TCP fallback", "error", err, "peer", string(to.to))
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
	for used := time.Now(); err == nil && time.Since(used) < fallbackIdle; {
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

// readFallback receives the messages on the TCP fallback of a peer. It returns nil when the connection ends.
func (g *gossip) readFallback(s *stream) error {
	for {
		record, ok := s.nextRecord(g.paths.timing.MinElection)
		if !ok {
			return nil
		}
		if len(record) > 0 {
			g.paths.noteFallback(s.peer, record[0] == 1)
			g.message(s.peer, s.origin(), record[1:])
		}
		if sent := s.writeRecord(nil) == nil; !sent {
			return nil
		}
	}
}
