package recovery

import (
	"context"
	"crypto/ed25519"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

var (
	// ErrHalted is returned when a possible split brain forbids running a node on the data directory. The caller runs
	// a [HaltedNode] instead.
	ErrHalted = errors.New("the node is halted")
	// ErrForeignImport is returned by Watch when the directory was imported with final blocks that the cluster lacks.
	ErrForeignImport = errors.New("the data directory was imported with blocks that the cluster does not have")
)

const (
	watchEvery = time.Second
	// sightingLasts is how long a node counts as running after its last status.
	sightingLasts = 5 * time.Second
)

// Member is the node that runs on the directory.
type Member interface {
	Status() api.Status
	State() *chain.State
}

// Agent owns the [State] of an open data directory, and exchanges statuses with other nodes. It is safe for concurrent
// use.
type Agent struct {
	cfg      Config
	store    *blockstore.Store
	member   Member // nil while no node runs
	client   *client
	changed  chan struct{}           // holds one element after a change of state
	stored   atomic.Pointer[keyList] // see keys
	recorded cluster.StoredPeers     // the file in meta_dir, which outlasts the loss of the data directory
	marked   core.HighWaterMark      // the marker at the start; a recovery must exceed its term (R3.5)

	mu        sync.Mutex
	state     State
	sightings map[string]sighting  // by peer address
	unproven  sighting             // the newest node of another cluster that has proved nothing
	outdated  map[string]time.Time // by id: when a member has last shown that it lacks a grant of the root keys
	asking    map[string]bool      // addresses with a running request
	informed  map[string]string    // ids of the nodes of this cluster that have the present state, by address
}

// sighting is the newest status of another node.
type sighting struct {
	*NodeStatus
	at time.Time
}

// NewAgent returns the agent of a node. It returns [ErrHalted] if the node must not run.
func NewAgent(cfg Config, store *blockstore.Store, member Member) (*Agent, error) {
	a, err := newAgent(cfg, store)
	if err != nil {
		return nil, err
	}
	if a.state.Intent != nil {
		return nil, fmt.Errorf("data directory %s: %s", cfg.DataDir, a.state.idle())
	}
	a.member = member
	return a, a.checkHalted()
}

func newAgent(cfg Config, store *blockstore.Store) (a *Agent, err error) {
	a = &Agent{
		cfg: cfg, store: store, changed: make(chan struct{}, 1),
		sightings: map[string]sighting{}, asking: map[string]bool{}, informed: map[string]string{},
		outdated: map[string]time.Time{},
	}
	if a.state, err = decodeState(store.Recovery()); err != nil {
		return nil, err
	}
	if a.recorded, err = cfg.peersFile().Read(); err != nil {
		return nil, err
	}
	// The next start of the node reports a damaged marker.
	a.marked, _ = consensus.NewMarker(cfg.Disk, cfg.MetaDir, cfg.ID, cfg.ChainID).Recorded()
	a.client = newClient(&cfg)
	return a, nil
}

// Protocol returns the value for peer.Config.Shared.
func (a *Agent) Protocol() *peer.SharedProtocol { return a.client.protocol.ServedBy(a) }

// checkHalted returns ErrHalted, wrapped with the reason for the halt, or nil if the node is allowed to run.
func (a *Agent) checkHalted() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if why := a.state.idle(); why != "" {
		return fmt.Errorf("%w: %s", ErrHalted, why)
	}
	return nil
}

// Status returns the status of this node.
func (a *Agent) Status() (*NodeStatus, error) {
	s, err := statusOf(a.store)
	if err != nil {
		return nil, err
	}
	s.Members = newestKeys(a.recorded, s.Members)
	s.Addresses = union(s.Addresses, peerAddrs(s.Members))
	a.cfg.describe(s)
	s.Term = max(s.Term, a.marked.Term)
	if s.Halted = a.member == nil; !s.Halted {
		s.Leader = a.member.Status().Leader
	}
	keys := a.keys()
	s.Root, s.Served = keys.root(), core.Term(keys.Newest().Formed)
	a.mu.Lock()
	defer a.mu.Unlock()
	s.Disputes = a.state.Disputes // they count before they are durable
	if len(s.Disputes) > 0 {
		s.Signature = ed25519.Sign(a.cfg.Peer.Key, s.signedBytes())
	}
	s.Waiting = s.idle()
	s.Time = time.Now().Unix()
	s.Addresses = union(s.Addresses, slices.Collect(maps.Keys(a.sightings)))
	return s, nil
}

