package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
)

// bootstrap forms a new cluster. The initial members are the Expect smallest ids of the peer list, and the smallest of
// them is the proposer:
//
//  1. The proposer asks each initial member for its incarnation and address (BootProbe, BootInfo).
//  2. It proposes a first configuration with these members (BootPropose).
//  3. Each member writes the hash of the proposal to its disk, as a promise (BootPromise).
//  4. When all have promised, the proposer adopts the configuration and campaigns.
//
// A majority of promises would not be enough, because nodes may lose their disks and promise again. With all of them,
// one initial member that still has its configuration blocks a second bootstrap (R26.1).
type bootstrap struct {
	members  []NodeID // the initial members; nil: this node has no part in the bootstrap
	proposer bool
	infos    map[NodeID]Member // proposer: the latest BootInfo of each member
	proposal Configuration
	promises map[NodeID]bool // proposer: the members that have promised proposal
	last     Instant         // when tick last did its work
	started  bool            // tick has run
	// A delayed proposal must not replace a promise that the proposer has counted, or that member could never adopt the
	// configuration. So each BootInfo has a ticket that is valid for one proposal, and each promise repeats the number
	// of its proposal. Both counters begin at the random session, so they differ between runs (R26.2).
	ticket  uint64            // the ticket that the next proposal to this node must have
	tickets map[NodeID]uint64 // proposer: the latest ticket of each member
	number  uint64            // proposer: the number of proposal
	alarmed bool              // the alarm about an old directory was raised

	// A node listens for an existing cluster from its first tick on. If it receives a message of one, it does not
	// bootstrap for the rest of the run (R26.3).
	listenSince Instant
	heard       Header // the header of such a message, see recordCluster
	refused     bool   // EventBootstrapRefused was published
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
	// If the initial members were at most half of the peers, the other peers could form a cluster of their own (R26.1).
	if c.opt.Expect > len(ids) || 2*c.opt.Expect <= len(ids) {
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

// PermitBootstrap gives or withdraws the permission to propose a bootstrap. Only the smallest id proposes, so only that
// node needs it. An application that gives the permission only once cannot begin a second time after the loss of all
// disks (R26.7).
func (c *Core) PermitBootstrap(permitted bool) {
	c.boot.proposer = permitted && len(c.boot.members) > 0 && c.boot.members[0] == c.hs.ID
}

// tick repeats the messages of the bootstrap once in each heartbeat interval.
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
			c.sendJoins() // a member of a cluster answers, even if it does not know this node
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

// isDiscovering reports whether it is too early to bootstrap: a running cluster may not have reached this node yet
// (R26.3).
func (b *bootstrap) isDiscovering(c *Core, now Instant) bool {
	return !b.started || now.SinceMin(b.listenSince) < c.timing.MinElection
}

// recordCluster records that a node without a configuration has received a message of a cluster. That cluster may be
// working although all initial members have empty directories: their votes may have moved to other nodes long ago
// (R26.3).
//
// A cluster that this node has not promised stays recorded, because it forbids more than the promised one does.
func (b *bootstrap) recordCluster(c *Core, h Header) {
	if !c.hasConfig() && h.ClusterID != (ClusterID{}) && !b.sawOtherCluster(c) {
		b.heard = h
	}
}

// sawAnyCluster reports whether this run has received a message of any cluster.
func (b *bootstrap) sawAnyCluster() bool { return b.heard.ClusterID != (ClusterID{}) }

// sawOtherCluster reports whether this run has received a message of a cluster that it has not promised.
func (b *bootstrap) sawOtherCluster(c *Core) bool {
	return b.sawAnyCluster() && b.heard.ClusterID != c.hs.Promise
}

// refuseMessage drops a message of a bootstrap, because another cluster exists. It reports that to the operator once.
func (b *bootstrap) refuseMessage(c *Core) error {
	if !b.refused {
		b.refused = true
		c.emitEvent(Event{Kind: EventBootstrapRefused, Peer: b.heard.From, Detail: fmt.Sprintf(
			"cluster %v already exists, so this node is waiting to join instead of bootstrapping a new cluster",
			b.heard.ClusterID)})
	}
	return dropErrorf("cluster %v exists", b.heard.ClusterID)
}

// propose makes a new proposal if a member has changed, and sends it to the members that have not promised it.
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
		// The promises so far were for another proposal. The proposer promises too, and counts itself once that is
		// durable.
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
			delete(b.tickets, id) // the next BootInfo brings a ticket for the next attempt
		}
	}
	b.finish(c, now)
}

// onPromiseDurable counts the proposer's own promise, unless the proposal has changed during the write.
func (b *bootstrap) onPromiseDurable(c *Core, now Instant, promise ClusterID) {
	if b.proposal.Version.Ver > 0 && promise == b.proposal.Hash() {
		b.promises[c.hs.ID] = true
		b.finish(c, now)
	}
}

// finish adopts the proposal as the first configuration, once all initial members have promised it (R26.1).
func (b *bootstrap) finish(c *Core, now Instant) {
	if c.hasConfig() || b.proposal.Version.Ver == 0 {
		return
	}
	if len(b.promises) < len(b.members) {
		return
	}
	// An existing cluster may have reached this node since the proposal (R26.3).
	if b.sawAnyCluster() {
		return
	}
	c.hs.ClusterID = b.proposal.Hash()
	c.adoptConfig(now, b.proposal)
	c.emitEvent(Event{Kind: EventBootstrapped, Cfg: c.hs.Cfg.Version})
	// This node campaigns soon. There is no leader to wait for, and the others learn the configuration from its first
	// pre-vote.
	c.timer = timer{now, c.timing.Heartbeat}
}

// step handles the four messages of the bootstrap.
func (b *bootstrap) step(c *Core, now Instant, m Message) error {
	if c.hasConfig() {
		switch m.Type {
		case MsgBootProbe, MsgBootPropose:
			c.sendTerm(m.From) // the cluster exists, so the sender has lost its directory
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

// stepPromise counts a member's promise of the current proposal.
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

// isCurrentPromise reports whether a promise answers the current proposal. The hash is not enough. The same proposal
// may have been made before, and the member may have promised another one in between (R26.2).
func (b *bootstrap) isCurrentPromise(m Message) bool {
	if b.proposal.Version.Ver == 0 || m.Promise != b.proposal.Hash() {
		return false
	}
	return bytes.Equal(m.Attachment, binary.BigEndian.AppendUint64(nil, b.number))
}

// stepPropose promises the latest proposal of the smallest id. It replaces an earlier promise, and accepts any
// incarnation of the proposer. Otherwise a disk that is lost during the bootstrap would block it for ever.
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
	// A ticket is valid for one proposal, so a delayed proposal cannot replace a newer promise (R26.2).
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

// dropUnpromised drops a configuration that this node has neither promised nor been invited to.
//
// If this incarnation is a voter in it, the directory is a copy from before the promise, and lacks all votes and
// acknowledgements since then. The node raises an alarm, and takes no part until its directory is emptied (R26.5).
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
