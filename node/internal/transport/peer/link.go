package peer

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/raftify/reachable"
)

// logEvery is the minimum time between two log lines about repeated errors.
const logEvery = 10 * time.Second

// Handler receives messages and requests of peers. The link calls its methods on its own goroutines. They may call all
// methods of Link except Close, which waits for them. Payloads belong to the handler.
type Handler interface {
	// HandleMessage receives a one-way message. Calls for one peer are sequential and in the order of sending; calls
	// for different peers are concurrent. While HandleMessage blocks, the link reads no further messages of that peer.
	HandleMessage(from string, kind byte, payload []byte)
	// HandleRequest answers a request. At most Config.MaxRequests calls for one peer run concurrently. ctx ends when
	// the peer cancels the request, when its connection is lost or when the link closes. The peer receives only the
	// text of an error.
	HandleRequest(ctx context.Context, from string, kind byte, payload []byte) ([]byte, error)
	// PeerUp is called when the outgoing stream to the peer works, so that Send can reach the peer. Calls of PeerUp and
	// PeerDown for one peer alternate and are sequential. Nothing is written to the stream until PeerUp returns.
	PeerUp(id string)
	// PeerDown is called when the outgoing stream is lost, together with its queued messages.
	PeerDown(id string)
}

// Link is this node's end of the connections to all peers. It is safe for concurrent use.
type Link struct {
	cfg     Config
	h       Handler
	log     zerolog.Logger
	cert    tls.Certificate
	server  *tls.Config
	ln      net.Listener
	limiter *connLimiter
	count   counters
	warn    logLimiter

	directory Directory // may be nil

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup // all goroutines; Add only under mu while not closed, or from a counted goroutine

	mu      sync.RWMutex
	byID    map[string]*remote
	byKey   map[string]*remote // keyed by the public key
	slots   map[string]*peerSlots
	started bool
	closed  bool
}

// New validates cfg and listens on cfg.Listen. It accepts and dials nothing before Start. The caller must close the
// link even without Start.
func New(cfg Config, h Handler, log zerolog.Logger) (*Link, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("peer config: %w", err)
	}
	if h == nil {
		return nil, errors.New("peer: handler is nil")
	}
	cfg.ALPN = maps.Clone(cfg.ALPN)
	cert, err := selfCertificate(cfg.Key)
	if err != nil {
		return nil, err
	}
	system := reachable.System{KeepAlive: keepAlive}
	ln, err := cfg.Hosts().Listen(context.Background(), cmp.Or[Network](cfg.Net, system), cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for peers on %s: %w", cfg.Listen, err)
	}
	if cfg.Net == nil {
		system.Source = ln.Addr().(*net.TCPAddr).AddrPort().Addr()
		cfg.Net = system
	}
	l := &Link{
		cfg: cfg, h: h, log: log, cert: cert, ln: ln,
		limiter: newConnLimiter(cfg.MaxHandshakes, cfg.MaxConns),
		warn:    logLimiter{every: logEvery},
		byID:    make(map[string]*remote),
		byKey:   make(map[string]*remote),
		slots:   make(map[string]*peerSlots),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	protos := append([]string{Proto}, slices.Sorted(maps.Keys(cfg.ALPN))...)
	l.server = serverTLS(cert, protos, func(key ed25519.PublicKey) bool { return l.remoteOf(key) != nil })
	if cfg.Shared != nil {
		l.server.GetConfigForClient = cfg.Shared.serverTLS
	}
	l.setPeersLocked(cfg.Peers)
	return l, nil
}

// Directory knows where peers say that they listen. It is called concurrently.
type Directory interface {
	// ServiceAddr returns host:port, or "" if the peer has announced none.
	ServiceAddr(id string) string
}

// Follow lets the link find peers that have moved: when a configured address fails, it tries the announced one. Call it
// before Start.
func (l *Link) Follow(d Directory) { l.directory = d }

// Start starts to accept and to dial. Further calls have no effect.
func (l *Link) Start() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.started || l.closed {
		return
	}
	l.started = true
	l.wg.Go(l.acceptLoop)
	for _, r := range l.byID {
		l.startDialling(r)
	}
}

// Close closes all connections, drops queued messages and waits for all goroutines. The handler is not called after
// Close returns. Close blocks while a call of the handler blocks. It returns the error of the listener; further calls
// also wait, and return nil.
func (l *Link) Close() error {
	l.mu.Lock()
	first := !l.closed
	l.closed = true
	l.mu.Unlock()
	l.cancel()
	var err error
	if first {
		err = l.ln.Close()
	}
	l.wg.Wait()
	if err != nil {
		return fmt.Errorf("close peer listener: %w", err)
	}
	return nil
}

// Addr returns the address on which the link listens.
func (l *Link) Addr() net.Addr { return l.ln.Addr() }

// Network returns the network over which the link connects to its peers.
func (l *Link) Network() Network { return l.cfg.Net }

