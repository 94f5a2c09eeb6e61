package raftifytest

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Config holds the parameters of a Cluster.
type Config struct {
	Seed  uint64
	Nodes int // named "1", "2"...; 0: 3 nodes
	// > 0: all folders are empty, and this many nodes found the cluster; 0: all are voters of a first configuration
	Expect int
	// Voters is the number of nodes in the first configuration. The others have empty folders. It needs Membership.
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
	// Hook returns the application of a node at each start. Nil: NewApp(nil).
	Hook func(id core.NodeID) core.Hook
	// OnCore is called with each core at each start, before anything else. May be nil.
	OnCore func(c *core.Core)
	// Trace receives a line for everything that happens. May be nil.
	Trace io.Writer
}

// write is a hard-state write that is not durable yet.
type write struct {
	seq uint64
	hs  core.HardState
}

// Node is one node of a Cluster. Its exported parts may be used between two steps.
type Node struct {
	ID    core.NodeID
	Clock *Clock
	Disk  *Disk[write]

	durable    core.HardState // what the disk has
	core       *core.Core     // nil: the node is down
	paused     bool
	inbox      []core.Message // arrived while the node was paused
	fsynced    uint64         // newest write that was fsynced while the node was paused
	lease      core.Lease     // as it was published
	tick       time.Duration
	ticked     core.Instant
	turned     core.Instant   // when the node handled its last input
	heartbeat  []core.Message // the newest heartbeat, while this node leads
	session    uint64
	backup     *core.HardState  // a copy of an earlier durable state; nil: none
	restored   bool             // durable is such a copy
	exitNotice *core.ExitNotice // the notice that the supervisor has for this run; nil: none
	addr       string           // "": addr(ID)
	// the folder was emptied after it had a configuration, so without Membership the node cannot come back
	folderReplaced bool
}

// Core returns the running core, or nil if the node is down.
func (n *Node) Core() *core.Core { return n.core }

// Up reports whether the node runs or is paused.
func (n *Node) Up() bool { return n.core != nil }

// Paused reports whether the node is paused.
func (n *Node) Paused() bool { return n.paused }

// Durable returns the state that a restart would find if the machine lost power now.
func (n *Node) Durable() core.HardState { return n.durable }

type action struct {
	at  time.Duration
	seq uint64
	do  func()
}

// Cluster runs several cores on simulated clocks, disks and a network, in one goroutine. It is not safe for
// concurrent use.
type Cluster struct {
	Rand    *Rand
	Net     *Net[core.Message]
	Checker *Checker
	// Count counts rare branches by name (see Branches).
	Count map[string]int
	// Steps counts the instants at which something happened.
	Steps uint64

	cfg              Config
	timing           core.Timing
	now              time.Duration
	nodes            []*Node
	actions          []action
	seq              uint64
	elected          int               // number of elections so far
	registerRequests uint64            // number of requests for the register so far
	notices          []core.ExitNotice // all notices that supervisors have sent
	handed           map[core.Term]bool
	noFaultsBefore   time.Duration // no new fault begins before this time
}

