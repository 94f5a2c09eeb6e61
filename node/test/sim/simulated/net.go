package simulated

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/baton-ha/baton/raftify/driver"
)

// Network is an in-memory network. Each pair of hosts has two routes, one in each direction. Connections behave like
// TCP: they never lose or reorder data, but they stall when a packet is lost.
type Network struct {
	mu     sync.Mutex // never held while time passes
	rng    *rand.Rand
	hosts  map[netip.Addr]*Host
	routes map[direction]*Route
}

type direction struct{ from, to string }

// Route describes the link from one host to another, in one direction.
type Route struct {
	Delay, Jitter time.Duration
	// Loss is the fraction of packets that are lost. Each loss stalls its connection for a retransmission timeout.
	Loss float64
	// LoseOnce exempts retransmitted data from Loss, so that a stall lasts for only one retransmission timeout.
	LoseOnce bool
	// Cut loses all packets. After a cut, a stalled connection resumes only with its next retransmission.
	Cut        bool
	MTU        int    // if set, a stream hangs forever at its first larger write
	ClosedPort uint16 // if set, a firewall drops connection attempts to this port
	// Bandwidth limits the combined throughput of all streams on the route, in bytes per second. The streams share a
	// single queue, to which each adds at most [maxBurst] at a time. 0 means unlimited.
	Bandwidth int
	// Sent is the total number of bytes written to streams on this route.
	Sent int

	free time.Time // when the Bandwidth queue will be empty
}

// DefaultDelay is the initial delay of every route.
const DefaultDelay = 200 * time.Microsecond

// NewNetwork returns a network that uses rng for its random delays and losses.
func NewNetwork(rng *rand.Rand) *Network {
	return &Network{rng: rng, hosts: map[netip.Addr]*Host{}, routes: map[direction]*Route{}}
}

// Change calls f to modify the route from one host to another. The reverse route is not affected.
func (n *Network) Change(from, to string, f func(*Route)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f(n.route(direction{from, to}))
}

// route returns the route for a direction, creating it if necessary. The caller must hold mu.
func (n *Network) route(d direction) *Route {
	if n.routes[d] == nil {
		n.routes[d] = &Route{Delay: DefaultDelay}
	}
	return n.routes[d]
}

// delay returns the route's delay plus random jitter. The caller must hold mu.
func (n *Network) delay(p *Route) time.Duration {
	d := p.Delay
	if p.Jitter > 0 {
		d += time.Duration(n.rng.Int64N(int64(p.Jitter)))
	}
	return d
}

// drops decides whether the route loses a packet. The caller must hold mu.
func (n *Network) drops(p *Route) bool { return p.Cut || p.Loss > 0 && n.rng.Float64() < p.Loss }

// Host is one process's interface to the network. When a machine's process restarts, it gets a new Host with the same
// address.
type Host struct {
	n         *Network
	name      string
	ip        netip.Addr
	dead      bool
	frozen    bool
	port      uint16 // most recently assigned ephemeral port
	listeners map[uint16]*listener
	conns     []*conn
}

var _ driver.Network = (*Host)(nil)

const firstPort = 30000

// NewHost connects a process to the network, replacing any earlier host with the same address.
func (n *Network) NewHost(name string, ip netip.Addr) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &Host{n: n, name: name, ip: ip, port: firstPort, listeners: map[uint16]*listener{}}
	n.hosts[ip] = h
	return h
}

// Kill disconnects the process from the network. If powerLost is set, its peers are not notified. Otherwise its kernel
// resets the open connections and refuses new ones.
func (h *Host) Kill(powerLost bool) {
	n := h.n
	n.mu.Lock()
	defer n.mu.Unlock()
	h.dead, h.frozen = true, false
	if powerLost && n.hosts[h.ip] == h {
		delete(n.hosts, h.ip)
	}
	conns := h.conns
	h.conns = nil
	for _, c := range conns {
		c.reset()
		c.out.abandon()
		if !powerLost {
			c.peer.resetAfter(n.delay(n.route(direction{h.name, c.peer.h.name})))
		}
	}
	// Unregister the listeners without closing them, so that the killed process sees no error that would make it exit
	// before it is canceled.
	clear(h.listeners)
}