// Stranger returns a node that has a leader and is not in this node's config, or nil if none has answered lately.
func (a *Agent) Stranger() *Node {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.sightings {
		known := slices.ContainsFunc(a.cfg.Peer.Peers, func(p peer.Peer) bool { return p.ID == s.ID })
		if !known && s.Leader != "" && time.Since(s.at) < sightingLasts {
			return &s.Node
		}
	}
	return nil
}

// RemovedBy returns a node that has a leader and counts this node as removed, or nil if none has answered lately.
func (a *Agent) RemovedBy() *Node {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, addr := range slices.Sorted(maps.Keys(a.sightings)) {
		s := a.sightings[addr]
		own, _ := s.Members.Find(a.cfg.ID)
		if s.Leader != "" && own.Removed && time.Since(s.at) < sightingLasts {
			return &s.Node
		}
	}
	return nil
}

// Behind reports whether a node has lately shown an older configuration than a version, or an older grant of the root
// keys than this node has. Such a node may refuse the key of this one only because it has missed its admission.
func (a *Agent) Behind(id string, version core.ConfigVersion) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, ok := a.outdated[id]; ok && time.Since(at) < sightingLasts {
		return true
	}
	for _, s := range a.sightings {
		if s.ID == id && s.Members.Version.Compare(version) < 0 && time.Since(s.at) < sightingLasts {
			return true
		}
	}
	return false
}

// Recovered returns about when a recovery formed this cluster, and its report. The time is zero without a recovery.
func (a *Agent) Recovered() (at time.Time, report string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f := a.state.Formation; f != nil {
		return time.Unix(int64(f.Term), 0), f.String()
	}
	return at, ""
}

// ServeConn implements peer.ConnServer.
func (a *Agent) ServeConn(ctx context.Context, conn net.Conn, secret block.Key) {
	from := io.LimitReader(conn, maxBriefBytes) // a stranger has only the time of the handshake, too
	if a.client.proves(secret) {
		from = conn
		_ = conn.SetDeadline(time.Now().Add(exchangeTimeout)) // the read reports a closed connection
		defer a.client.closeOnRevocation(ctx, conn, secret)()
	}
	var q request
	if err := readMessage(from, &q); err != nil {
		return
	}
	proven := a.client.proves(secret) // the key may have been revoked while the request was on its way (K6)
	if !proven {
		q.Op = opStatus
		if q.Status != nil {
			q.Status = q.Status.brief()
			q.Status.unproven = true
		}
	}
	reply, err := a.answer(ctx, q)
	switch {
	case err != nil:
		reply = answer{Error: err.Error()}
	case !proven:
		reply = answer{Error: errNoKey.Error(), Status: reply.Status.brief()}
	}
	_ = writeMessage(conn, reply) // the other side reports a missing answer
}

func (a *Agent) answer(ctx context.Context, q request) (reply answer, err error) {
	switch q.Op {
	case opStatus:
		// The answer is made first: it still names the leader if the request halts this node.
		if reply.Status, err = a.Status(); err == nil && q.Status != nil {
			a.receive(reply.Status, q.Status)
		}
	case opBlocks:
		blocks, err := readBlocks(a.store, q.Range.From, q.Range.To)
		for _, b := range blocks {
			reply.Blocks = append(reply.Blocks, b.Encode())
		}
		return reply, err
	case opKeep:
		if subtle.ConstantTimeCompare(q.Proof, a.cfg.keepProof()) != 1 {
			return reply, errors.New("only a command with this node's own key can keep its cluster")
		}
		err = a.keep(ctx)
	default:
		err = fmt.Errorf("unknown request %.32q", q.Op)
	}
	return reply, err
}

