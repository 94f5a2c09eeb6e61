package driver

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/baton-ha/baton/raftify/core"
)

// Transport sends messages between nodes. It may lose, repeat, delay and reorder them. It must not change them, and
// must deliver only messages of authenticated members.
type Transport interface {
	// Send sends a message to a node at an address, without a guarantee. It must not block. It is called in the owner
	// loop, and possibly at the same time by the heartbeat repeater. The message is not modified afterwards.
	Send(to core.NodeID, addr string, m core.Message)
	// Close stops the delivery, releases the port and waits for the transport's goroutines.
	Close() error
}

// Liveness is a Transport that can tell which nodes seem to be alive, and where. No vote depends on it.
type Liveness interface {
	Alive(id core.NodeID) bool
	// DatagramsLost reports whether the messages of a node arrive over TCP only.
	DatagramsLost(from core.NodeID) bool
	// ServiceAddr returns the Config.ServiceAddr that a node has announced last, or "".
	ServiceAddr(id core.NodeID) string
}

// Stats counts events since New.
type Stats struct {
	Sent       uint64 // messages passed to the transport
	Received   uint64 // decoded messages
	Malformed  uint64 // inputs that were no message of an authenticated node
	Replayed   uint64 // repeated datagrams, and first datagrams of a session without the right challenge
	Dropped    uint64 // messages that did not count (core.ErrDropped)
	Unproven   uint64 // exit notices and statements with a wrong signature
	Overflow   uint64 // messages dropped because a queue was full
	NoAddress  uint64 // messages to a node without a known address
	SendErrors uint64 // messages that the network refused
	Repeated   uint64 // heartbeats that were repeated because the owner loop was late
	LostEvents uint64 // events that a slow subscriber has missed
}

type counters struct {
	sent, received, malformed, replayed, unproven, dropped, overflow, noAddress, sendErrors, repeated,
	lostEvents atomic.Uint64
}

// Stats returns the counters. It is safe for concurrent use.
func (n *Node) Stats() Stats {
	c := &n.counters
	return Stats{
		Sent: c.sent.Load(), Received: c.received.Load(), Malformed: c.malformed.Load(), Replayed: c.replayed.Load(),
		Unproven: c.unproven.Load(), Dropped: c.dropped.Load(),
		Overflow: c.overflow.Load(), NoAddress: c.noAddress.Load(), SendErrors: c.sendErrors.Load(),
		Repeated: c.repeated.Load(), LostEvents: c.lostEvents.Load(),
	}
}

// Network opens the sockets of a node. The methods are those of [net.ListenConfig] and [net.Dialer].
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	// ListenPacket returns a connection that has the methods of [DatagramConn], like a *net.UDPConn.
	ListenPacket(ctx context.Context, network, address string) (net.PacketConn, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// DatagramConn is the part of a [net.UDPConn] that the gossip port uses.
type DatagramConn interface {
	ReadFromUDPAddrPort(b []byte) (n int, from netip.AddrPort, err error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
	Close() error
}
