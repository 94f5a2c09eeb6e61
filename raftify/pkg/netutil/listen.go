// Package netutil makes sure that a node listens on an address that other machines can reach. Debian's installer and
// cloud-init add "127.0.1.1 NAME" to /etc/hosts, so a server that listens on the machine's own host name would be
// unreachable from other machines. The package also provides [Dial], which connects to other machines by host name,
// and [System], which makes outgoing connections from the address that a node listens on.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package netutil

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Hosts lists the machines of a cluster, each as host or host:port. The zero value recognizes only the operating
// system's host name as this machine.
type Hosts struct {
	Self   string   // the name by which the other machines know this machine
	Others []string // may include Self
}

// ExternalIP returns the externally reachable address that host resolves to, if host is a name for this machine. It
// prefers IPv4. It returns the zero address for any other host, if the lookup fails, and if the whole cluster runs on
// loopback addresses.
//
// ExternalIP returns an error if the name resolves only to loopback addresses, or to several external addresses. It
// never consults the routing table: during a boot, the only route may lead to the wrong network.
func (h Hosts) ExternalIP(ctx context.Context, host string) (netip.Addr, error) {
	if !h.isLocalName(host) {
		return netip.Addr{}, nil
	}
	own := lookup(ctx, host)
	external := slices.DeleteFunc(slices.Clone(own), func(ip netip.Addr) bool { return !ip.IsGlobalUnicast() })
	slices.SortFunc(external, netip.Addr.Compare) // IPv4 first
	external = slices.Compact(external)
	var problem string
	switch {
	case len(external) > 1 && external[0].Is4() == external[1].Is4():
		problem = fmt.Sprintf("resolves to several addresses (%s and %s)", external[0], external[1])
	case len(external) > 0:
		return external[0], nil
	case !slices.ContainsFunc(own, netip.Addr.IsLoopback) || h.othersOnLoopback(ctx):
		return netip.Addr{}, nil
	default:
		problem = fmt.Sprintf("resolves only to the loopback address %s, which other machines cannot reach", own[0])
	}
	return netip.Addr{}, fmt.Errorf(
		"%s %s: in /etc/hosts, map %[1]s to this machine's address in the cluster's network instead", host, problem)
}

// othersOnLoopback reports whether there are other nodes, and all of them have loopback addresses.
func (h Hosts) othersOnLoopback(ctx context.Context) bool {
	others := slices.DeleteFunc(slices.Clone(h.Others), func(other string) bool { return h.isLocalName(hostOf(other)) })
	return len(others) > 0 && !slices.ContainsFunc(others, func(other string) bool {
		return !slices.ContainsFunc(lookup(ctx, hostOf(other)), netip.Addr.IsLoopback)
	})
}

func (h Hosts) isLocalName(host string) bool {
	host = strings.ToLower(host)
	if _, err := netip.ParseAddr(host); err == nil || host == "" || strings.Contains(host, "localhost") {
		return false
	}
	machine, _ := os.Hostname() // if this fails, only [Hosts.Self] identifies this machine
	machine, _, _ = strings.Cut(machine, ".")
	first, _, _ := strings.Cut(host, ".")
	return strings.EqualFold(host, hostOf(h.Self)) || strings.EqualFold(first, machine)
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// LookupIP resolves host, which may also be an IP address, to a single address. It prefers IPv4, so that all nodes use
// the same address family.
func LookupIP(ctx context.Context, host string) (netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.Addr{}, err
	}
	return sortIPv4First(ips)[0], nil // a lookup that finds no address returns an error
}

// lookup returns the addresses of host, with IPv4 addresses first. It returns nil if the lookup fails.
func lookup(ctx context.Context, host string) []netip.Addr {
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return sortIPv4First(ips)
}

func sortIPv4First(ips []netip.Addr) []netip.Addr {
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return ips
}

// Network opens listeners, like a [net.ListenConfig].
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
}

// Listen listens for TCP connections on host:port. If [Hosts.ExternalIP] returns an address for the host, Listen binds
// to that address. If it returns an error, so does Listen.
func (h Hosts) Listen(ctx context.Context, network Network, address string) (net.Listener, error) {
	host, port, _ := net.SplitHostPort(address) // Listen reports a malformed address
	ip, err := h.ExternalIP(ctx, host)
	if err != nil {
		return nil, err
	}
	if ip.IsValid() {
		address = net.JoinHostPort(ip.String(), port)
	}
	return network.Listen(ctx, "tcp", address)
}