// SetPeers replaces the list of peers. It closes the connections of peers that are not in the new list or have another
// key there, and dials new peers. A new address takes effect with the next dial. After an error nothing has changed.
func (l *Link) SetPeers(peers []Peer) error {
	if err := checkPeers(l.cfg.ID, publicKey(l.cfg.Key), peers); err != nil {
		return fmt.Errorf("set peers: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return ErrClosed
	}
	l.setPeersLocked(peers)
	return nil
}

func (l *Link) setPeersLocked(peers []Peer) {
	next := make(map[string]Peer, len(peers))
	for _, p := range peers {
		if p.ID != l.cfg.ID {
			next[p.ID] = p
		}
	}
	for id, r := range l.byID {
		if p, ok := next[id]; !ok || !r.key.Equal(p.PublicKey) {
			delete(l.byID, id)
			delete(l.byKey, string(r.key))
			r.cancel()
		}
	}
	for id, p := range next {
		if r := l.byID[id]; r != nil {
			r.setAddress(p.Addr)
			continue
		}
		if l.slots[id] == nil {
			l.slots[id] = newPeerSlots(l.cfg.MaxRequests)
		}
		p.PublicKey = slices.Clone(p.PublicKey)
		r := newRemote(l.ctx, p, l.slots[id])
		l.byID[id] = r
		l.byKey[string(r.key)] = r
		if l.started {
			l.startDialling(r)
		}
	}
}

// Send sends a one-way message without blocking. It does not copy the payload, which must not change any more. A nil
// error means only that the message is queued; it is lost with its connection. Send returns ErrUnknownPeer,
// ErrNotConnected, ErrQueueFull, ErrTooLarge or ErrClosed.
func (l *Link) Send(to string, kind byte, payload []byte) error {
	r, err := l.remote(to, payload)
	if err != nil {
		return fmt.Errorf("send to %s: %w", to, err)
	}
	stream, _, _ := r.outgoing()
	if stream == nil {
		return fmt.Errorf("send to %s: %w", to, ErrNotConnected)
	}
	if err := stream.send(messageFrame(kind, payload)); err != nil {
		if errors.Is(err, ErrQueueFull) {
			l.count.drops.Add(1)
		}
		return fmt.Errorf("send to %s: %w", to, err)
	}
	return nil
}

// Arriving reports whether a long message, and a long answer, of a peer is partly here and making progress. So a caller
// can tell a narrow link from a lost frame.
func (l *Link) Arriving(from string) (message, answer bool) {
	r, err := l.remote(from, nil)
	if err != nil {
		return false, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.incoming[roleStream].arriving(), r.rpc != nil && r.rpc.w.arriving()
}

// Connected returns the sorted ids of the peers with a working outgoing stream.
func (l *Link) Connected() []string {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var ids []string
	for id, r := range l.byID {
		if stream, _, _ := r.outgoing(); stream != nil && !stream.closed() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// remote returns the destination after it has checked the size of the payload.
func (l *Link) remote(to string, payload []byte) (*remote, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	r := l.byID[to]
	switch {
	case l.closed:
		return nil, ErrClosed
	case r == nil:
		return nil, ErrUnknownPeer
	case len(payload) > l.cfg.MaxPayloadBytes():
		return nil, fmt.Errorf("%d bytes, at most %d are allowed: %w", len(payload), l.cfg.MaxPayloadBytes(),
			ErrTooLarge)
	}
	return r, nil
}

func (l *Link) remoteOf(key ed25519.PublicKey) *remote {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.byKey[string(key)]
}

// NoopHandler is a [Handler] that ignores messages and refuses requests, for links that only send requests.
type NoopHandler struct{}

var errServesNothing = errors.New("this process serves no requests")

// HandleMessage implements Handler.
func (NoopHandler) HandleMessage(string, byte, []byte) {}

// HandleRequest implements Handler.
func (NoopHandler) HandleRequest(context.Context, string, byte, []byte) ([]byte, error) {
	return nil, errServesNothing
}

// PeerUp implements Handler.
func (NoopHandler) PeerUp(string) {}

// PeerDown implements Handler.
func (NoopHandler) PeerDown(string) {}

var (
	// ErrUnknownPeer is returned when the destination is not a configured peer. A node is not its own peer.
	ErrUnknownPeer = errors.New("unknown peer")
	// ErrNotConnected is returned when there is no connection to the peer. Nothing was sent.
	ErrNotConnected = errors.New("peer is not connected")
	// ErrQueueFull is returned when the queue for the peer has reached Config.QueueBytes or Config.QueueFrames. Nothing
	// was sent.
	ErrQueueFull = errors.New("send queue of the peer is full")
	// ErrTooLarge is returned when a payload exceeds Config.MaxPayloadBytes. Nothing was sent.
	ErrTooLarge = errors.New("payload is too large for a frame")
	// ErrInterrupted is returned when the connection was lost before the answer to a request arrived. The peer may have
	// executed the request.
	ErrInterrupted = errors.New("connection lost before the answer")
	// ErrClosed is returned when the link is closed. Nothing was sent.
	ErrClosed = errors.New("peer link is closed")
)

// RemoteError is an error of the peer's HandleRequest. Only its text is transferred.
type RemoteError struct {
	Peer string // id of the peer
	Text string // valid UTF-8 of at most maxErrorBytes
}

// Error returns the text after the peer's id.
func (e *RemoteError) Error() string { return e.Peer + ": " + e.Text }

// protocolError is returned for data that the protocol does not allow. It ends the connection.
type protocolError string

func (e protocolError) Error() string { return "protocol: " + string(e) }

// refusal is the reason why a connection is refused although its data is valid.
type refusal string

func (r refusal) Error() string { return string(r) }

// invariant panics if ok is false. It checks this package's own code, never data from outside.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("peer: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
