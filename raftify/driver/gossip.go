package driver

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

const (
	// maxPacketBytes is the size of the largest message that is sent as a single datagram, chosen so that message and
	// header fit in an Ethernet frame. Each longer message is sent over its own TCP connection.
	maxPacketBytes = 1300
	sendQueueSize  = 1024
	largeQueueSize = 16 // capacity of each peer's queue of long messages
	// largeSenders is the number of goroutines per peer that send long messages. We need several, because a long
	// message takes two round trips, which can exceed the heartbeat interval.
	largeSenders   = 4
	tcpTimeout     = 2 * time.Second
	rejoinInterval = 2 * time.Second
)

// gossip is the default [Transport]. It shares a single port with memberlist, and encrypts and authenticates all
// traffic for the pair of nodes that exchange it. memberlist tells us which nodes appear to be alive, and propagates
// their addresses.
type gossip struct {
	id           core.NodeID
	serviceAddr  string
	deliver      func(core.Message)
	count        *counters
	log          *slog.Logger
	list         *memberlist.Memberlist
	ring         *memberlist.Keyring // the gossip keys; nil with node keys
	ringMu       sync.Mutex          // serializes changes to ring
	sessions     *peerSessions
	sockets      *gossipTransport
	names        *resolver
	paths        pathTracker
	origins      originTracker
	packets      chan outgoingPacket // outgoing messages that cannot be sent without blocking
	ctx          context.Context
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	unknownNodes *logLimiter                         // rate-limits warnings about unknown nodes
	large        map[core.NodeID]chan outgoingPacket // per-peer queues of long messages; used only by [gossip.sendLoop]

	mu        sync.Mutex
	alive     map[core.NodeID]bool
	announced map[core.NodeID]nodeAddrs // each peer's latest addresses, even if memberlist still has older ones
	peers     []core.Peer
}

// nodeAddrs holds a node's gossip address and service address, each as host:port.
type nodeAddrs struct{ gossip, service string }

type outgoingPacket struct {
	to    core.NodeID
	ap    netip.AddrPort
	b     []byte
	large bool // if set, b is too long for a datagram; otherwise b is an encrypted datagram
}

// nodeKeys holds [Options.NodeKey] and [Options.PeerKey].
type nodeKeys struct {
	own  ed25519.PrivateKey
	peer func(core.NodeID) ed25519.PublicKey
}

func openGossip(cfg *Config, keys nodeKeys, network Network, deliver func(core.Message), count *counters,
	l *slog.Logger,
) (*gossip, error) {
	ctx, cancel := context.WithCancel(context.Background())
	g := &gossip{
		id: cfg.ID, serviceAddr: cfg.ServiceAddr, deliver: deliver, count: count, log: l, names: newResolver(ctx, l),
		packets: make(chan outgoingPacket, sendQueueSize), ctx: ctx, cancel: cancel,
		unknownNodes: newLogLimiter(time.Minute), announced: map[core.NodeID]nodeAddrs{},
		alive: map[core.NodeID]bool{}, large: map[core.NodeID]chan outgoingPacket{},
		paths: pathTracker{timing: cfg.Timings(), fallbacks: map[fallbackKey]chan []byte{}},
	}
	g.setPeers(cfg)
	mc, err := g.memberlistConfig(cfg, keys, network)
	if err != nil {
		cancel()
		return nil, err
	}
	if g.list, err = memberlist.Create(mc); err != nil {
		cancel()
		return nil, errors.Join(err, mc.Transport.Shutdown())
	}
	g.wg.Go(g.sendLoop)
	g.wg.Go(g.joinLoop)
	return g, nil
}

// setPeers replaces the list of peers that the transport tries to stay connected to.
func (g *gossip) setPeers(cfg *Config) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.peers = nil
	for _, p := range cfg.peers() {
		if p.ID != cfg.ID {
			g.peers = append(g.peers, p)
		}
	}
}

