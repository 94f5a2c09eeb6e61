package driver

import (
	"context"
	"net"
	"net/netip"
)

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

// SystemNetwork returns the network of this machine.
func SystemNetwork() Network { return &systemNetwork{} }

type systemNetwork struct {
	net.ListenConfig
	net.Dialer
}
