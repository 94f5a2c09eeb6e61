package peer

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"sync"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// remotePeer holds the connection state of one configured peer. If the peer's key changes, a new remote replaces it.
type remotePeer struct {
	id        string
	key       ed25519.PublicKey
	slots     *peerSlots
	ctx       context.Context // cancelled when the peer is removed or the link is closed
	cancel    context.CancelFunc
	redialNow [roleCount]chan struct{} // signals a dial loop to skip its backoff
	warn      logLimiter

	mu       sync.Mutex
	addr     string
	moved    string // announced address to dial instead of addr, if set; see Link.SetDirectory
	reached  string // address of the latest successful outgoing handshake
	failure  error  // error from the latest attempt to open the stream; nil after a success
	stream   *frameConn
	rpc      *rpcClient
	changed  chan struct{} // closed and replaced when stream or rpc changes
	incoming [roleCount]*frameConn
}

// peerSlots holds the semaphores for one peer ID. They survive a change of the peer's key, so that Handler's
// concurrency guarantees also hold across an old connection and its replacement.
type peerSlots struct {
	in       chan struct{} // held by the connection that may call HandleMessage for this peer
	out      chan struct{} // held from PeerUp to PeerDown
	requests chan struct{} // one element for each running HandleRequest
}

func newPeerSlots(maxRequests int) *peerSlots {
	return &peerSlots{
		in:       make(chan struct{}, 1),
		out:      make(chan struct{}, 1),
		requests: make(chan struct{}, maxRequests),
	}
}

func newRemotePeer(ctx context.Context, p Peer, s *peerSlots) *remotePeer {
	r := &remotePeer{
		id: p.ID, key: p.PublicKey, addr: p.Addr, slots: s,
		changed: make(chan struct{}),
		warn:    logLimiter{every: logInterval},
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	for i := range r.redialNow {
		r.redialNow[i] = make(chan struct{}, 1)
	}
	return r
}

func (r *remotePeer) address() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.moved, r.addr)
}

// alternateAddress alternates the dial address between the configured address and the address that the peer has
// announced. announced is "" if the peer has not announced one.
func (r *remotePeer) alternateAddress(announced string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.moved != "" || announced == r.addr {
		announced = ""
	}
	r.moved = announced
}

// setAddress changes the address for future dials. A working connection is kept.
func (r *remotePeer) setAddress(addr string) {
	r.mu.Lock()
	moved := r.addr != addr
	r.addr = addr
	r.mu.Unlock()
	if moved {
		r.redial()
	}
}

// redial makes both dial loops retry immediately instead of waiting out their backoff.
func (r *remotePeer) redial() {
	wait.Wake(r.redialNow[roleStream])
	wait.Wake(r.redialNow[roleRPC])
}

// outgoingConns returns the two outgoing connections, which may be nil, and a channel that is closed when one of them
// changes.
func (r *remotePeer) outgoingConns() (*frameConn, *rpcClient, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stream, r.rpc, r.changed
}

func (r *remotePeer) setStream(w *frameConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stream = w
	r.failure = nil
	r.notifyLocked()
}

func (r *remotePeer) setRPC(c *rpcClient) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rpc = c
	r.notifyLocked()
}

func (r *remotePeer) notifyLocked() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// setIncoming records the peer's incoming connection and closes the previous connection with the same role. A peer
// redials after losing a connection, possibly before this side has noticed the loss.
func (r *remotePeer) setIncoming(role role, w *frameConn) {
	r.mu.Lock()
	old := r.incoming[role]
	r.incoming[role] = w
	r.mu.Unlock()
	if old != nil {
		old.close(errReplaced)
	}
}

func (r *remotePeer) clearIncoming(role role, w *frameConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.incoming[role] == w {
		r.incoming[role] = nil
	}
}