// configuredPeers returns the resolved address that the operator configured for peer id, or the zero value if there is
// none.
func (g *gossip) configuredPeers(id core.NodeID) netip.AddrPort {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.peers {
		if p.ID == id {
			ap, _ := g.names.resolve(p.Addr)
			return ap
		}
	}
	return netip.AddrPort{}
}

// localAddr resolves host, which is a name for this node, to an IP address that other nodes can reach.
func (g *gossip) localAddr(cfg *Config, host string) (netip.Addr, error) {
	hosts := netutil.Hosts{Self: cfg.addr()}
	for _, p := range cfg.peers() {
		hosts.Others = append(hosts.Others, p.Addr)
	}
	if ip, err := hosts.ExternalIP(g.ctx, host); err != nil || ip.IsValid() {
		return ip, err
	}
	return g.names.lookupOne(host)
}

func (g *gossip) memberlistConfig(cfg *Config, keys nodeKeys, network Network) (*memberlist.Config, error) {
	bind, err := g.localAddr(cfg, cfg.BindAddr)
	if err != nil {
		return nil, fmt.Errorf("bind_addr: %w", err)
	}
	mc := memberlist.DefaultLANConfig()
	mc.Name = string(cfg.ID)
	mc.BindAddr, mc.BindPort = bind.String(), cfg.BindPort
	mc.AdvertisePort = cfg.BindPort
	// memberlist uses the advertised address only for its own probes. Election messages are sent to the configured
	// addresses.
	host, port, err := net.SplitHostPort(cfg.addr())
	if err == nil {
		if ip, err := g.localAddr(cfg, host); err == nil && !ip.IsUnspecified() {
			p, err := net.DefaultResolver.LookupPort(g.ctx, "tcp", port)
			if err != nil {
				return nil, fmt.Errorf("advertise_addr: %w", err)
			}
			mc.AdvertiseAddr, mc.AdvertisePort = ip.String(), p
		} else if err != nil {
			// Without an address to bind to or to advertise, memberlist would pick one of the machine's addresses.
			if bind.IsUnspecified() {
				return nil, fmt.Errorf("advertise_addr: %w", err)
			}
			g.log.Warn("failed to resolve this node's own address", "error", err, "addr", cfg.addr())
		}
	}
	if keys.own == nil {
		if g.ring, err = memberlist.NewKeyring(cfg.EncryptAlso, cfg.Encrypt); err != nil {
			return nil, fmt.Errorf("encrypt: %w", err)
		}
	}
	who, err := newKeyDeriver(cfg.ID, g.ring, keys.own, keys.peer)
	if err != nil {
		return nil, err
	}
	g.sessions = newPeerSessions(who)
	mc.EnableCompression = false
	mc.UDPBufferSize = maxPacketBytes
	mc.Logger = newGossipLog(g.log)
	mc.Delegate = g
	mc.Events = g
	mc.Conflict = g
	mc.TCPTimeout = tcpTimeout
	mc.GossipInterval = 500 * time.Millisecond
	mc.GossipNodes = 2
	mc.PushPullInterval = time.Minute
	mc.DeadNodeReclaimTime = time.Second // allow a node to return with a different address
	if network == nil {
		network = netutil.System{Source: bind}
	}
	if err := g.listen(network, netip.AddrPortFrom(bind.Unmap(), uint16(cfg.BindPort)), mc.Logger); err != nil {
		return nil, err
	}
	mc.Transport = g.sockets // it encrypts all traffic, so memberlist needs no keyring
	return mc, nil
}

