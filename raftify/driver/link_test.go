package driver

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func withElectionTimeout(d time.Duration) func(*Options) {
	return func(o *Options) { o.Config.Timing.MinElection, o.Config.Timing.Heartbeat = d, d/6 }
}

// Consecutive messages use different connections. This depends on the order in which a channel serves its receivers.
func TestConnectionsTakeTurns(t *testing.T) {
	g := newGossipCluster(t)
	a, b := g.openTransport("a", nil), g.openTransport("b", nil)
	a.connectTo(b)
	bytesSent := func() (sizes []int) {
		for _, conn := range a.tap.connsFor(protoElection) {
			sent, _ := conn.recording()
			sizes = append(sizes, len(sent))
		}
		return sizes
	}
	inTurn := 0 // a goroutine that is scheduled late can miss its turn, so count the consecutive rounds
	eventually(t, "ten rounds of messages each use every connection", func() bool {
		before := bytesSent()
		for range connsPerPeer {
			a.sendTo(b, 1)
			b.receive()
		}
		inTurn++
		for i, size := range bytesSent() {
			if size == before[i] {
				inTurn = 0
			}
		}
		return inTurn == 10
	})
}

// A node does not wait for TCP to recover a connection on which pings go unanswered.
func TestStalledConnectionsAreReplaced(t *testing.T) {
	g := newGossipCluster(t)
	a, b := g.openTransport("a", withElectionTimeout(100*time.Millisecond)), g.openTransport("b", nil)
	a.connectTo(b)
	stalled := a.tap.connsFor(protoElection)
	for _, conn := range stalled {
		conn.stalled.Store(true)
	}
	eventually(t, "all stalled connections are aborted, and a message arrives", func() bool {
		a.sendTo(b, 1)
		return len(b.received) > 0 && !slices.ContainsFunc(stalled, func(c *tappedConn) bool { return !c.aborted.Load() })
	})
}

// When a peer returns, the attempts to connect that began while it was unreachable start over (R3.7).
func TestIncomingConnectionRestartsDial(t *testing.T) {
	g := newGossipCluster(t)
	a, b := g.openTransport("a", nil), g.openTransport("b", nil)
	a.tap.connectDelay.Store(int64(time.Hour))
	a.sendTo(b, 1)
	eventually(t, "all attempts hang", func() bool { return a.tap.attempts.Load() == connsPerPeer })
	a.tap.connectDelay.Store(0)
	b.sendTo(a, 1)
	b.receive()
}

func TestDistantPeerIsReached(t *testing.T) {
	const timeout = 50 * time.Millisecond
	g := newGossipCluster(t)
	a, b := g.openTransport("a", withElectionTimeout(timeout)), g.openTransport("b", nil)
	a.tap.connectDelay.Store(int64(3 * timeout))
	a.sendTo(b, 1)
	eventually(t, "a message arrives", func() bool {
		a.sendTo(b, 2)
		return len(b.received) > 0
	})
	if err := a.stop(); err != nil {
		t.Fatal(err)
	}
	for len(b.received) > 0 {
		if b.receive().Seq == 1 {
			t.Error("a message was sent after waiting for longer than an election timeout")
		}
	}
}

// A client's handshake succeeds even if the server refuses its key. That must not reset the back-off.
func TestRefusedNodeBacksOff(t *testing.T) {
	const attempts = 6
	g := newGossipCluster(t)
	a, b := g.openTransport("a", nil), g.openTransport("b", nil)
	b.revoked.Store(true)
	start := time.Now()
	a.sendTo(b, 1)
	eventually(t, "the node tries repeatedly", func() bool { return a.tap.attempts.Load() >= attempts*connsPerPeer })
	if took, least := time.Since(start), (1+2+4+8+16)*a.sender.minBackoff()/2; took < least {
		t.Errorf("%d attempts per connection took %v, want at least %v", attempts, took, least)
	}
}

