package raftifytest

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/baton-ha/baton/raftify/core"
)

// Config holds the parameters of a Cluster.
type Config struct {
	Seed  uint64
	Nodes int // number of nodes; defaults to 3
	// FirstID is the id of the first node, and defaults to '1'. The other nodes get the subsequent characters.
	FirstID rune
	// Stopped leaves all nodes down initially, so that the caller can set Node.App before it calls Start.
	Stopped bool
	// Expect, if positive, starts all nodes with empty directories, and is the number of nodes that bootstrap the
	// cluster. If it is 0, the nodes start with an initial configuration already in place.
	Expect int
	// MinTerms picks a random core.Options.MinTerm at each start, to simulate wrong clocks.
	MinTerms bool
	// Voters is the number of nodes in the initial configuration, and defaults to all nodes. The remaining nodes start
	// with empty directories, and need Membership to join.
	Voters int
	// Knows reports whether peer is in the peer list of node id. If it is nil, every node knows all nodes.
	Knows func(id, peer core.NodeID) bool
	// Arrives, if set, can modify each message as it arrives, to simulate nodes that run a different version.
	Arrives func(m *core.Message)
	// Membership enables automatic membership changes on every node. If it is nil, only Reconfigure changes the
	// configuration.
	Membership *core.Membership
	// NoNodeKeys leaves statements unsigned, as in a cluster without node keys.
	NoNodeKeys bool
	// RepeatFor is how long a stalled leader keeps repeating its last heartbeat (see Stall). It defaults to half of
	// MinElection (R23).
	RepeatFor time.Duration
	// Timing applies to every node, and defaults to core.DefaultTiming(1).
	Timing core.Timing
	// Timings overrides Timing for individual nodes.
	Timings map[core.NodeID]core.Timing
	// Net and Disk set the initial behaviour of the network and the disks. By default, a message takes 1 to 3 ms and
	// an fsync takes 1 to 4 ms.
	Net  NetRates
	Disk DiskRates
	// State, if set, returns the initial hard state of a node.
	State func(id core.NodeID) core.HardState
	// Hook returns a node's hook each time the node starts. The default is NewApp(nil).
	Hook func(id core.NodeID) core.Hook
	// OnCore, if set, is called with the new core each time a node starts, before the core receives any input.
	OnCore func(c *core.Core)
	// Trace, if set, receives a line of text for everything that happens in the simulation.
	Trace io.Writer
}

// Cluster runs several cores with simulated clocks, disks and network, all in one goroutine. It is not safe for
// concurrent use.
type Cluster struct {
	Rand    *Rand
	Net     *Net
	Checker *Checker
	// Count records how often each rare code path was taken, by name.
	Count map[string]int
	// Steps is the number of simulation events processed so far.
	Steps uint64

	cfg              Config
	timing           core.Timing
	now              time.Duration
	nodes            []*Node
	events           eventQueue
	advancedAt       uint64            // the value of Steps when now last advanced
	elected          int               // number of elections so far
	registerRequests uint64            // number of register requests so far
	notices          []core.ExitNotice // all notices that supervisors have sent
	handed           map[core.Term]bool
	noFaultsBefore   time.Duration // no new fault is injected before this time
}

// NewCluster returns a cluster at true time 0. Its nodes have started, unless cfg.Stopped is set.
func NewCluster(cfg Config) *Cluster {
	cfg.Nodes = cmp.Or(cfg.Nodes, 3)
	cfg.FirstID = cmp.Or(cfg.FirstID, '1')
	cfg.Timing = cfg.timing()
	if cfg.Net == (NetRates{}) {
		cfg.Net = NetRates{MinDelay: time.Millisecond, MaxDelay: 3 * time.Millisecond, MaxSlow: 3 * time.Millisecond}
	}
	if cfg.Disk == (DiskRates{}) {
		cfg.Disk = DiskRates{Min: time.Millisecond, Max: 4 * time.Millisecond}
	}
	r := NewRand(cfg.Seed)
	c := &Cluster{
		Rand: r, Checker: NewChecker(), Count: map[string]int{},
		cfg: cfg, timing: cfg.Timing, handed: map[core.Term]bool{},
	}
	for i := range cfg.Nodes {
		n := &Node{
			ID: core.NodeID(cfg.FirstID + rune(i)), Clock: newClock(r, cfg.Timing.Drift),
			c: c, index: i,
		}
		n.Disk = &Disk{Rates: cfg.Disk, n: n}
		n.App = hookOnly{n}
		c.nodes = append(c.nodes, n)
		n.durable = core.HardState{ID: n.ID, Inc: c.newInc()}
	}
	c.Net = newNet(c)
	first := c.firstConfig()
	for _, n := range c.nodes {
		if _, in := first.Member(n.ID); cfg.Expect == 0 && in {
			n.durable.Cfg = first
			n.durable.ClusterID = first.Hash()
		}
		if cfg.State != nil {
			n.durable = cfg.State(n.ID)
		}
	}
	if !cfg.Stopped {
		for _, n := range c.nodes {
			c.Start(n.ID)
		}
	}
	return c
}