// Send implements [Transport]. A message that fits in a datagram is normally written to the socket before Send returns.
func (g *gossip) Send(to core.NodeID, addr string, m core.Message) {
	b, err := EncodeMessage(&m)
	if err != nil {
		g.count.sendErrors.Add(1)
		g.log.Error("failed to encode message: it exceeds a protocol limit", "error", err, "type", m.Type.String())
		return
	}
	ap, ok := g.names.resolve(addr)
	if !ok {
		g.count.noAddress.Add(1)
		return
	}
	if !g.origins.sendsFrom(to, ap.Addr()) {
		g.names.resolveWithMaxAge(addr, retryAfter) // resolve the name again sooner, in case the node has moved
	}
	o := outgoingPacket{to: to, ap: ap, b: b, large: len(b) > maxPacketBytes}
	if o.large {
		g.enqueue(g.packets, o)
		return
	}
	defer g.maybeSendOverTCP(fallbackKey{to, o.ap}, b, isRequest(&m))
	if o.b, err = g.sessions.seal(to, kindMessage, b, o.ap); err == nil && g.sockets.direct {
		err = g.sockets.send(o.b, o.ap)
	}
	switch {
	case err != nil:
		g.count.sendErrors.Add(1)
	case !g.sockets.direct:
		g.enqueue(g.packets, o)
	}
}

// enqueue adds o to ch without blocking. If ch is full, it drops the oldest message.
func (g *gossip) enqueue(ch chan outgoingPacket, o outgoingPacket) {
	for {
		select {
		case ch <- o:
			return
		default:
		}
		select {
		case <-ch:
			g.count.overflow.Add(1)
		default:
		}
	}
}

func (g *gossip) sendLoop() {
	for {
		select {
		case <-g.ctx.Done():
			return
		case o := <-g.packets:
			if o.large {
				g.enqueue(g.streamQueue(o.to), o)
			} else if err := g.sockets.send(o.b, o.ap); err != nil {
				g.count.sendErrors.Add(1)
			}
		}
	}
}

// streamQueue returns the queue of long messages for a peer, and starts its senders on first use. Each peer has its
// own senders, so that an unresponsive peer does not delay the others. The number of queues is bounded by the number
// of nodes with a known address.
func (g *gossip) streamQueue(to core.NodeID) chan outgoingPacket {
	ch, ok := g.large[to]
	if !ok {
		ch = make(chan outgoingPacket, largeQueueSize)
		g.large[to] = ch
		for range largeSenders {
			g.wg.Go(func() { g.sendLarge(ch) })
		}
	}
	return ch
}

func (g *gossip) sendLarge(queue <-chan outgoingPacket) {
	for {
		select {
		case <-g.ctx.Done():
			return
		case o := <-queue:
			if err := g.sockets.sendLarge(g.ctx, o.to, o.ap, o.b); err != nil {
				g.count.sendErrors.Add(1)
			}
		}
	}
}

// joinLoop periodically connects memberlist to the configured peers that it has not met yet or has forgotten.
func (g *gossip) joinLoop() {
	// a zero duration crashes the race detector under testing/synctest (Go 1.26)
	timer := time.NewTimer(time.Nanosecond)
	defer timer.Stop()
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-timer.C:
		}
		for _, addr := range g.missingPeers() {
			if g.ctx.Err() != nil {
				return
			}
			if _, err := g.list.Join([]string{addr.String()}); err != nil {
				g.log.Debug("failed to connect to peer", "error", err, "addr", addr.String())
			}
		}
		timer.Reset(rejoinInterval + rand.N(rejoinInterval/2))
	}
}

func (g *gossip) missingPeers() []netip.AddrPort {
	g.mu.Lock()
	var names []string
	for _, p := range g.peers {
		if !g.alive[p.ID] {
			names = append(names, p.Addr)
			if moved := g.announced[p.ID].gossip; moved != "" && moved != p.Addr {
				names = append(names, moved)
			}
		}
	}
	g.mu.Unlock()
	var out []netip.AddrPort
	for _, a := range names {
		if ap, ok := g.names.resolve(a); ok {
			out = append(out, ap)
		}
	}
	return out
}

// Alive implements [Liveness].
func (g *gossip) Alive(id core.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.alive[id]
}

// ServiceAddr implements [Liveness].
func (g *gossip) ServiceAddr(id core.NodeID) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.announced[id].service
}

