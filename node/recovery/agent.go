package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/archive"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

var (
	// ErrStandby is returned when no node may run on a data folder at present. The caller runs a [Standby] instead.
	ErrStandby = errors.New("the node stands by")
	// ErrForeignImport is returned by Watch when the folder was imported with final blocks that the cluster lacks.
	ErrForeignImport = errors.New("the data folder was imported with blocks that the cluster does not have")
)

const (
	watchEvery = time.Second
	// sightingLasts is how long a node counts as running after its last survey.
	sightingLasts = 5 * time.Second
)

// Member is the node that runs on the folder.
type Member interface {
	Status() wire.Status
}

// Agent owns the [State] of an open data folder, and exchanges surveys with other nodes. It is safe for concurrent use.
type Agent struct {
	cfg     Config
	store   *blockstore.Store
	member  Member // nil in a Standby
	client  *client
	changed chan struct{} // holds one element after a change of state

	mu        sync.Mutex
	state     State
	waiting   string              // what a founder waits for
	logged    time.Time           // when waiting was logged last
	ready     bool                // see Survey.Ready
	sightings map[string]sighting // by peer address
	asking    map[string]bool     // addresses with a running request
	informed  map[string]string   // ids of the nodes of this cluster that have the present state, by address
}

// sighting is the newest survey of another node.
type sighting struct {
	*Survey
	at time.Time
}

// NewAgent returns the agent of a node. It returns [ErrStandby] if the node must not run.
func NewAgent(cfg Config, store *blockstore.Store, member Member) (*Agent, error) {
	a, err := newAgent(cfg, store)
	if err != nil {
		return nil, err
	}
	a.member = member
	return a, a.standby()
}

func newAgent(cfg Config, store *blockstore.Store) (a *Agent, err error) {
	a = &Agent{
		cfg: cfg, store: store, changed: make(chan struct{}, 1),
		sightings: map[string]sighting{}, asking: map[string]bool{}, informed: map[string]string{},
	}
	if a.state, err = decodeState(store.Recovery()); err != nil {
		return nil, err
	}
	a.client = newClient(&cfg)
	return a, nil
}

// Protocol returns the value for peer.Config.Shared.
func (a *Agent) Protocol() *peer.SharedProtocol { return a.client.protocol.ServedBy(a) }

// standby returns ErrStandby with its reason, or nil if a node may run.
func (a *Agent) standby() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if why := a.state.idle(); why != "" {
		return fmt.Errorf("%w: %s", ErrStandby, why)
	}
	return nil
}

// Survey returns the survey of this node.
func (a *Agent) Survey() (*Survey, error) {
	s, err := surveyOf(a.store)
	if err != nil {
		return nil, err
	}
	a.cfg.describe(s)
	if a.member != nil {
		s.Leader = a.member.Status().Leader
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.Disputes = a.state.Disputes // they count before they are durable
	s.Waiting = s.idle()
	s.Time = time.Now().Unix()
	s.Addresses = union(s.Addresses, slices.Collect(maps.Keys(a.sightings)))
	if s.Order != nil && a.waiting != "" {
		s.Waiting = a.waiting
		s.Ready = a.ready
	}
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
		if s.Leader != "" && slices.Contains(s.Removed, a.cfg.ID) && time.Since(s.at) < sightingLasts {
			return &s.Node
		}
	}
	return nil
}

// Recovered returns about when a recovery founded this cluster, and its report. The time is zero without a recovery.
func (a *Agent) Recovered() (at time.Time, report string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f := a.state.Founding; f != nil {
		return time.Unix(int64(f.Term), 0), f.String()
	}
	return at, ""
}

// ServeConn implements peer.ConnServer.
func (a *Agent) ServeConn(ctx context.Context, raw net.Conn, secret block.Key) {
	conn := stream{raw}
	var q request
	if _, err := readMessage(conn, &q); err != nil {
		return
	}
	reply, err := answer{}, errRevoked
	if q.Survey != nil {
		q.Survey.secret = secret
	}
	if !a.cfg.Keys.Revoked(secret) {
		reply, err = a.answer(q)
	}
	if err != nil {
		reply = answer{Error: err.Error()}
	}
	if writeMessage(conn, reply) != nil || err != nil || q.Op != opExport {
		return
	}
	if _, err := archive.Export(ctx, conn, a.store, a.cfg.local(a.store).signers(), q.Range); err != nil {
		a.cfg.Logger.Error().Err(err).Msg("recovery: cannot send the chain to another founder")
	}
}

func (a *Agent) answer(q request) (reply answer, err error) {
	switch q.Op {
	case opSurvey:
		// The answer is made first: it still names the leader if the request halts this node.
		if reply.Survey, err = a.Survey(); err == nil && q.Survey != nil {
			a.receive(reply.Survey, q.Survey)
		}
	case opBlocks:
		blocks, err := readBlocks(a.store, q.Range.From, q.Range.To)
		for _, b := range blocks {
			reply.Blocks = append(reply.Blocks, b.Encode())
		}
		return reply, err
	case opExport:
	case opKeep:
		err = a.keep()
	default:
		err = fmt.Errorf("unknown request %.32q", q.Op)
	}
	return reply, err
}

