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
	Nodes int // 0: 3 nodes
	// FirstID is the id of the first node. The others have the following characters. 0: '1'.
	FirstID rune
	// Stopped leaves all nodes down, so that each can get its Node.App before Start.
	Stopped bool
	// > 0: all directories are empty, and this many nodes form the cluster; 0: all are voters of a first configuration
	Expect int
	// MinTerms draws core.Options.MinTerm at each start, as from wrong clocks.
	MinTerms bool
	// Voters is the number of nodes in the first configuration. The others have empty directories. It needs Membership.
	// 0: all nodes.
	Voters int
	// Knows reports whether peer is in the peer list of id. Nil: every list has all nodes.
	Knows func(id, peer core.NodeID) bool
	// Arrives may change each message on its arrival, to simulate nodes of another version. May be nil.
	Arrives func(m *core.Message)
	// Membership of every node. Nil: only Reconfigure changes the configuration.
	Membership *core.Membership
	// NoNodeKeys leaves statements unsigned, as in a cluster without node keys.
	NoNodeKeys bool
	// RepeatFor is how long the heartbeats of a stalled leader are repeated (see Stall). 0: half a MinElection (R23).
	RepeatFor time.Duration
	// Timing of every node. Zero: core.DefaultTiming(1).
	Timing core.Timing
	// Timings replaces Timing for single nodes.
	Timings map[core.NodeID]core.Timing
	// Net and Disk are the initial rates. Zero: 1 to 3 ms for a message, 1 to 4 ms for an fsync.
	Net  NetRates
	Disk DiskRates
	// State returns the initial hard state of a node. May be nil.
	State func(id core.NodeID) core.HardState
	// Hook returns the hook of a node at each start. Nil: NewApp(nil).
	Hook func(id core.NodeID) core.Hook
	// OnCore is called with each core at each start, before anything else. May be nil.
	OnCore func(c *core.Core)
	// Trace receives a line for everything that happens. May be nil.
	Trace io.Writer
}

// Cluster runs several cores on simulated clocks, disks and a network, in one goroutine. It is not safe for
// concurrent use.
type Cluster struct {
	Rand    *Rand
	Net     *Net
	Checker *Checker
	// Count counts rare branches by name (see Branches).
	Count map[string]int
	// Steps counts the events.
	Steps uint64

	cfg              Config
	timing           core.Timing
	now              time.Duration
	nodes            []*Node
	events           eventQueue
	advancedAt       uint64            // Steps when now changed last
	elected          int               // number of elections so far
	registerRequests uint64            // number of requests for the register so far
	notices          []core.ExitNotice // all notices that supervisors have sent
	handed           map[core.Term]bool
	noFaultsBefore   time.Duration // no new fault begins before this time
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
			ID: core.NodeID(cfg.FirstID + rune(i)), Clock: NewClock(r, cfg.Timing.Drift),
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

// Move gives a node another address from its next start on. Messages reach it at any address. Only the configuration
// shows the difference.
func (c *Cluster) Move(id core.NodeID, addr string) { c.Node(id).addr = addr }

// Nodes returns all nodes, sorted by id.
func (c *Cluster) Nodes() []*Node { return slices.Clone(c.nodes) }

// Node returns a node. It panics if there is none with that id.
func (c *Cluster) Node(id core.NodeID) *Node {
	first, _ := utf8.DecodeRuneInString(string(id))
	if i := int(first - c.cfg.FirstID); i >= 0 && i < len(c.nodes) && c.nodes[i].ID == id {
		return c.nodes[i]
	}
	panic("raftifytest: no node " + string(id))
}

// Err returns the first violation.
func (c *Cluster) Err() error { return c.Checker.Err() }

// Leader returns the node that leads the highest term and has finished its takeover, or "".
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

// Holder returns the node whose published lease is valid by its own clocks, or "". Without leases it returns the
// leader.
func (c *Cluster) Holder() core.NodeID {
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

// Tracing reports whether there is a trace. Frequent callers of Tracef check it first.
func (c *Cluster) Tracing() bool { return c.cfg.Trace != nil }

// Tracef writes a line to Config.Trace.
func (c *Cluster) Tracef(format string, args ...any) {
	if c.cfg.Trace != nil {
		_, _ = fmt.Fprintf(c.cfg.Trace, "%12v %s\n", c.now, fmt.Sprintf(format, args...))
	}
}

// Do calls fn with a node's core and clocks, and then does the work of a driver: it publishes the lease, queues the
// hard state and sends the messages. It does nothing if id is "", or if the node is down or paused.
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

// AskRound starts a heartbeat round on a node, as a linearizable read does.
func (c *Cluster) AskRound(id core.NodeID) {
	c.Do(id, func(k *core.Core, now core.Instant) {
		if seq, err := k.RequestRound(now); err == nil {
			c.Checker.RoundAsked(id, k.Status().Term, seq)
			c.Count["read round asked"]++
		}
	})
}