// Close implements [Transport]. It does not leave the memberlist cluster, because a stopped node is still a member.
func (g *gossip) Close() error {
	g.cancel()
	err := g.list.Shutdown()
	g.wg.Wait()
	g.names.wg.Wait()
	if err != nil {
		return fmt.Errorf("close gossip: %w", err)
	}
	return nil
}

// handleMessage decodes an election message from an authenticated peer and delivers it. It does not retain b.
func (g *gossip) handleMessage(from core.NodeID, origin netip.AddrPort, b []byte) {
	if g.ctx.Err() != nil {
		return
	}
	m, err := DecodeMessage(b)
	if err == nil && m.From != from {
		err = fmt.Errorf("%w: message claims to be from %q but was sent by %q", errMalformed, m.From, from)
	}
	if err != nil {
		g.count.malformed.Add(1)
		g.log.Debug("message dropped", "error", err)
		return
	}
	g.origins.record(m.Header, origin)
	g.deliver(m)
}

// recordRejected counts a rejected datagram or connection, and logs a warning if it came from an unknown node.
func (g *gossip) recordRejected(err error) {
	if errors.Is(err, errOldSession) || errors.Is(err, errReplayed) {
		g.count.replayed.Add(1)
		return
	}
	g.count.malformed.Add(1)
	if errors.Is(err, errNoSecret) && g.unknownNodes.allow("") {
		g.log.Warn("rejected an unknown node, which has been removed or has not been added yet", "error", err)
	}
}

// handleExitNotice parses a packet that starts with the exit notice prefix, and delivers it. The packet has not been
// authenticated yet; [Node.deliver] verifies its signature. handleExitNotice does not retain b.
func (g *gossip) handleExitNotice(b []byte) {
	d, err := parseExitNotice(b)
	if err != nil {
		g.count.malformed.Add(1)
		return
	}
	g.deliver(core.Message{Type: core.MsgExitNotice, Header: core.Header{From: d.ID, To: g.id}, ExitNotice: &d})
}

// NodeMeta implements memberlist.Delegate.
func (g *gossip) NodeMeta(limit int) []byte {
	return []byte(g.serviceAddr[:min(len(g.serviceAddr), limit)])
}

// NotifyMsg implements memberlist.Delegate. It does nothing, because election messages bypass memberlist.
func (g *gossip) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate. There are no broadcasts.
func (g *gossip) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate. There is no state to exchange.
func (g *gossip) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate.
func (g *gossip) MergeRemoteState([]byte, bool) {}

// NotifyJoin implements memberlist.EventDelegate. It is called under memberlist's lock.
func (g *gossip) NotifyJoin(n *memberlist.Node) { g.setAlive(n, true) }

// NotifyLeave implements memberlist.EventDelegate. It is called under memberlist's lock.
func (g *gossip) NotifyLeave(n *memberlist.Node) { g.setAlive(n, false) }

// NotifyUpdate implements memberlist.EventDelegate.
func (g *gossip) NotifyUpdate(n *memberlist.Node) { g.setAlive(n, true) }

// NotifyConflict implements memberlist.ConflictDelegate. It is called when two nodes have the same id.
func (g *gossip) NotifyConflict(existing, other *memberlist.Node) {
	g.log.Warn("node announced a different address: either it has moved, or two nodes are using the same id",
		"id", existing.Name, "addr", existing.Address(), "other", other.Address())
	g.mu.Lock()
	defer g.mu.Unlock()
	g.announced[core.NodeID(other.Name)] = nodeAddrs{other.Address(), string(other.Meta)}
}

func (g *gossip) setAlive(n *memberlist.Node, alive bool) {
	id := core.NodeID(n.Name)
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case id == g.id:
	case alive:
		g.alive[id] = true
		g.announced[id] = nodeAddrs{n.Address(), string(n.Meta)}
	default:
		delete(g.alive, id)
	}
}