// inCluster reports whether the directory belongs to a cluster.
func (s *NodeStatus) inCluster() bool { return !s.Cluster.IsZero() }

// save queues the state for the disk, and wakes watch. A halt does not wait for the disk. The caller holds mu.
func (a *Agent) save() {
	a.store.Enqueue(blockstore.Batch{Recovery: a.state.encode()}, nil)
	clear(a.informed)
	wait.Wake(a.changed)
}

// Watch looks for other clusters of the chain. It returns [ErrHalted] or [ErrForeignImport] as soon as the node has to
// stop, and nil when ctx ends.
func (a *Agent) Watch(ctx context.Context) error {
	if err := a.watchUntil(ctx, true); err != nil {
		return err
	}
	return a.checkHalted()
}

// watchUntil exchanges statuses until the directory is halted, or no longer halted, or until ctx ends.
func (a *Agent) watchUntil(ctx context.Context, halted bool) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for (a.checkHalted() != nil) != halted {
		own, err := a.Status()
		if err != nil {
			return err
		}
		for _, addr := range a.due(own) {
			requests.Go(func() {
				if err := a.visit(ctx, addr, own); errors.Is(err, ErrForeignImport) {
					cancel(err)
				}
			})
		}
		select {
		case <-tick.C:
		case <-a.changed:
		case <-ctx.Done():
			if err := context.Cause(ctx); errors.Is(err, ErrForeignImport) {
				return err
			}
			return nil
		}
	}
	return nil
}

// due returns the addresses to visit now: all but those of living members that have the present state. So a healthy
// cluster sends nothing. A node without a leader visits all, because Start may wait for its call on one of them.
func (a *Agent) due(own *NodeStatus) (addrs []string) {
	living := map[string]bool{}
	if a.member != nil {
		for _, m := range a.member.Status().Members {
			living[m.ID] = m.Alive
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, addr := range own.Addresses {
		settled := living[a.informed[addr]] && own.Leader != "" && !a.unconfirmed(own)
		if addr != own.PeerAddr && !a.asking[addr] && !settled {
			a.asking[addr] = true
			delete(a.informed, addr)
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// visit exchanges statuses with the node at an address.
func (a *Agent) visit(ctx context.Context, addr string, own *NodeStatus) error {
	r := a.client.exchange(ctx, addr, own)
	other := r.Status
	a.mu.Lock()
	delete(a.asking, addr)
	if other != nil && own.inCluster() && other.Cluster == own.Cluster && slices.Equal(own.Disputes, a.state.Disputes) {
		a.informed[addr] = other.ID
	}
	a.mu.Unlock()
	if s := r.heard(); s != nil {
		a.receive(own, s)
	}
	if other == nil || !a.unconfirmed(own) {
		return nil
	}
	return a.checkImport(ctx, own, other, remote{a.client, addr})
}

// unconfirmed reports whether the directory has imported blocks and has never followed a leader.
func (a *Agent) unconfirmed(own *NodeStatus) bool {
	return own.Final.Height > 0 && a.store.Synced() == 0
}

// checkImport returns ErrForeignImport if another node proves that its cluster lacks this directory's newest final
// block (PROTOCOL F5): it has another final block there, or a recovery has ended the chain of that block's term below
// it.
func (a *Agent) checkImport(ctx context.Context, own, other *NodeStatus, from chainSource) error {
	if !other.inCluster() || other.Leader == "" {
		return nil
	}
	differs, err := differAt(ctx, a.cfg.local(a.store), from, min(own.Final.Height, other.Final.Height))
	if err != nil {
		return err
	}
	if differs || other.Formation.lost(own) {
		return fmt.Errorf("%w: block %d is not in the chain of %.64q; compare them with `recover show`, and see "+
			"RECOVERY.md; keep this directory: it may be the last copy of that block",
			ErrForeignImport, own.Final.Height, other.ID)
	}
	return nil
}