// Freeze simulates SIGSTOP: after Freeze(true), the process receives nothing, and the data that it writes to streams
// is held back until Freeze(false).
func (h *Host) Freeze(on bool) {
	h.n.mu.Lock()
	defer h.n.mu.Unlock()
	h.frozen = on
	if on {
		return
	}
	for _, c := range h.conns {
		c.in.changed.Broadcast()
		c.out.resume()
	}
	for _, port := range slices.Sorted(maps.Keys(h.listeners)) {
		h.listeners[port].changed.Broadcast()
	}
}

func (h *Host) freePort() uint16 {
	for {
		if h.port++; h.port < firstPort {
			h.port = firstPort
		}
		if h.listeners[h.port] == nil {
			return h.port
		}
	}
}

func (h *Host) bind(address string) (netip.AddrPort, error) {
	ap, err := netip.ParseAddrPort(address)
	if err == nil && ap.Port() == 0 {
		ap = netip.AddrPortFrom(ap.Addr(), h.freePort())
	}
	return ap, err
}

func (h *Host) Listen(_ context.Context, _, address string) (net.Listener, error) {
	h.n.mu.Lock()
	defer h.n.mu.Unlock()
	at, err := h.bind(address)
	if err != nil {
		return nil, err
	}
	if h.listeners[at.Port()] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}
	}
	l := &listener{h: h, at: at, changed: sync.NewCond(&h.n.mu)}
	h.listeners[at.Port()] = l
	return l, nil
}

type listener struct {
	h       *Host
	at      netip.AddrPort
	queue   []*conn
	closed  bool
	changed *sync.Cond
}

func (l *listener) Accept() (net.Conn, error) {
	l.h.n.mu.Lock()
	defer l.h.n.mu.Unlock()
	for (len(l.queue) == 0 || l.h.frozen) && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
	}
	c := l.queue[0]
	l.queue = l.queue[1:]
	return c, nil
}

func (l *listener) close() {
	l.closed = true
	if l.h.listeners[l.at.Port()] == l {
		delete(l.h.listeners, l.at.Port())
	}
	l.changed.Broadcast()
}

func (l *listener) Close() error {
	l.h.n.mu.Lock()
	defer l.h.n.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

// connectRetry is the interval at which a lost handshake packet is retransmitted.
const connectRetry = time.Second

// handshake simulates sending one packet of the TCP handshake in direction d. It retransmits the packet until it
// arrives or ctx is done.
func (n *Network) handshake(ctx context.Context, d direction) error {
	for {
		n.mu.Lock()
		p := n.route(d)
		lost, wait := n.drops(p), n.delay(p)
		n.mu.Unlock()
		if lost {
			wait = connectRetry
		}
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		}
		if !lost {
			return nil
		}
	}
}

// connectTimeout is how long the kernel keeps trying to establish a connection.
const connectTimeout = 127 * time.Second

// DialContext implements driver.Network.
func (h *Host) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	n := h.n
	fail := func(err error) (net.Conn, error) { return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return fail(err)
	}
	n.mu.Lock()
	target, dead := n.hosts[to.Addr()], h.dead
	closed := target != nil && n.route(direction{h.name, target.name}).ClosedPort == to.Port()
	n.mu.Unlock()
	if target == nil || dead || closed {
		<-ctx.Done() // nothing responds, so the dial times out
		return fail(ctx.Err())
	}
	if err := n.handshake(ctx, direction{h.name, target.name}); err != nil {
		return fail(err)
	}
	n.mu.Lock()
	if h.dead { // killed during the handshake
		n.mu.Unlock()
		return fail(net.ErrClosed)
	}
	var local, remote *conn
	if l := target.listeners[to.Port()]; l != nil && !target.dead {
		local, remote = newConns(h, netip.AddrPortFrom(h.ip, h.freePort()), target, to)
		h.conns, target.conns = append(h.conns, local), append(target.conns, remote)
		l.queue = append(l.queue, remote)
		l.changed.Broadcast()
	}
	n.mu.Unlock()
	if err := n.handshake(ctx, direction{target.name, h.name}); err != nil {
		if local != nil {
			_ = local.Close()
		}
		return fail(err)
	}
	if local == nil {
		return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	return local, nil
}