func (c *Cluster) newInc() (inc core.Inc) {
	for i := range inc {
		inc[i] = byte(c.Rand.UintN(256))
	}
	return inc
}

func (c *Cluster) firstConfig() core.Configuration {
	ms := make([]core.Member, 0, len(c.nodes))
	for i, n := range c.nodes {
		if c.cfg.Voters > 0 && i >= c.cfg.Voters {
			break
		}
		ms = append(ms, core.Member{ID: n.ID, Inc: n.durable.Inc, Addr: addr(n.ID), Voter: true})
	}
	return core.NewConfig(core.ConfigVersion{Ver: 1}, ms)
}

func addr(id core.NodeID) string { return "node" + string(id) + ":7946" }

// Move changes a node's address, starting with its next restart. The simulated network ignores addresses, so the
// change is visible only in the cluster's configuration.
func (c *Cluster) Move(id core.NodeID, addr string) { c.Node(id).addr = addr }

// Nodes returns all nodes, sorted by id.
func (c *Cluster) Nodes() []*Node { return slices.Clone(c.nodes) }

// Node returns the node with the given id, and panics if there is no such node.
func (c *Cluster) Node(id core.NodeID) *Node {
	first, _ := utf8.DecodeRuneInString(string(id))
	if i := int(first - c.cfg.FirstID); i >= 0 && i < len(c.nodes) && c.nodes[i].ID == id {
		return c.nodes[i]
	}
	panic("raftifytest: no node " + string(id))
}

// Err returns the first invariant violation, or nil.
func (c *Cluster) Err() error { return c.Checker.Err() }

// Leader returns the leader with the highest term among those that have completed their takeover, or "" if there is
// none.
func (c *Cluster) Leader() core.NodeID {
	var id core.NodeID
	var term core.Term
	for _, n := range c.nodes {
		if n.core == nil {
			continue
		}
		if s := &n.Status; s.Role == core.RoleLeader && !s.TakingOver && s.Term > term {
			id = n.ID
			term = s.Term
		}
	}
	return id
}

// LeaseHolder returns the node that holds a valid lease according to its own clocks, or "" if there is none. If leases
// are disabled, it returns the same as Leader.
func (c *Cluster) LeaseHolder() core.NodeID {
	if c.timing.Lease == 0 {
		return c.Leader()
	}
	for _, n := range c.nodes {
		if n.leaseLeft() > 0 {
			return n.ID
		}
	}
	return ""
}

// Tracing reports whether tracing is enabled. Hot paths check it to avoid formatting the arguments to Tracef.
func (c *Cluster) Tracing() bool { return c.cfg.Trace != nil }

// Tracef writes a line to Config.Trace.
func (c *Cluster) Tracef(format string, args ...any) {
	if c.cfg.Trace != nil {
		_, _ = fmt.Fprintf(c.cfg.Trace, "%12v %s\n", c.now, fmt.Sprintf(format, args...))
	}
}

// Do calls fn with a node's core and current time, and then does what the real driver would do: it publishes the
// lease, queues the hard state and sends the messages. It does nothing if id is "", or if the node is down or paused.
func (c *Cluster) Do(id core.NodeID, fn func(k *core.Core, now core.Instant)) {
	if id == "" {
		return
	}
	if n := c.Node(id); n.core != nil && !n.paused {
		n.turn(func(now core.Instant) { fn(n.core, now) })
	}
}

func (c *Cluster) checkLeases() {
	var previous Lease
	for _, n := range c.nodes {
		if left := n.leaseLeft(); left > 0 {
			next := Lease{n.ID, n.Status.Lease.Term, left}
			c.Checker.Leases(previous, next)
			previous = next
		}
	}
}

// requestRound starts a heartbeat round on a node, as a linearizable read does.
func (c *Cluster) requestRound(id core.NodeID) {
	c.Do(id, func(k *core.Core, now core.Instant) {
		if seq, err := k.RequestRound(now); err == nil {
			c.Checker.onRoundRequest(id, k.Status().Term, seq)
			c.Count["read round asked"]++
		}
	})
}
