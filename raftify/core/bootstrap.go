package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
)

// bootstrap is the state of the protocol that forms a new cluster. The initial members are the [Options.Expect] peers
// with the smallest ids, and the smallest of these acts as the proposer:
//
//  1. The proposer asks each initial member for its incarnation and address ([MsgBootProbe], [MsgBootInfo]).
//  2. It proposes a first configuration that contains these members ([MsgBootPropose]).
//  3. Each member promises to adopt the proposal, by writing its hash to disk ([MsgBootPromise]).
//  4. Once all members have promised, the proposer adopts the configuration and campaigns.
//
// A majority of promises would not be enough, because members that lose their disks could promise again and form a
// second cluster. Requiring all promises means that a single initial member that still has its configuration prevents
// this (R26.1).
type bootstrap struct {
	members  []NodeID // the initial members, or nil if this node takes no part in the bootstrap
	proposer bool
	infos    map[NodeID]Member // on the proposer: each member's latest data directory id and address
	proposal Configuration
	promises map[NodeID]bool // on the proposer: the members that have promised the current proposal
	last     Instant         // when [bootstrap.tick] last did its periodic work
	started  bool            // whether [bootstrap.tick] has run at least once
	// ticket lets this node reject delayed proposals for a new cluster. The node sends it in [MsgBootInfo], accepts
	// only a proposal that echoes it, and then increments it. An old proposal could otherwise replace the one that this
	// node has promised to adopt, and the node could then never enter the cluster (R26.2).
	//
	// The counter starts at the random [Options.Session], so that tickets from before a restart are invalid. The same
	// applies to [bootstrap.number].
	ticket  uint64
	tickets map[NodeID]uint64 // on the proposer: the latest [bootstrap.ticket] received from each member
	number  uint64            // on the proposer: numbers the current proposal; promises must echo it
	alarmed bool              // whether [bootstrap.dropUnpromised] has already raised its alarm

	// listenSince is when this node started listening for an existing cluster. If it hears from one, it does not take
	// part in forming a new cluster until it is restarted (R26.3).
	listenSince Instant
	heard       Header // the header of a message from an existing cluster; see [bootstrap.recordCluster]
	refused     bool   // whether [EventBootstrapRefused] has already been emitted
}

func (b *bootstrap) clone() bootstrap {
	d := *b
	d.infos = maps.Clone(b.infos)
	d.promises = maps.Clone(b.promises)
	d.tickets = maps.Clone(b.tickets)
	return d
}

