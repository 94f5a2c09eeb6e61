package driver

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// statusKey holds the parts of the status whose changes wake waiting readers.
type statusKey struct {
	term                 core.Term
	role                 core.Role
	leader               core.NodeID
	cfg                  core.ConfigVersion
	taking, transferring bool
}

// publish makes the core's status visible and wakes the readers that wait for a change. It is called in the owner
// loop, or before that starts.
func (n *Node) publish() {
	s := n.core.Status()
	n.status.Store(&s)
	key := statusKey{s.Term, s.Role, s.Leader, s.Cfg.Version, s.TakingOver, s.Transferring}
	if key == n.lastPublished {
		return
	}
	n.lastPublished = key
	n.mu.Lock()
	close(n.changed)
	n.changed = make(chan struct{})
	n.mu.Unlock()
}

// watch returns the newest status, and a channel that is closed when the status changes.
func (n *Node) watch() (*core.Status, <-chan struct{}) {
	n.mu.Lock()
	ch := n.changed
	n.mu.Unlock()
	return n.status.Load(), ch
}

// Changed returns a channel that is closed at the next change of term, role, leader or configuration.
func (n *Node) Changed() <-chan struct{} {
	_, changed := n.watch()
	return changed
}

// Status returns the newest snapshot. Its slices are shared and must not be modified. It may be outdated when it is
// returned. For the lease use Lease.
func (n *Node) Status() core.Status { return *n.status.Load() }

// State returns this node's role in the election.
func (n *Node) State() core.Role { return n.status.Load().Role }

// Term returns the newest term that this node knows. It never falls, also across restarts.
func (n *Node) Term() core.Term { return n.status.Load().Term }

// Leader returns the leader of the present term, or "" if this node does not know it. Use it to forward requests. To
// act as the leader, use Leadership or Lease.
func (n *Node) Leader() core.NodeID { return n.status.Load().Leader }

// ID returns this node's id.
func (n *Node) ID() core.NodeID { return n.cfg.ID }

// HealthScore returns memberlist's health score of this node: 0 is healthy. It rises when more probes than usual get
// no answer, as on an overloaded machine. It decides nothing. It is 0 without memberlist.
func (n *Node) HealthScore() int {
	if g, ok := n.liveness().(*gossip); ok {
		return g.list.GetHealthScore()
	}
	return 0
}

// Lease returns how long this node's lease is still valid, or 0. Each call reads the clock (R21). A lease that was
// given up for a leadership transfer is not valid any more.
func (n *Node) Lease() time.Duration {
	for {
		s := n.status.Load()
		left := s.Lease.Left(n.clock.Now())
		if left == 0 || n.status.Load() == s {
			return left
		}
	}
}

// Leading reports whether this node holds a valid lease at the moment of the call.
func (n *Node) Leading() bool { return n.Lease() > 0 }

// WaitLeader waits until a leader is known, and returns its id. This node counts as the leader once its takeover is
// done.
func (n *Node) WaitLeader(ctx context.Context) (core.NodeID, error) {
	for {
		s, changed := n.watch()
		if s.Leader != "" && !s.TakingOver {
			return s.Leader, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", fmt.Errorf("wait for a leader: %w", ctx.Err())
		case <-n.stopped:
			return "", ErrClosed
		}
	}
}

// Member describes a node from the view of this one.
type Member struct {
	ID    core.NodeID
	Addr  string
	Voter bool
	Self  bool
	// Alive is this node's estimate. A leader uses the messages of the last two election timeouts. Other nodes use
	// those of five. They ask memberlist, which is slow, only about members from which they expect no message.
	Alive bool
	// DatagramsLost reports that UDP from the member is lost, and that its messages arrive over TCP instead.
	DatagramsLost bool
	// Heard reports whether a message of the member has counted since the start. LastHeard is the age of the newest
	// one.
	Heard     bool
	LastHeard time.Duration
}

// Members returns the members of the configuration, sorted by id. Without a configuration it returns the configured
// peers, none of which is a voter.
func (n *Node) Members() []Member {
	s := n.status.Load()
	members := s.Cfg.Members
	if s.Cfg.Version.Ver == 0 {
		var peers []core.Member
		for _, p := range n.cfg.peers() {
			peers = append(peers, core.Member{ID: p.ID, Addr: p.Addr})
		}
		members = core.NewConfig(core.ConfigVersion{}, peers).Members
	}
	now := n.clock.Now()
	heard := n.lastHeard.all()
	live := n.liveness()
	out := make([]Member, 0, len(members))
	for _, m := range members {
		v := Member{ID: m.ID, Addr: m.Addr, Voter: m.Voter, Self: m.ID == n.cfg.ID}
		if at, ok := heard[m.ID]; ok {
			v.Heard, v.LastHeard = true, now.SinceMin(at)
		}
		v.Alive = v.Self || v.Heard && v.LastHeard < 2*n.timing.MinElection
		if !v.Alive && s.Role != core.RoleLeader && live != nil {
			// Members exchange messages while they look for a leader, and with DemoteAfter always.
			expected := v.Heard && (s.Leader == "" || n.cfg.DemoteAfter > 0)
			v.Alive = v.Heard && v.LastHeard < 5*n.timing.MinElection || !expected && live.Alive(m.ID)
		}
		v.DatagramsLost = live != nil && v.Alive && live.DatagramsLost(m.ID)
		out = append(out, v)
	}
	return out
}

// LoopAge returns how long ago the owner loop ran last, 0 before its first turn. The loop runs at least once in a
// heartbeat. Status is as old as that.
func (n *Node) LoopAge() time.Duration {
	last := n.repeater.lastTurn.load()
	if last == (core.Instant{}) {
		return 0
	}
	return n.clock.Now().SinceMin(last)
}

// Addr returns the gossip address of a member: the operator's, or else the one in the cluster's configuration. It
// returns "" for an unknown id.
func (n *Node) Addr(id core.NodeID) string {
	if addr, ok := (*n.peers.Load())[id]; ok {
		return addr
	}
	m, _ := n.status.Load().Cfg.Member(id)
	return m.Addr
}

// ServiceAddr returns the Config.ServiceAddr that another node has announced last, or "".
// It is a hint: the caller must authenticate the node that answers there.
func (n *Node) ServiceAddr(id string) string {
	if live := n.liveness(); live != nil {
		return live.ServiceAddr(core.NodeID(id))
	}
	return ""
}

// liveness returns the transport if it is open and a Liveness, otherwise nil.
func (n *Node) liveness() Liveness {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing {
		return nil
	}
	live, _ := n.transport.(Liveness)
	return live
}

// lastHeard records when a message of each node last counted.
type lastHeard struct {
	mu sync.Mutex
	at map[core.NodeID]core.Instant
}

func (h *lastHeard) note(id core.NodeID, now core.Instant) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.at == nil {
		h.at = map[core.NodeID]core.Instant{}
	}
	h.at[id] = now
}

func (h *lastHeard) all() map[core.NodeID]core.Instant {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.at)
}
