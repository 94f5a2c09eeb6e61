package peer

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"sync"

	"github.com/baton-ha/baton/raftify/wait"
)

// remote is a configured peer. A new key for an id makes a new remote.
type remote struct {
	id        string
	key       ed25519.PublicKey
	slots     *peerSlots
	ctx       context.Context // ends when the peer is removed or the link closes
	cancel    context.CancelFunc
	redialNow [roleCount]chan struct{} // one element: redial immediately
	warn      logLimiter

	mu       sync.Mutex
	addr     string
	moved    string // is dialled instead of addr, see Link.Follow
	reached  string // of the newest successful handshake
	failure  error  // of the newest attempt to make the stream; nil after a success
	stream   *frameConn
	rpc      *rpcClient
	changed  chan struct{} // closed and replaced when stream or rpc changes
	incoming [roleCount]*frameConn
}

// peerSlots has the semaphores of an id. They outlive a change of the key, so that the guarantees of Handler also hold
// between an old connection and its successor.
type peerSlots struct {
	in       chan struct{} // held while HandleMessage may run for the id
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

func newRemote(ctx context.Context, p Peer, s *peerSlots) *remote {
	r := &remote{
		id: p.ID, key: p.PublicKey, addr: p.Addr, slots: s,
		changed: make(chan struct{}),
		warn:    logLimiter{every: logEvery},
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	for i := range r.redialNow {
		r.redialNow[i] = make(chan struct{}, 1)
	}
	return r
}

func (r *remote) address() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.moved, r.addr)
}

// tryOther switches between the configured address and the one that the peer has announced, which may be "".
func (r *remote) tryOther(announced string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.moved != "" || announced == r.addr {
		announced = ""
	}
	r.moved = announced
}

// setAddress changes the address for future dials. A working connection is kept.
func (r *remote) setAddress(addr string) {
	r.mu.Lock()
	moved := r.addr != addr
	r.addr = addr
	r.mu.Unlock()
	if moved {
		r.redial()
	}
}

// redial ends the current waits between dial attempts.
func (r *remote) redial() {
	wait.Wake(r.redialNow[roleStream])
	wait.Wake(r.redialNow[roleRPC])
}

// outgoing returns the two outgoing connections, which may be nil, and a channel that is closed when one of them
// changes.
func (r *remote) outgoing() (*frameConn, *rpcClient, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stream, r.rpc, r.changed
}

func (r *remote) setStream(w *frameConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stream = w
	r.failure = nil
	r.announceLocked()
}

func (r *remote) setRPC(c *rpcClient) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rpc = c
	r.announceLocked()
}

func (r *remote) announceLocked() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// setIncoming stores the peer's incoming connection and closes the previous one of that role. A peer dials again after
// it has lost a connection, and this side may not have detected the loss.
func (r *remote) setIncoming(role role, w *frameConn) {
	r.mu.Lock()
	old := r.incoming[role]
	r.incoming[role] = w
	r.mu.Unlock()
	if old != nil {
		old.close(errReplaced)
	}
}

func (r *remote) clearIncoming(role role, w *frameConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.incoming[role] == w {
		r.incoming[role] = nil
	}
}
