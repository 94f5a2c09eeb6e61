package driver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/go-sockaddr"
	"github.com/hashicorp/memberlist"

	"github.com/baton-ha/baton/raftify/core"
)

const (
	packetBufferBytes = 64 << 10
	receiveQueueBytes = 2 << 20 // socket receive buffer that we request; the kernel may grant less
	acceptRetry       = 50 * time.Millisecond
)

// gossipTransport owns the UDP and TCP port that the election and memberlist share. memberlist exits the process on
// some inputs, and allocates as much memory as a message declares, so we only pass it data from authenticated members.
type gossipTransport struct {
	network  Network
	tcp      net.Listener
	udp      DatagramConn
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	sessions *peerSessions
	gossip   *gossip // handles all non-memberlist traffic; called from any transport goroutine
	incoming incomingConns
	direct   bool // writes to udp never block, so they need no queue
	log      *log.Logger
	done     chan struct{}
	once     sync.Once
	wg       sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*gossipTransport)(nil)

// listen opens the UDP and TCP port, and starts the goroutines that read from it.
func (g *gossip) listen(network Network, addr netip.AddrPort, l *log.Logger) error {
	s := &gossipTransport{
		network: network, packets: make(chan *memberlist.Packet, 64), streams: make(chan net.Conn),
		sessions: g.sessions, gossip: g, log: l, done: make(chan struct{}),
	}
	var err error
	if s.tcp, err = network.Listen(g.ctx, "tcp", addr.String()); err != nil {
		return err
	}
	packets, err := network.ListenPacket(g.ctx, "udp", addr.String())
	if err != nil {
		return errors.Join(err, s.tcp.Close())
	}
	var ok bool
	if s.udp, ok = packets.(DatagramConn); !ok {
		return errors.Join(fmt.Errorf("%T does not implement DatagramConn", packets), packets.Close(), s.tcp.Close())
	}
	if udp, ok := packets.(*net.UDPConn); ok {
		for size := receiveQueueBytes; size > 0; size /= 2 {
			if udp.SetReadBuffer(size) == nil {
				break
			}
		}
		if s.udp, s.direct, err = adoptUDP(udp); err != nil {
			return errors.Join(err, s.tcp.Close())
		}
	}
	g.sockets = s
	s.wg.Go(s.readLoop)
	s.wg.Go(s.acceptLoop)
	return nil
}

func (s *gossipTransport) readLoop() {
	buf := make([]byte, packetBufferBytes)
	for {
		n, from, err := s.udp.ReadFromUDPAddrPort(buf)
		if err != nil {
			if s.waitOrClosed(acceptRetry) {
				return
			}
			continue
		}
		if bytes.HasPrefix(buf[:n], []byte(noticePrefix)) {
			s.gossip.handleExitNotice(buf[:n])
			continue
		}
		s.receive(buf[:n], from)
	}
}

// receive authenticates an incoming datagram and dispatches it by kind. It does not retain b.
func (s *gossipTransport) receive(b []byte, from netip.AddrPort) {
	o, err := s.sessions.open(b)
	if o.authentic {
		s.gossip.paths.recordDatagram(o.from)
	}
	if o.answer != nil {
		// The datagram may have passed through a middlebox that drops replies, so send the challenge to the peer's
		// configured address as well.
		s.trySend(o.answer, from)
		if addr := s.gossip.configuredPeers(o.from); addr.IsValid() && addr != from {
			s.trySend(o.answer, addr)
		}
	}
	if o.repeat != nil {
		s.trySend(o.repeat, o.addr)
	}
	switch {
	case err != nil:
		s.gossip.recordRejected(err)
	case o.kind == kindMessage:
		s.gossip.handleMessage(o.from, from, o.payload)
	case o.kind == kindGossip:
		select {
		case s.packets <- &memberlist.Packet{
			Buf: bytes.Clone(o.payload), From: net.UDPAddrFromAddrPort(from),
			Timestamp: time.Now(),
		}:
		default: // memberlist is falling behind; drop the packet so that the election is not delayed
		}
	}
}

// trySend sends a datagram on a best-effort basis, ignoring errors.
func (s *gossipTransport) trySend(b []byte, to netip.AddrPort) {
	_ = s.send(b, to)
}

// send sends a datagram. Unless s.direct is set, it blocks until there is room in the socket's send buffer.
func (s *gossipTransport) send(b []byte, to netip.AddrPort) error {
	_, err := s.udp.WriteToUDPAddrPort(b, to)
	return err
}

func (s *gossipTransport) acceptLoop() {
	for {
		conn, err := s.tcp.Accept()
		if err != nil {
			if s.waitOrClosed(acceptRetry) {
				return
			}
			s.log.Printf("[ERR] raftify: accept: %v", err)
			continue
		}
		v := s.incoming.add(conn)
		s.wg.Go(func() {
			defer s.incoming.done(v)
			if err := s.serve(conn, v); err != nil {
				_ = conn.Close()
				s.gossip.recordRejected(err)
			}
		})
	}
}