// init decides whether this node is an initial member of a cluster that has yet to be formed.
func (b *bootstrap) init(c *Core) {
	if c.hasConfig() || c.opt.NeverBootstrap || c.opt.Expect < 1 {
		return
	}
	ids := make([]NodeID, 0, len(c.opt.Peers))
	for _, p := range c.opt.Peers {
		ids = append(ids, p.ID)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	// The initial members must be more than half of the peers. Otherwise the remaining peers could form a second
	// cluster (R26.1).
	if c.opt.Expect > len(ids) || c.opt.Expect < Majority(len(ids)) {
		return
	}
	ids = ids[:c.opt.Expect]
	if !slices.Contains(ids, c.hs.ID) {
		return
	}
	b.members = ids
	c.PermitBootstrap(!c.opt.AwaitPermission)
	b.infos = map[NodeID]Member{}
	b.tickets = map[NodeID]uint64{}
	b.promises = map[NodeID]bool{}
	b.ticket = c.opt.Session
	b.number = c.opt.Session
}

// PermitBootstrap grants or withdraws this node's permission to propose a new cluster. It only affects the initial
// member with the smallest id, because no other node proposes. An application that grants the permission only once
// ensures that its nodes do not silently form a new cluster after they have all lost their disks (R26.7).
func (c *Core) PermitBootstrap(permitted bool) {
	c.boot.proposer = permitted && len(c.boot.members) > 0 && c.boot.members[0] == c.hs.ID
}

// tick sends the bootstrap messages, and repeats them once per heartbeat interval until this node has a configuration.
func (b *bootstrap) tick(c *Core, now Instant) {
	if b.members == nil || c.hasConfig() {
		return
	}
	if !b.started {
		b.listenSince = now
	} else if now.SinceMin(b.last) < c.timing.Heartbeat {
		return
	}
	b.started = true
	b.last = now
	if b.isDiscovering(c, now) {
		if c.opt.Membership != nil {
			c.sendJoins() // any member of an existing cluster responds, even if it does not know this node
		}
		return
	}
	if !b.proposer {
		return
	}
	b.infos[c.hs.ID] = Member{ID: c.hs.ID, Inc: c.hs.Inc, Addr: c.opt.Addr, Voter: true}
	for _, id := range b.members {
		if id != c.hs.ID {
			c.send(id, Message{Type: MsgBootProbe})
		}
	}
	b.propose(c, now)
}

// isDiscovering reports whether this node is still in its initial listening period. It takes no part in forming a new
// cluster during this time, so that an existing cluster has a chance to contact it first (R26.3).
func (b *bootstrap) isDiscovering(c *Core, now Instant) bool {
	return !b.started || now.SinceMin(b.listenSince) < c.timing.MinElection
}

// recordCluster remembers that this node, which has no configuration yet, has received a message from an existing
// cluster. The node must then not form a new one. The existing cluster may be healthy even if all its initial members
// have empty disks, because other nodes may have replaced them as voters (R26.3).
//
// If this node has promised to join one cluster and then hears from another, [Core.enterCluster] must refuse the
// promised cluster. The record of any cluster other than the promised one is therefore never overwritten.
func (b *bootstrap) recordCluster(c *Core, h Header) {
	if !c.hasConfig() && h.ClusterID != (ClusterID{}) && !b.sawOtherCluster(c) {
		b.heard = h
	}
}

// sawAnyCluster reports whether this process received a message from an existing cluster before it had a configuration.
func (b *bootstrap) sawAnyCluster() bool { return b.heard.ClusterID != (ClusterID{}) }

// sawOtherCluster reports whether this process has heard from an existing cluster other than the one that it promised
// to join.
func (b *bootstrap) sawOtherCluster(c *Core) bool {
	return b.sawAnyCluster() && b.heard.ClusterID != c.hs.Promise
}

// refuseMessage returns the error for a bootstrap message that is dropped because a cluster already exists. The first
// time, it also emits an event for the operator.
func (b *bootstrap) refuseMessage(c *Core) error {
	if !b.refused {
		b.refused = true
		c.emitEvent(Event{Kind: EventBootstrapRefused, Peer: b.heard.From, Detail: fmt.Sprintf(
			"cluster %v already exists, so this node is waiting to join instead of bootstrapping a new cluster",
			b.heard.ClusterID)})
	}
	return dropErrorf("cluster %v exists", b.heard.ClusterID)
}

// propose sends the proposed first configuration to the initial members that have not yet promised to adopt it. It
// creates a new proposal whenever a member's data directory or address has changed.
func (b *bootstrap) propose(c *Core, now Instant) {
	if len(b.infos) < len(b.members) || b.sawAnyCluster() {
		return
	}
	ms := make([]Member, 0, len(b.members))
	for _, id := range b.members {
		ms = append(ms, b.infos[id])
	}
	cfg := NewConfig(ConfigVersion{CTerm: 0, Ver: 1}, ms, c.initialAdmissions(b.members)...)
	if b.proposal.Version.Ver == 0 || cfg.Hash() != b.proposal.Hash() {
		// Start over, because any earlier promises were for a different proposal. The proposer makes a promise too, and
		// counts it once it is durable.
		b.proposal = cfg
		b.promises = map[NodeID]bool{}
		b.number++
		c.hs.Promise = cfg.Hash()
		c.dirty = true
		c.nextWrite.boot = c.hs.Promise
	}
	for _, id := range b.members {
		if t := b.tickets[id]; t != 0 && !b.promises[id] {
			p := b.proposal
			c.sendWhenDurable(id, Message{
				Type: MsgBootPropose, Cfg: &p, Seq: t,
				Attachment: binary.BigEndian.AppendUint64(nil, b.number),
			}, false)
			delete(b.tickets, id) // each ticket is used once; the member's next [MsgBootInfo] provides one for a retry
		}
	}
	b.finish(c, now)
}

// onPromiseDurable runs on the node that proposes a new cluster. It counts that node's own promise to adopt the
// proposal once the promise is on disk, unless the proposal changed during the write.
func (b *bootstrap) onPromiseDurable(c *Core, now Instant, promise ClusterID) {
	if b.proposal.Version.Ver > 0 && promise == b.proposal.Hash() {
		b.promises[c.hs.ID] = true
		b.finish(c, now)
	}
}

// finish adopts the proposal as the first configuration, once all initial members have promised to adopt it (R26.1).
func (b *bootstrap) finish(c *Core, now Instant) {
	if c.hasConfig() || b.proposal.Version.Ver == 0 {
		return
	}
	if len(b.promises) < len(b.members) {
		return
	}
	// Do not form a new cluster if an existing one has contacted this node since it made the proposal (R26.3).
	if b.sawAnyCluster() {
		return
	}
	c.hs.ClusterID = b.proposal.Hash()
	c.adoptConfig(now, b.proposal)
	c.emitEvent(Event{Kind: EventBootstrapped, Cfg: c.hs.Cfg.Version})
	// Campaign soon, instead of after a full election timeout. A new cluster has no leader to wait for, and the other
	// members learn the configuration from this node's first pre-vote request.
	c.timer = timer{now, c.timing.Heartbeat}
}

// step handles the four message types that are used to form a new cluster.
func (b *bootstrap) step(c *Core, now Instant, m Message) error {
	if c.hasConfig() {
		switch m.Type {
		case MsgBootProbe, MsgBootPropose:
			c.sendTerm(m.From) // the sender is trying to form a cluster, so tell it that one already exists
		default:
		}
		return dropErrorf("%v: this node has a configuration", m.Type)
	}
	if len(b.members) == 0 {
		return dropErrorf("%v: this node does not take part in the bootstrap", m.Type)
	}
	if b.sawAnyCluster() {
		return b.refuseMessage(c)
	}
	if b.isDiscovering(c, now) {
		return dropErrorf("%v: this node is still looking for an existing cluster", m.Type)
	}
	switch m.Type {
	case MsgBootProbe:
		if m.From != b.members[0] {
			return dropErrorf("probe from %s, but only %s may propose a bootstrap", m.From, b.members[0])
		}
		c.send(m.From, Message{Type: MsgBootInfo, Addr: c.opt.Addr, Seq: b.ticket})
	case MsgBootInfo:
		if !b.proposer || !slices.Contains(b.members, m.From) || m.Inc == (Inc{}) {
			return dropErrorf("unexpected bootstrap info from %s", m.From)
		}
		b.infos[m.From] = Member{ID: m.From, Inc: m.Inc, Addr: m.Addr, Voter: true}
		b.tickets[m.From] = m.Seq
		b.propose(c, now)
	case MsgBootPropose:
		return b.stepPropose(c, m)
	case MsgBootPromise:
		return b.stepPromise(c, now, m)
	default:
	}
	return nil
}

// stepPromise records a member's promise to adopt the current proposal.
func (b *bootstrap) stepPromise(c *Core, now Instant, m Message) error {
	if !b.proposer || !b.isCurrentPromise(m) {
		return dropErrorf("promise from %s is not for the current proposal", m.From)
	}
	if want, ok := b.infos[m.From]; !ok || want.Inc != m.Inc {
		return dropErrorf("promise from another incarnation of %s", m.From)
	}
	b.promises[m.From] = true
	b.finish(c, now)
	return nil
}

// isCurrentPromise reports whether the promise in m is for the current proposal. It compares the proposal's number as
// well as its hash. If the proposer has proposed A, then B, and then A again, a delayed promise for the first A has the
// right hash, although the member may since have promised B (R26.2).
func (b *bootstrap) isCurrentPromise(m Message) bool {
	if b.proposal.Version.Ver == 0 || m.Promise != b.proposal.Hash() {
		return false
	}
	return bytes.Equal(m.Attachment, binary.BigEndian.AppendUint64(nil, b.number))
}

// stepPropose validates a proposed first configuration, and durably promises to adopt it.
//
// The new promise replaces any earlier one, even if the proposer now has a different data directory. Otherwise a node
// that lost its disk partway through would block the bootstrap forever.
func (b *bootstrap) stepPropose(c *Core, m Message) error {
	isFirstConfig := m.Cfg != nil && m.Cfg.Version == (ConfigVersion{Ver: 1})
	if m.From != b.members[0] || !isFirstConfig || len(m.Cfg.Members) != len(b.members) {
		return dropErrorf("proposal from %s is not a valid bootstrap of this peer list", m.From)
	}
	cfg := NewConfig(m.Cfg.Version, m.Cfg.Members, m.Cfg.Admissions...)
	for i, mem := range cfg.Members {
		if mem.ID != b.members[i] || !mem.Voter {
			return dropErrorf("members proposed by %s differ from this node's peer list", m.From)
		}
	}
	if me, _ := cfg.Member(c.hs.ID); me.Inc != c.hs.Inc {
		return dropErrorf("proposal from %s lists another incarnation of this node", m.From)
	}
	// The proposal must echo [bootstrap.ticket], a number that changes whenever this node accepts a proposal. This
	// prevents a delayed proposal from replacing a newer one (R26.2).
	if m.Seq != b.ticket {
		return dropErrorf("proposal from %s is outdated", m.From)
	}
	b.ticket++
	if h := cfg.Hash(); c.hs.Promise != h {
		c.hs.Promise = h
		c.dirty = true
	}
	c.sendWhenDurable(m.From, Message{Type: MsgBootPromise, Promise: c.hs.Promise, Attachment: m.Attachment}, false)
	return nil
}

// dropUnpromised returns the error for a configuration that this node may not adopt as its first, because it has
// neither promised to join that cluster nor been added to it as a learner.
//
// If cfg nevertheless lists this node as a voter with its current data directory, that directory must be a backup from
// before the node entered the cluster. The node has then forgotten all its votes and acknowledgements, so it raises an
// alarm and stays out until its directory is emptied (R26.5).
func (b *bootstrap) dropUnpromised(c *Core, h Header, cfg Configuration) error {
	if m, _ := cfg.Member(c.hs.ID); m.Voter && m.Inc == c.hs.Inc && !b.alarmed {
		b.alarmed = true
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: h.From, Seq: h.Boot,
			Detail: "the data directory is older than the cluster and may have been restored from a backup; this " +
				"node cannot participate until the directory is replaced",
		})
	}
	return dropErrorf("configuration of a cluster that this node did not promise to join")
}
