package netutil

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"syscall"
)

// System opens sockets on this machine's real network. The zero value behaves like [net.ListenConfig] and
// [net.Dialer].
type System struct {
	// Source is the address on which the node listens. Outgoing connections use it as their source address, because
	// that is the address that the other members' firewalls admit. On a machine with several addresses, the kernel
	// may prefer a different one.
	//
	// The kernel still chooses if Source is a wildcard, is not assigned to this machine, or belongs to a different
	// address family than the destination, and if either address is a loopback address.
	Source netip.Addr
	// KeepAlive applies to incoming and outgoing TCP connections.
	KeepAlive net.KeepAliveConfig
}

// Listen calls [net.ListenConfig.Listen] with the [System.KeepAlive] settings of s.
func (s System) Listen(ctx context.Context, network, address string) (net.Listener, error) {
	return (&net.ListenConfig{KeepAliveConfig: s.KeepAlive}).Listen(ctx, network, address)
}

// DialContext opens a connection from [System.Source].
func (s System) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	// Dialer.LocalAddr would make destinations of the other family unreachable. Control runs after the name lookup,
	// once for each address, so it can decide for each of them.
	return (&net.Dialer{KeepAliveConfig: s.KeepAlive, Control: s.bindSource}).DialContext(ctx, network, address)
}

func (s System) bindSource(_, address string, socket syscall.RawConn) error {
	from := s.Source.Unmap()
	to, _ := netip.ParseAddrPort(address) // fails only if the host is empty, which means this machine
	if !isExternal(from) || !isExternal(to.Addr()) || from.Is4() != to.Addr().Unmap().Is4() {
		return nil
	}
	// Ignore a failed bind. It fails if the machine has lost the address, or has not been assigned it yet after a
	// move, and diagnostic and recovery commands must still be able to reach the other members.
	return socket.Control(func(fd uintptr) { _ = bind(fd, from) })
}

func isExternal(ip netip.Addr) bool { return ip.IsValid() && !ip.IsUnspecified() && !ip.IsLoopback() }

// ListenIP returns the address on which [Hosts.Listen] would listen for other machines, given host or host:port. It
// returns the zero value if the host is empty or cannot be resolved.
func (h Hosts) ListenIP(ctx context.Context, address string) netip.Addr {
	host := hostOf(address)
	ips := lookup(ctx, host)
	if slices.ContainsFunc(ips, netip.Addr.IsLoopback) {
		if ip, _ := h.ExternalIP(ctx, host); ip.IsValid() {
			return ip
		}
	}
	if len(ips) == 0 {
		return netip.Addr{}
	}
	return ips[0]
}