// NewCluster returns a cluster at true time 0. All of its nodes have started.
func NewCluster(cfg Config) *Cluster {
	if cfg.Nodes == 0 {
		cfg.Nodes = 3
	}
	if cfg.Timing == (core.Timing{}) {
		cfg.Timing = core.DefaultTiming(1)
	}
	if cfg.Net == (NetRates{}) {
		cfg.Net = NetRates{MinDelay: time.Millisecond, MaxDelay: 3 * time.Millisecond, MaxSlow: 3 * time.Millisecond}
	}
	if cfg.Disk == (DiskRates{}) {
		cfg.Disk = DiskRates{Min: time.Millisecond, Max: 4 * time.Millisecond}
	}
	r := NewRand(cfg.Seed)
	c := &Cluster{
		Rand: r, Net: NewNet[core.Message](r, cfg.Net), Checker: NewChecker(), Count: map[string]int{},
		cfg: cfg, timing: cfg.Timing, handed: map[core.Term]bool{},
	}
	for i := range cfg.Nodes {
		n := &Node{
			ID: core.NodeID(strconv.Itoa(i + 1)), Clock: NewClock(r, cfg.Timing.Drift),
			Disk: NewDisk[write](r, cfg.Disk),
			tick: time.Duration(i) * time.Millisecond,
		}
		c.nodes = append(c.nodes, n)
		n.durable = core.HardState{ID: n.ID, Inc: c.newInc()}
	}
	first := c.firstConfig()
	for _, n := range c.nodes {
		if _, in := first.Member(n.ID); cfg.Expect == 0 && in {
			n.durable.Cfg, n.durable.ClusterID = first, first.Hash()
		}
		if cfg.State != nil {
			n.durable = cfg.State(n.ID)
		}
	}
	for _, n := range c.nodes {
		c.Start(n.ID)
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

// Now returns the true time.
func (c *Cluster) Now() time.Duration { return c.now }

// Nodes returns all nodes, sorted by id.
func (c *Cluster) Nodes() []*Node { return slices.Clone(c.nodes) }

// Node returns a node. It panics if there is none with that id.
func (c *Cluster) Node(id core.NodeID) *Node {
	for _, n := range c.nodes {
		if n.ID == id {
			return n
		}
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
		if s := n.core.Status(); s.Role == core.RoleLeader && !s.TakingOver && s.Term > term {
			id, term = n.ID, s.Term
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
		if n.core != nil && n.lease.Left(n.Clock.Now(c.now)) > 0 {
			return n.ID
		}
	}
	return ""
}

func (c *Cluster) trace(format string, args ...any) {
	if c.cfg.Trace != nil {
		_, _ = fmt.Fprintf(c.cfg.Trace, "%12v %s\n", c.now, fmt.Sprintf(format, args...))
	}
}

// After calls fn once, d from now.
func (c *Cluster) After(d time.Duration, fn func()) {
	c.seq++
	c.actions = append(c.actions, action{c.now + d, c.seq, fn})
}

// Do calls fn with a node's core and clocks, and then does the work of a driver: it publishes the lease, queues the
// hard state and sends the messages. It does nothing if id is "", or if the node is down or paused.
func (c *Cluster) Do(id core.NodeID, fn func(k *core.Core, now core.Instant)) {
	if id == "" {
		return
	}
	n := c.Node(id)
	if n.core == nil || n.paused {
		return
	}
	n.turned = n.Clock.Now(c.now)
	fn(n.core, n.turned)
	n.lease = n.core.Status().Lease
	if n.core.Status().Role != core.RoleLeader {
		n.heartbeat = nil
	}
	for n.core.HasReady() {
		r := n.core.Ready()
		for _, e := range r.Events {
			c.trace("%s %v term %d %v %s %s", id, e.Kind, e.Term, e.Role, e.Peer, e.Detail)
			c.Checker.Happened(c.now, id, n.durable.Inc, n.durable.Boot, e)
			c.count(n, e)
			if e.Kind == core.EventStale {
				c.folderGivenUp(n)
				return
			}
		}
		for _, a := range r.Answers {
			c.trace("%s has an answer to request %d for the register", id, a.Seq)
			c.Checker.RegisterAnswered(c.now, id, a)
			c.Count["register answered"]++
		}
		if r.HardState != nil {
			c.trace("%s writes %d: term %d, vote %v, configuration %v", id, r.Seq, r.HardState.Term, r.HardState.Vote,
				r.HardState.Cfg.Version)
			c.Checker.Wrote(c.now, *r.HardState)
			if r.HardState.Vote.Kind == core.VoteClosed {
				c.Count["vote closed"]++
			}
			n.Disk.Write(c.now, write{r.Seq, *r.HardState})
		}
		for _, m := range r.Messages {
			c.trace("%s -> %s %v", m.From, m.To, show(m))
			c.Checker.Sent(c.now, m)
			if m.Type == core.MsgTerm {
				c.Count["lower term answered"]++
			}
			if m.ExitNotice != nil {
				c.Count["vote request with exit notice"]++
			}
			n.note(m)
			c.Net.Send(c.now, m.From, m.To, m)
		}
	}
	c.checkLeases()
}

// note keeps the newest heartbeat.
func (n *Node) note(m core.Message) {
	if m.Type != core.MsgHB {
		return
	}
	if len(n.heartbeat) > 0 && n.heartbeat[0].Seq != m.Seq {
		n.heartbeat = nil
	}
	n.heartbeat = append(n.heartbeat, m)
}

func show(m core.Message) string {
	s := fmt.Sprintf("%v term %d", m.Type, m.Term)
	switch m.Type {
	case core.MsgPreVote, core.MsgPreVoteResp:
		s += fmt.Sprintf(" next %d %v", m.NextTerm, m.OK)
	case core.MsgVoteResp:
		s += fmt.Sprintf(" %v", m.OK)
	case core.MsgHB, core.MsgHBAck:
		s += fmt.Sprintf(" seq %d", m.Seq)
	default:
	}
	return s
}

func (c *Cluster) checkLeases() {
	var ls []Lease
	for _, n := range c.nodes {
		if n.core != nil && n.lease.Valid {
			if left := n.lease.Left(n.Clock.Now(c.now)); left > 0 {
				ls = append(ls, Lease{n.ID, n.lease.Term, left})
			}
		}
	}
	if len(ls) > 1 {
		c.Checker.Leases(c.now, ls...)
	}
}

// AskRound starts a heartbeat round on a node, as a linearizable read does.
func (c *Cluster) AskRound(id core.NodeID) {
	c.Do(id, func(k *core.Core, now core.Instant) {
		if seq, err := k.RequestRound(now); err == nil {
			c.Checker.RoundAsked(c.now, id, k.Status().Term, seq)
			c.Count["read round asked"]++
		}
	})
}

// Run lets d of true time pass, or less if an invariant is broken, and returns Err.
func (c *Cluster) Run(d time.Duration) error {
	end := c.now + d
	for c.Err() == nil {
		at := c.next()
		if at > end {
			c.now = end
			break
		}
		c.now = max(c.now, at)
		c.step()
	}
	return c.Err()
}

// RunUntil runs until cond holds after a step, for at most limit. It reports whether cond held.
func (c *Cluster) RunUntil(limit time.Duration, cond func() bool) bool {
	end := c.now + limit
	for !cond() {
		at := c.next()
		if at > end || c.Err() != nil {
			return false
		}
		c.now = max(c.now, at)
		c.step()
	}
	return true
}

// next returns the time of the next event. There always is one, since nodes tick.
func (c *Cluster) next() time.Duration {
	at := c.now + time.Second
	if t, ok := c.Net.Next(); ok {
		at = min(at, t)
	}
	for _, a := range c.actions {
		at = min(at, a.at)
	}
	for _, n := range c.nodes {
		if t, ok := n.Disk.Next(); ok {
			at = min(at, t)
		}
		if n.core != nil && !n.paused {
			at = min(at, n.tick)
		}
	}
	return at
}

// step handles everything that is due now.
func (c *Cluster) step() {
	c.Steps++
	for i := 0; i < len(c.actions); {
		if a := c.actions[i]; a.at <= c.now {
			c.actions = slices.Delete(c.actions, i, i+1)
			a.do()
			c.checkLeases()
			i = 0
		} else {
			i++
		}
	}
	for _, n := range c.nodes {
		if done := n.Disk.Step(c.now); len(done) > 0 && n.core != nil {
			c.trace("%s has fsynced up to %d", n.ID, done[len(done)-1].seq)
			c.durable(n, done[len(done)-1])
		}
	}
	for {
		e, ok := c.Net.Step(c.now)
		if !ok {
			break
		}
		c.arrive(e.To, e.Msg)
	}
	for _, n := range c.nodes {
		if n.core != nil && !n.paused && n.tick <= c.now {
			n.tick = c.now + c.timing.Heartbeat/4
			c.tick(n)
		}
	}
}

// tick does what a driver does at a tick.
func (c *Cluster) tick(n *Node) {
	c.Do(n.ID, func(k *core.Core, now core.Instant) {
		if k.WasStalled(now, n.ticked) {
			c.Count["stalled"]++
			k.Stalled(now)
		}
		n.ticked = now
		k.Tick(now)
	})
}

func (c *Cluster) durable(n *Node, w write) {
	n.durable = w.hs
	if n.paused {
		n.fsynced = w.seq
		return
	}
	c.Do(n.ID, func(k *core.Core, now core.Instant) { k.Durable(now, w.seq) })
}

// signature stands for a signature with the node's own key. An exit notice without it is false.
var signature = []byte("signed")

func (c *Cluster) arrive(id core.NodeID, m core.Message) {
	n := c.Node(id)
	if m.ExitNotice != nil && m.ExitNotice.Sig == nil {
		return // the driver cannot verify the notice
	}
	if c.cfg.Arrives != nil {
		c.cfg.Arrives(&m)
	}
	switch {
	case n.core == nil:
	case n.paused:
		n.inbox = append(n.inbox, m)
	default:
		c.trace("%s <- %s %v", id, m.From, show(m))
		c.Do(id, func(k *core.Core, now core.Instant) { _ = k.Step(now, m) })
	}
}