// serve authenticates an incoming connection and passes it to the handler for its stream kind.
func (s *gossipTransport) serve(conn net.Conn, v *incomingConn) error {
	if err := conn.SetDeadline(time.Now().Add(tcpTimeout)); err != nil {
		return err
	}
	stream, kind, err := s.sessions.accept(conn)
	if err != nil {
		return err
	}
	s.incoming.markAuthenticated(v)
	switch kind {
	case kindFallback:
		defer conn.Close() //nolint:errcheck // the peer may have closed it
		return s.gossip.readFallback(stream)
	case kindProbe:
		s.gossip.serveProbe(stream)
		return conn.Close()
	case kindMessage:
		b, err := stream.readRecord(conn)
		if err != nil {
			return err
		}
		s.gossip.handleMessage(stream.peer, stream.remoteIP(), b)
		return conn.Close()
	}
	select {
	case s.streams <- stream: // memberlist sets its own deadlines and closes the stream
	case <-s.done:
		return conn.Close()
	}
	return nil
}

// dial opens an authenticated stream to addr. The timeout remains in effect as the stream's deadline until the caller
// sets a new one.
func (s *gossipTransport) dial(ctx context.Context, addr string, kind byte, timeout time.Duration) (*stream, error) {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err := s.network.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if err = conn.SetDeadline(deadline); err == nil {
		var stream *stream
		if stream, err = s.sessions.connect(conn, kind); err == nil {
			return stream, nil
		}
	}
	return nil, errors.Join(err, conn.Close())
}

// dialNode is like [gossipTransport.dial], but fails unless the node at addr is the expected node.
func (s *gossipTransport) dialNode(ctx context.Context, to core.NodeID, addr netip.AddrPort, kind byte,
	timeout time.Duration,
) (*stream, error) {
	stream, err := s.dial(ctx, addr.String(), kind, timeout)
	if err == nil && stream.peer != to {
		return nil, errors.Join(fmt.Errorf("%s is the address of %s, not of %s", addr, stream.peer, to), stream.Close())
	}
	return stream, err
}

// sendLarge sends a message that is too long for a single packet over TCP. If it cannot connect, it falls back to a
// datagram and relies on IP fragmentation.
func (s *gossipTransport) sendLarge(ctx context.Context, to core.NodeID, addr netip.AddrPort, b []byte) error {
	stream, err := s.dialNode(ctx, to, addr, kindMessage, tcpTimeout)
	if err == nil {
		return errors.Join(stream.writeRecord(b), stream.Close())
	}
	if datagram, err := s.sessions.seal(to, kindMessage, b, addr); err == nil {
		s.trySend(datagram, addr)
	}
	return err
}

// waitOrClosed sleeps before a retry, and reports whether the transport was closed in the meantime.
func (s *gossipTransport) waitOrClosed(wait time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(wait):
		return false
	}
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (s *gossipTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if ip != "" {
		a, err := netip.ParseAddr(ip)
		if err != nil {
			return nil, 0, fmt.Errorf("advertised address: %w", err)
		}
		return a.Unmap().AsSlice(), port, nil
	}
	bound := s.tcp.Addr().(*net.TCPAddr)
	if !bound.IP.IsUnspecified() {
		return bound.IP, bound.Port, nil
	}
	private, err := sockaddr.GetPrivateIP()
	if err != nil || private == "" {
		return nil, 0, errors.Join(errors.New("no private address found: set advertise_addr"), err)
	}
	return net.ParseIP(private), bound.Port, nil
}

// WriteTo implements memberlist.Transport.
func (s *gossipTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return s.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (s *gossipTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("address of %q: %w", a.Name, err)
	}
	if b, err = s.sessions.seal(core.NodeID(a.Name), kindGossip, b, to); err != nil {
		return time.Time{}, err
	}
	return time.Now(), s.send(b, to)
}

// PacketCh implements memberlist.Transport.
func (s *gossipTransport) PacketCh() <-chan *memberlist.Packet { return s.packets }

// StreamCh implements memberlist.Transport.
func (s *gossipTransport) StreamCh() <-chan net.Conn { return s.streams }

// DialTimeout implements memberlist.Transport.
func (s *gossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return s.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (s *gossipTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	stream, err := s.dial(context.Background(), a.Addr, kindGossip, timeout) // memberlist passes no context
	if err != nil {
		return nil, err
	}
	return stream, nil
}

// Shutdown implements memberlist.Transport. It closes the sockets and waits for the reader goroutines to exit.
func (s *gossipTransport) Shutdown() error {
	var err error
	s.once.Do(func() {
		close(s.done)
		err = errors.Join(s.tcp.Close(), s.udp.Close())
		s.incoming.close()
		s.wg.Wait()
	})
	return err
}
