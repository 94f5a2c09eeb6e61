package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

func (l *Link) acceptLoop() {
	var pause time.Duration
	for {
		raw, err := l.ln.Accept()
		if err == nil {
			pause = 0
			pending := l.limiter.acquirePending(raw)
			if pending == nil {
				_ = raw.Close()
				l.countRefused(raw.RemoteAddr(), refusedError("too many connections"))
				continue
			}
			l.wg.Go(func() { l.serve(raw, pending) })
			continue
		}
		if l.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		// Accept usually fails because the process has run out of file descriptors. Back off and retry, since closing
		// connections will free some.
		if suppressed, ok := l.warn.allow(time.Now()); ok {
			l.log.Error().Err(err).Uint64("suppressed", suppressed).Msg("failed to accept peer connection")
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		if !wait.Sleep(l.ctx, pause) {
			return
		}
	}
}

// countRefused counts a refused connection and logs it, subject to rate limiting.
func (l *Link) countRefused(from net.Addr, err error) {
	l.count.refused.Add(1)
	if suppressed, ok := l.warn.allow(time.Now()); ok {
		l.log.Warn().Stringer("from", from).Err(err).Uint64("suppressed", suppressed).Msg("rejected peer connection")
	}
}

// serve handles an incoming connection until it is closed. pending is the slot that the connection occupies until the
// peer has authenticated.
func (l *Link) serve(raw net.Conn, pending *fairshare.Slot) {
	defer pending.Release()
	defer func() { _ = raw.Close() }()
	r, conn, err := l.authenticate(raw)
	// A SharedProtocol connection (r == nil) stays in the unauthenticated pool. Its secret may have been stolen or
	// revoked, so it must not take a slot that is reserved for peers.
	if err == nil && r != nil {
		if slot := l.limiter.markAuthenticated(pending); slot != nil {
			defer slot.Release()
		} else {
			err = refusedError("too many connections")
		}
	}
	if err != nil {
		if l.ctx.Err() == nil {
			l.countRefused(raw.RemoteAddr(), err)
		}
		return
	}
	if r == nil {
		defer context.AfterFunc(l.ctx, func() { _ = raw.Close() })()
		secret, _ := l.cfg.Shared.Secret(conn)
		l.cfg.Shared.server.ServeConn(l.ctx, conn, secret)
		return
	}
	if proto := conn.ConnectionState().NegotiatedProtocol; proto != Proto {
		stop := context.AfterFunc(r.ctx, func() { _ = raw.Close() })
		defer stop()
		if err := raw.SetDeadline(time.Time{}); err != nil {
			return // the connection was closed in the meantime
		}
		l.count.accepts.Add(1)
		l.cfg.ALPN[proto](conn, r.id)
		return
	}
	w := newFrameConn(&l.cfg, &l.count, raw, conn)
	stop := context.AfterFunc(r.ctx, func() { w.close(ErrClosed) })
	defer stop()
	role, err := l.receiveHello(r, w)
	if err != nil {
		if r.ctx.Err() == nil {
			l.countRefused(raw.RemoteAddr(), fmt.Errorf("peer %s: %w", r.id, err))
		}
		return
	}
	l.count.accepts.Add(1)
	r.setIncoming(role, w)
	defer r.clearIncoming(role, w)
	r.redial() // the peer is reachable again
	if role == roleRPC {
		err = l.serveRequests(r, w)
	} else {
		err = l.serveMessages(r, w)
	}
	if r.ctx.Err() == nil {
		l.log.Debug().Str("peer", r.id).Stringer("conn", role).Err(err).Msg("incoming peer connection closed")
	}
}

// authenticate performs the TLS handshake and returns the authenticated peer. The peer is nil for a SharedProtocol
// connection.
func (l *Link) authenticate(raw net.Conn) (*remotePeer, *tls.Conn, error) {
	if err := raw.SetDeadline(time.Now().Add(l.cfg.HandshakeTimeout)); err != nil {
		return nil, nil, err
	}
	conn := tls.Server(newNonblockingConn(raw), l.server)
	if err := conn.HandshakeContext(l.ctx); err != nil {
		return nil, nil, err
	}
	if l.cfg.Shared != nil {
		if _, ok := l.cfg.Shared.Secret(conn); ok {
			return nil, conn, nil
		}
	}
	key, err := leafKey(conn.ConnectionState())
	if err != nil {
		return nil, nil, err
	}
	r := l.peerByKey(key)
	if r == nil {
		return nil, nil, errWrongKey // the peer was removed during the handshake
	}
	return r, conn, nil
}

// receiveHello reads and validates the hello frame from an authenticated peer, and replies with a welcome or a
// refusal.
func (l *Link) receiveHello(r *remotePeer, w *frameConn) (role, error) {
	c, body, err := w.readFrame()
	if err != nil {
		return 0, fmt.Errorf("read hello: %w", err)
	}
	if c != classHello {
		return 0, protocolError(fmt.Sprintf("expected a hello frame, got class %d", c))
	}
	h, err := decodeHello(body)
	if err == nil && h.from != r.id {
		err = refusedError(fmt.Sprintf(
			"the connecting node's ID is %q, but the accepting node lists that node's key under %q",
			sanitize(h.from), r.id))
	}
	if err == nil && h.to != l.cfg.ID {
		err = refusedError(fmt.Sprintf("the connecting node expected to reach %q, but the accepting node's ID is %q",
			sanitize(h.to), l.cfg.ID))
	}
	if err != nil {
		// Ignore a write error, because the connection is about to be closed anyway.
		_ = w.writeHandshake(classRefused, []byte(sanitize(err.Error())))
		return 0, err
	}
	if err := w.writeHandshake(classWelcome, nil); err != nil {
		return 0, fmt.Errorf("write welcome: %w", err)
	}
	return h.role, w.finishHandshake(l.cfg.MaxFrameBytes)
}

// serveMessages delivers the messages from an incoming stream to the handler. If the connection replaces an older
// connection, it first waits for any HandleMessage call from the older connection to return. A replaced connection
// delivers no further messages.
func (l *Link) serveMessages(r *remotePeer, w *frameConn) error {
	holdsSlot := false
	defer func() {
		if holdsSlot {
			<-r.slots.in
		}
	}()
	return w.run(func(c frameType, body []byte) error {
		if c != classMessage {
			return protocolError(fmt.Sprintf("unexpected frame of class %d on a stream connection", c))
		}
		kind, payload, err := cutKind(body)
		if err != nil {
			return err
		}
		if !holdsSlot {
			select {
			case r.slots.in <- struct{}{}:
				holdsSlot = true
			case <-w.done:
				return w.cause
			}
		}
		if w.isClosed() {
			return w.cause
		}
		if r.ctx.Err() != nil {
			return ErrClosed // the peer was removed, and its connection is about to be closed
		}
		l.h.HandleMessage(r.id, kind, payload)
		return nil
	})
}

// connLimiter limits the number of incoming connections. When the limit on unauthenticated connections is reached, it
// closes the oldest connection from the address that has the most. Real peers authenticate within milliseconds, so
// clients without a valid key cannot lock them out.
type connLimiter struct {
	pending       *fairshare.Pool // connections that are not authenticated as a peer
	authenticated *fairshare.Pool // authenticated connections, which are never evicted
}

func newConnLimiter(maxPending, maxOpen int) *connLimiter {
	return &connLimiter{fairshare.NewPool(int64(maxPending)), fairshare.NewPool(int64(maxOpen - maxPending))}
}

// acquirePending returns a slot in the unauthenticated pool for a new connection, or nil if there is no room.
func (l *connLimiter) acquirePending(c net.Conn) *fairshare.Slot {
	slot := l.pending.Acquire(fairshare.ClientOf(c.RemoteAddr()), 1, func() { _ = c.Close() }) // Close does not block
	if slot != nil {
		slot.SetIdle(true)
	}
	return slot
}

// markAuthenticated moves a connection from the pending pool to the authenticated pool. It returns nil if the
// connection has already been evicted or the authenticated pool is full. That pool counts all peers as one client, so
// that no peer can evict another.
func (l *connLimiter) markAuthenticated(pending *fairshare.Slot) *fairshare.Slot {
	if !pending.Release() {
		return nil
	}
	return l.authenticated.Acquire("", 1, func() {})
}

func (l *connLimiter) size() int64 { return l.pending.Used() + l.authenticated.Used() }
