package driver

import (
	"net"
	"testing"
)

// A stranger's connections displace each other, but not a member's. That includes connections that complete the
// anonymous handshake for an exit notice and then send nothing.
func TestUnauthenticatedConnectionsAreBounded(t *testing.T) {
	server := newGossipCluster(t).openTransport("b", nil)
	member := clientAs(t, dialTCP(t, server.addr), "a", testKey("a"), protoElection)
	ping(t, member, nil)
	var flood []net.Conn
	for range minHandshakes {
		notice := clientAs(t, dialTCP(t, server.addr), "", nil, protoExit)
		if err := notice.HandshakeContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		flood = append(flood, notice, dialTCP(t, server.addr))
	}
	for _, conn := range flood[:len(flood)-minHandshakes] {
		awaitClose(t, conn)
	}
	if !ping(t, member, nil) {
		t.Error("the flood closed a member's connection")
	}
	if !ping(t, clientAs(t, dialTCP(t, server.addr), "c", testKey("c"), protoElection), nil) {
		t.Error("the flood keeps a member out")
	}
}

// A member that opens too many connections loses the connections that it has stopped using, and affects nobody else.
func TestConnectionsPerPeerAreBounded(t *testing.T) {
	server := newGossipCluster(t).openTransport("b", nil)
	other := clientAs(t, dialTCP(t, server.addr), "c", testKey("c"), protoElection)
	busy := clientAs(t, dialTCP(t, server.addr), "a", testKey("a"), protoElection)
	ping(t, other, nil)
	var idle []net.Conn
	for range 2 * maxIncomingPerPeer {
		conn := clientAs(t, dialTCP(t, server.addr), "a", testKey("a"), protoElection)
		if !ping(t, busy, nil) || !ping(t, conn, nil) {
			t.Fatalf("an active connection was closed after %d idle connections", len(idle))
		}
		idle = append(idle, conn)
	}
	for i, conn := range idle {
		if open, want := ping(t, conn, nil), i > maxIncomingPerPeer; open != want {
			t.Errorf("idle connection %d: open = %v, want %v", i, open, want)
		}
	}
	if !ping(t, other, nil) {
		t.Error("another member's connection was closed")
	}
}
