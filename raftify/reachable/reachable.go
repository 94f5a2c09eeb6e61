// Package reachable finds the address at which other machines reach this one. Debian's installer and cloud-init write
// "127.0.1.1 NAME" into /etc/hosts, so a listener on the machine's own name would be closed to all other machines.
// The package also has [Dial], for connections to other machines by their names, and [System], which connects from
// the address on which a node listens.
package reachable

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
)

// anywhere is an address outside of every network (RFC 5737). The route to it is the default route.
var anywhere = netip.AddrFrom4([4]byte{192, 0, 2, 1})

// Hosts are the machines of a cluster, each as host or host:port. The zero value knows only the machine's host name.
type Hosts struct {
	Self   string   // this machine, as the others name it
	Others []string // may include Self
}

// Outside returns the address for host, if host is a name of this machine that resolves to a loopback address. That
// is another address of the name, or else the source address of the route to the other machines. The result is zero for
// all other hosts, and if the whole cluster is on loopback addresses.
func (h Hosts) Outside(ctx context.Context, host string) (netip.Addr, error) {
	if !h.isOwnName(host) {
		return netip.Addr{}, nil
	}
	own := lookup(ctx, host)
	if !slices.ContainsFunc(own, netip.Addr.IsLoopback) {
		return netip.Addr{}, nil
	}
	if i := slices.IndexFunc(own, netip.Addr.IsGlobalUnicast); i >= 0 {
		return own[i], nil
	}
	others := slices.DeleteFunc(slices.Clone(h.Others), func(o string) bool { return h.isOwnName(hostOf(o)) })
	local := 0
	for _, other := range others {
		for _, to := range lookup(ctx, hostOf(other)) {
			if to.IsLoopback() {
				local++
				break
			}
			if from := source(ctx, to); from.IsValid() {
				return from, nil
			}
		}
	}
	if local > 0 && local == len(others) {
		return netip.Addr{}, nil
	}
	if from := source(ctx, anywhere); from.IsValid() || len(others) == 0 {
		return from, nil
	}
	return netip.Addr{}, fmt.Errorf("%s is %s on this machine, and there is no route to %s: "+
		"start the network, or use this machine's IP address", host, own[0], strings.Join(others, ", "))
}

func (h Hosts) isOwnName(host string) bool {
	host = strings.ToLower(host)
	if _, err := netip.ParseAddr(host); err == nil || host == "" || strings.Contains(host, "localhost") {
		return false
	}
	machine, _ := os.Hostname() // without a name only Self counts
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

// lookup returns the addresses of host, IPv4 first, and none after an error.
func lookup(ctx context.Context, host string) []netip.Addr {
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return ips
}

// source returns the address from which this machine sends to another one, zero without a route. It sends nothing.
func source(ctx context.Context, to netip.Addr) netip.Addr {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", netip.AddrPortFrom(to, 9).String())
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close() //nolint:errcheck // nothing was sent
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// Network opens listeners, like a [net.ListenConfig].
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
}

// Listen listens for TCP on host:port. If the host has an Outside address, the listener has that address, and also
// accepts the programs of this machine that connect to the name.
func (h Hosts) Listen(ctx context.Context, network Network, address string) (net.Listener, error) {
	host, port, _ := net.SplitHostPort(address) // Listen reports a malformed address
	ip, err := h.Outside(ctx, host)
	if err != nil {
		return nil, err
	}
	if !ip.IsValid() {
		return network.Listen(ctx, "tcp", address)
	}
	outside, err := network.Listen(ctx, "tcp", net.JoinHostPort(ip.String(), port))
	if err != nil {
		return nil, err
	}
	own := lookup(ctx, host)
	i := slices.IndexFunc(own, netip.Addr.IsLoopback)
	if i < 0 || !own[i].Is4() {
		return outside, nil
	}
	inside, err := network.Listen(ctx, "tcp", net.JoinHostPort(own[i].String(), port))
	if err != nil {
		return nil, errors.Join(err, outside.Close())
	}
	p := &pair{Listener: outside, second: inside, accepted: make(chan accepted), closed: make(chan struct{})}
	go p.accept(outside)
	go p.accept(inside)
	return p, nil
}

// pair is two listeners as one. It has the address of the first.
type pair struct {
	net.Listener
	second   net.Listener
	accepted chan accepted
	closed   chan struct{}
	once     sync.Once
}

type accepted struct {
	conn net.Conn
	err  error
}

func (p *pair) accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		select {
		case p.accepted <- accepted{conn, err}:
		case <-p.closed:
			if err == nil {
				_ = conn.Close()
			}
			return
		}
	}
}

// Accept implements [net.Listener].
func (p *pair) Accept() (net.Conn, error) {
	select {
	case a := <-p.accepted:
		return a.conn, a.err
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (p *pair) Close() error {
	p.once.Do(func() { close(p.closed) })
	return errors.Join(p.Listener.Close(), p.second.Close())
}