// The last messages before a shutdown may complete a leadership transfer (R22).
func TestCloseWritesQueuedMessages(t *testing.T) {
	g := newGossipCluster(t)
	a, b := g.openTransport("a", withElectionTimeout(time.Hour)), g.openTransport("b", nil)
	a.connectTo(b)
	for seq := range uint64(linkQueueSize) {
		a.sendTo(b, seq)
	}
	if err := a.stop(); err != nil {
		t.Fatal(err)
	}
	if len(b.received) != linkQueueSize {
		t.Errorf("%d of %d messages arrived", len(b.received), linkQueueSize)
	}
}

// A node follows a peer's host name to a new address, and can reconnect to that address while DNS is down.
func TestPeerNameMoves(t *testing.T) {
	g := newGossipCluster(t)
	a := g.openTransport("a", withElectionTimeout(300*time.Millisecond))
	var record atomic.Value
	var lookups atomic.Int64
	a.names.lookup = func(context.Context, string) (netip.Addr, error) {
		lookups.Add(1)
		return netip.ParseAddr(record.Load().(string))
	}
	name := fmt.Sprintf("b.test:%d", g.ports[1])
	moved := netip.MustParseAddr(g.host).Next().String()
	for _, step := range []struct{ host, record string }{{g.host, g.host}, {moved, moved}, {moved, "server failure"}} {
		record.Store(step.record)
		start, before := time.Now(), lookups.Load()
		eventually(t, "a lookup has finished, and the next has started", func() bool {
			a.Send("b", name, heartbeat("a", "b", 1))
			return lookups.Load() >= before+2
		})
		b := g.openTransport("b", func(o *Options) { o.Config.BindAddr = step.host })
		eventually(t, "a message arrives at "+step.host, func() bool {
			a.Send("b", name, heartbeat("a", "b", 1))
			return len(b.received) > 0
		})
		if time.Since(start) > refreshAfter-time.Second {
			t.Error("the name was not resolved again until its routine refresh")
		}
		if err := b.stop(); err != nil {
			t.Fatal(err)
		}
	}
}

// Sending to an unreachable address never blocks, and the node stops dialling it once there is nothing more to send.
func TestUnreachableLinkIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tap wiretap
		tap.connectDelay.Store(int64(time.Hour))
		s := &sender{
			dialer: &dialer{network: &tap, identity: &identity{id: "a"}, timing: TimingOf(1)},
			ctx:    t.Context(), count: &counters{}, log: slog.New(slog.DiscardHandler), links: map[endpoint]*link{},
		}
		start := time.Now()
		for range linkQueueSize + 3 {
			s.send(endpoint{"b", netip.MustParseAddrPort("127.0.0.1:1")}, kindMessage, []byte{1})
		}
		if dropped := s.count.sendErrors.Load(); dropped != 3 || s.count.overflow.Load() != 0 {
			t.Errorf("%d send errors and %d overflows, want 3 and 0", dropped, s.count.overflow.Load())
		}
		s.wg.Wait()
		if took := time.Since(start); took != 2*linkIdleTimeout || len(s.links) > 0 {
			t.Errorf("the link stopped after %v, and %d links remain", took, len(s.links))
		}
	})
}

// memberlist cannot use up the links that the election needs.
func TestGossipLinksAreBounded(t *testing.T) {
	g := newGossipCluster(t)
	a, b := g.openTransport("a", nil), g.openTransport("b", nil)
	for port := range uint16(maxLinks) {
		a.sender.send(endpoint{"b", netip.AddrPortFrom(netip.MustParseAddr(g.host), 1+port)}, kindGossip, []byte{1})
	}
	if refused := a.count.sendErrors.Load(); refused != maxLinks-maxGossipLinks {
		t.Errorf("%d of %d links were refused, want all but %d", refused, maxLinks, maxGossipLinks)
	}
	a.sendTo(b, 1)
	b.receive()
}