// receive handles the survey of another node (PROTOCOL F4).
func (a *Agent) receive(own, other *Survey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	before := a.sightings[other.PeerAddr]
	a.sightings[other.PeerAddr] = sighting{other, time.Now()}
	if !own.inCluster() || !other.inCluster() {
		return
	}
	if other.Cluster != own.Cluster && (before.Survey == nil || before.Cluster != other.Cluster) {
		a.cfg.Logger.Error().Str("peer", other.ID).Stringer("cluster", core.ClusterID(other.Cluster)).
			Uint64("final_height", uint64(other.Final.Height)).
			Msg("a node of another cluster of this chain answers: `recover show` compares the two")
	}
	believed := *other
	believed.Disputes = slices.DeleteFunc(slices.Clone(other.Disputes), func(d Dispute) bool {
		return d.revoked(a.cfg.Keys)
	})
	if a.state.learn(own.Cluster, &believed, a.alive(other)) {
		a.save()
	}
}

// inCluster reports whether the folder belongs to a cluster. A founder has left its old one.
func (s *Survey) inCluster() bool { return !s.Cluster.IsZero() && s.Order == nil }

// alive reports whether the cluster of a node has a leader, or a majority of its voters runs. The caller holds mu.
func (a *Agent) alive(of *Survey) bool {
	running := map[string]bool{}
	for _, s := range a.sightings {
		if s.inCluster() && s.Cluster == of.Cluster && slices.Contains(of.Voters, s.ID) &&
			time.Since(s.at) < sightingLasts {
			running[s.ID] = true
		}
	}
	return of.Leader != "" || 2*len(running) > len(of.Voters)
}

// save queues the state for the disk, and wakes watch. A halt does not wait for the disk. The caller holds mu.
func (a *Agent) save() {
	a.store.Enqueue(blockstore.Batch{Recovery: a.state.encode()}, nil)
	clear(a.informed)
	wait.Wake(a.changed)
}

// keep decides the open disputes for this node's cluster, and returns when that is durable.
func (a *Agent) keep() error {
	own, err := a.Survey()
	if err != nil {
		return err
	}
	a.mu.Lock()
	open := own.inCluster() && a.state.keep(own.Cluster)
	if open {
		a.store.Enqueue(blockstore.Batch{Recovery: a.state.encode()}, nil)
	}
	a.mu.Unlock()
	if !open {
		return errors.New("nothing to decide: this node does not wait for a choice between two histories")
	}
	return a.store.Write(blockstore.Batch{})
}

// Watch looks for other clusters of the chain. It returns [ErrStandby] or [ErrForeignImport] as soon as the node has to
// stop, and nil when ctx ends.
func (a *Agent) Watch(ctx context.Context) error {
	if err := a.watchUntil(ctx, true); err != nil {
		return err
	}
	return a.standby()
}

// watchUntil exchanges surveys until the folder is halted, or no longer halted, or until ctx ends.
func (a *Agent) watchUntil(ctx context.Context, halted bool) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for (a.standby() != nil) != halted {
		own, err := a.Survey()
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
// cluster sends nothing.
func (a *Agent) due(own *Survey) (addrs []string) {
	living := map[string]bool{}
	if a.member != nil {
		for _, m := range a.member.Status().Members {
			living[m.ID] = m.Alive
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, addr := range own.Addresses {
		if addr != own.PeerAddr && !a.asking[addr] && (!living[a.informed[addr]] || a.unconfirmed(own)) {
			a.asking[addr] = true
			delete(a.informed, addr)
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// visit exchanges surveys with the node at an address.
func (a *Agent) visit(ctx context.Context, addr string, own *Survey) error {
	other, err := a.client.exchange(ctx, addr, own)
	a.mu.Lock()
	delete(a.asking, addr)
	if err == nil && own.inCluster() && other.Cluster == own.Cluster && slices.Equal(own.Disputes, a.state.Disputes) {
		a.informed[addr] = other.ID
	}
	a.mu.Unlock()
	if err != nil {
		return err
	}
	a.receive(own, other)
	if !a.unconfirmed(own) {
		return nil
	}
	return a.checkImport(ctx, own, other, remote{a.client, addr})
}

// unconfirmed reports whether the folder has imported blocks and has never followed a leader.
func (a *Agent) unconfirmed(own *Survey) bool { return own.Final.Height > 0 && a.store.Synced() == 0 }

// checkImport returns ErrForeignImport if another node proves that its cluster lacks this folder's newest final block
// (PROTOCOL F5): it has another final block there, or a recovery has ended the chain of that block's term below it.
func (a *Agent) checkImport(ctx context.Context, own, other *Survey, from chainSource) error {
	if !other.inCluster() || other.Leader == "" {
		return nil
	}
	differs, err := differAt(ctx, a.cfg.local(a.store), from, min(own.Final.Height, other.Final.Height))
	if err != nil {
		return err
	}
	if differs || other.Founding.lost(own) {
		return fmt.Errorf("%w: block %d is not in the chain of %s; `recover show` lists such blocks; move the folder "+
			"away, then the node joins as a new one", ErrForeignImport, own.Final.Height, other.ID)
	}
	return nil
}
