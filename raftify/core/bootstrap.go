package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
)

// bootstrap forms a cluster (R26). The members of version 1 are the Expect smallest ids of the peer list. The
// smallest id proposes it. All members promise it durably before it is written.
type bootstrap struct {
	members  []NodeID // nil: this node has no part in the bootstrap
	proposer bool
	infos    map[NodeID]Member
	proposal Configuration
	promises map[NodeID]bool
	last     Instant
	started  bool
	// A late message must not replace a promise that was counted. So a proposal repeats the member's newest ticket,
	// which is valid for one proposal, and a promise repeats the proposal's number. Both counters begin at the
	// session, so they differ between runs.
	ticket  uint64
	tickets map[NodeID]uint64 // proposer: the newest ticket of each member
	number  uint64
	alarmed bool // the alarm about an old directory was raised

	// A node listens for a cluster from its first tick on. It does not bootstrap in a run in which it has heard one.
	listenSince Instant
	heard       Header // of a message of a cluster, if possible of another one than this node has promised
	refused     bool   // that was reported
}

func (b *bootstrap) clone() bootstrap {
	d := *b
	d.infos = maps.Clone(b.infos)
	d.promises = maps.Clone(b.promises)
	d.tickets = maps.Clone(b.tickets)
	return d
}

func (b *bootstrap) init(c *Core) {
	if c.hs.Cfg.Version.Ver > 0 || c.opt.NeverBootstrap || c.opt.Expect < 1 {
		return
	}
	ids := make([]NodeID, 0, len(c.opt.Peers))
	for _, p := range c.opt.Peers {
		ids = append(ids, p.ID)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if c.opt.Expect > len(ids) || 2*c.opt.Expect <= len(ids) {
		return
	}
	ids = ids[:c.opt.Expect]
	if !slices.Contains(ids, c.hs.ID) {
		return
	}
	b.members = ids
	c.PermitBootstrap(!c.opt.AwaitPermission)
	b.infos, b.tickets = map[NodeID]Member{}, map[NodeID]uint64{}
	b.promises = map[NodeID]bool{}
	b.ticket, b.number = c.opt.Session, c.opt.Session
}

// PermitBootstrap gives or withdraws the permission to propose a bootstrap. Only the smallest id needs it (R26).
func (c *Core) PermitBootstrap(permitted bool) {
	c.boot.proposer = permitted && len(c.boot.members) > 0 && c.boot.members[0] == c.hs.ID
}

func (b *bootstrap) tick(c *Core, now Instant) {
	if b.members == nil || c.hs.Cfg.Version.Ver > 0 {
		return
	}
	if !b.started {
		b.listenSince = now
	} else if now.SinceMin(b.last) < c.timing.Heartbeat {
		return
	}
	b.started, b.last = true, now
	if b.listens(c, now) {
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

// listens reports whether it is too early to bootstrap: a running cluster may not have reached this node yet.
func (b *bootstrap) listens(c *Core, now Instant) bool {
	return !b.started || now.SinceMin(b.listenSince) < c.timing.MinElection
}

// noteCluster records that a node without a configuration has received a message of a cluster. The voters of that
// cluster need not include any of the nodes that bootstrap: R16 may have demoted them all.
func (b *bootstrap) noteCluster(c *Core, h Header) {
	if c.hs.Cfg.Version.Ver == 0 && h.ClusterID != (ClusterID{}) && !b.heardOther(c) {
		b.heard = h
	}
}

func (b *bootstrap) heardAny() bool { return b.heard.ClusterID != (ClusterID{}) }

// heardOther reports whether this node has heard a cluster that it has not promised.
func (b *bootstrap) heardOther(c *Core) bool {
	return b.heardAny() && b.heard.ClusterID != c.hs.Promise
}

// refuse drops a message of a bootstrap beside the cluster that this node has heard.
func (b *bootstrap) refuse(c *Core) error {
	if !b.refused {
		b.refused = true
		c.event(Event{Kind: EventBootstrapRefused, Peer: b.heard.From, Detail: fmt.Sprintf(
			"cluster %v exists, and this node waits to join it. For a new cluster, stop all nodes of that one, and "+
				"restart this node", b.heard.ClusterID)})
	}
	return dropped("cluster %v exists", b.heard.ClusterID)
}

// propose makes a new proposal if a member has changed, and sends it to the members that have not promised it.
func (b *bootstrap) propose(c *Core, now Instant) {
	if len(b.infos) < len(b.members) || b.heardAny() {
		return
	}
	ms := make([]Member, 0, len(b.members))
	for _, id := range b.members {
		ms = append(ms, b.infos[id])
	}
	cfg := NewConfig(ConfigVersion{CTerm: 0, Ver: 1}, ms, c.firstAdmissions(b.members)...)
	if b.proposal.Version.Ver == 0 || cfg.Hash() != b.proposal.Hash() {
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
			c.sendDurable(id, Message{
				Type: MsgBootPropose, Cfg: &p, Seq: t,
				Attachment: binary.BigEndian.AppendUint64(nil, b.number),
			}, false)
			delete(b.tickets, id)
		}
	}
	b.finish(c, now)
}

func (b *bootstrap) ownPromiseDurable(c *Core, now Instant, promise ClusterID) {
	if b.proposal.Version.Ver > 0 && promise == b.proposal.Hash() {
		b.promises[c.hs.ID] = true
		b.finish(c, now)
	}
}

func (b *bootstrap) finish(c *Core, now Instant) {
	if c.hs.Cfg.Version.Ver > 0 || b.proposal.Version.Ver == 0 || len(b.promises) < len(b.members) || b.heardAny() {
		return
	}
	c.hs.ClusterID = b.proposal.Hash()
	c.adoptConfig(now, b.proposal)
	c.event(Event{Kind: EventBootstrapped, Cfg: c.hs.Cfg.Version})
	// The others learn of the configuration from the first pre-vote. There is no leader yet that this node could wait
	// for.
	c.timer = timer{now, c.timing.Heartbeat}
}

func (b *bootstrap) step(c *Core, now Instant, m Message) error {
	if c.hs.Cfg.Version.Ver > 0 {
		switch m.Type {
		case MsgBootProbe, MsgBootPropose:
			c.sendTerm(m.From) // the cluster exists, so the sender has lost its directory
		default:
		}
		return dropped("%v: this node has a configuration", m.Type)
	}
	if len(b.members) == 0 {
		return dropped("%v: this node has no part in the bootstrap", m.Type)
	}
	if b.heardAny() {
		return b.refuse(c)
	}
	if b.listens(c, now) {
		return dropped("%v: this node listens for a cluster first", m.Type)
	}
	switch m.Type {
	case MsgBootProbe:
		if m.From != b.members[0] {
			return dropped("probe from %s, only %s proposes", m.From, b.members[0])
		}
		c.send(m.From, Message{Type: MsgBootInfo, Addr: c.opt.Addr, Seq: b.ticket})
	case MsgBootInfo:
		if !b.proposer || !slices.Contains(b.members, m.From) || m.Inc == (Inc{}) {
			return dropped("bootstrap info from %s", m.From)
		}
		b.infos[m.From], b.tickets[m.From] = Member{ID: m.From, Inc: m.Inc, Addr: m.Addr, Voter: true}, m.Seq
		b.propose(c, now)
	case MsgBootPropose:
		return b.stepPropose(c, m)
	case MsgBootPromise:
		if !b.proposer || b.proposal.Version.Ver == 0 || m.Promise != b.proposal.Hash() ||
			!bytes.Equal(m.Attachment, binary.BigEndian.AppendUint64(nil, b.number)) {
			return dropped("promise of %s is not for the current proposal", m.From)
		}
		if want, ok := b.infos[m.From]; !ok || want.Inc != m.Inc {
			return dropped("promise of another incarnation of %s", m.From)
		}
		b.promises[m.From] = true
		b.finish(c, now)
	default:
	}
	return nil
}

// stepPropose promises the newest proposal of the smallest id, whatever incarnation that node has.
func (b *bootstrap) stepPropose(c *Core, m Message) error {
	if m.From != b.members[0] || m.Cfg == nil || m.Cfg.Version != (ConfigVersion{Ver: 1}) ||
		len(m.Cfg.Members) != len(b.members) {
		return dropped("proposal from %s is not the bootstrap of this peer list", m.From)
	}
	cfg := NewConfig(m.Cfg.Version, m.Cfg.Members, m.Cfg.Admissions...)
	for i, mem := range cfg.Members {
		if mem.ID != b.members[i] || !mem.Voter {
			return dropped("proposal of %s has other members than this node's peer list", m.From)
		}
	}
	if me, _ := cfg.Member(c.hs.ID); me.Inc != c.hs.Inc {
		return dropped("proposal of %s has another incarnation of this node", m.From)
	}
	if m.Seq != b.ticket {
		return dropped("proposal of %s is an old one", m.From)
	}
	b.ticket++
	if h := cfg.Hash(); c.hs.Promise != h {
		c.hs.Promise = h
		c.dirty = true
	}
	c.sendDurable(m.From, Message{Type: MsgBootPromise, Promise: c.hs.Promise, Attachment: m.Attachment}, false)
	return nil
}

// unpromised handles a configuration that reaches a node without one, when the node has not promised it. If this
// incarnation is a voter in it, the directory was restored from a backup from before the promise, and the votes and
// acknowledgements since then are missing (R26). The node takes no part until its directory is emptied.
func (b *bootstrap) unpromised(c *Core, h Header, cfg Configuration) error {
	if m, _ := cfg.Member(c.hs.ID); m.Voter && m.Inc == c.hs.Inc && !b.alarmed {
		b.alarmed = true
		c.event(Event{
			Kind: EventAlarm, Peer: h.From, Seq: h.Boot,
			Detail: "this data directory is older than the cluster that counts it " +
				"as a voter: restored from a backup? This node takes no part until the directory is emptied; then it " +
				"joins as a new one",
		})
	}
	return dropped("configuration of a cluster that this node did not promise to join")
}
