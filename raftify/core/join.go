package core

import "fmt"

// joinRequest is the leader's record of a node's request to join, or to change its address.
//
// The leader responds to the request with a random token, and acts only after the node has echoed it. This proves that
// the request is current. An old request that was delayed in the network could otherwise replace a member with a data
// directory or an address that no longer exists.
type joinRequest struct {
	inc       Inc
	addr      string
	token     uint64
	confirmed bool    // whether the node has echoed the token
	since     Instant // when the first request arrived
	at        Instant // when the latest request arrived
}

// announcedAddr is the address that a node has sent in a join request, together with the id of its data directory.
type announcedAddr struct {
	inc  Inc
	addr string
}

// AnnouncedAddr returns the address to which the outgoing message m must be sent if its receiver is joining or has
// moved. The address comes from the receiver's join request, because the configuration does not contain it yet. In all
// other cases, AnnouncedAddr returns "".
func (c *Core) AnnouncedAddr(m Message) string {
	g, ok := c.mem.announced[m.To]
	if !ok {
		return ""
	}
	mem, known := c.hs.Cfg.Member(m.To)
	// The join request came from a node with the member's id but a different data directory. Send that node only the
	// response to its request. All other messages are meant for the existing member.
	if known && mem.Inc != g.inc && m.Type != MsgJoinResp {
		return ""
	}
	if known && mem.Inc == g.inc && mem.Addr == g.addr {
		return "" // the configuration already contains this address
	}
	return g.addr
}

// LearnedAddr returns the address of the node id that this node has learned from the responses to its join requests or
// from [Options.LastAddrs]. It returns "" if there is none.
func (c *Core) LearnedAddr(id NodeID) string { return c.mem.learnedAddrs[id] }

// hasMoved reports whether this node's address differs from the address that the configuration lists for it.
func (c *Core) hasMoved() bool {
	m, ok := c.hs.Cfg.Member(c.hs.ID)
	return ok && m.Inc == c.hs.Inc && c.opt.Addr != "" && m.Addr != c.opt.Addr
}

// leaderOverdue reports whether this node has received no heartbeat for four election timeouts, which is longer than an
// election normally takes. It is always false on the leader.
func (c *Core) leaderOverdue(now Instant) bool {
	return c.role != RoleLeader && now.SinceMin(c.contact.at) >= 4*c.timing.MinElection
}

// LostVoters returns the voters that appear to have lost their disks, because they are asking to join with a new data
// directory. It reports them only while this node has not heard from a leader that could admit them (see
// [Core.leaderOverdue]).
func (c *Core) LostVoters(now Instant) (ids []NodeID) {
	for _, m := range c.hs.Cfg.Members {
		if a, ok := c.mem.announced[m.ID]; ok && m.Voter && a.inc != m.Inc && c.leaderOverdue(now) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// sendJoins sends a join request to every node that this node knows of. Members that have no leader send these requests
// too. They may have been removed, and since nobody sends the configuration to a removed node, they have to ask to find
// out (R26.11).
func (c *Core) sendJoins() {
	to := map[NodeID]bool{}
	for _, p := range c.opt.Peers {
		to[p.ID] = true
	}
	for _, m := range c.hs.Cfg.Members {
		to[m.ID] = true
	}
	for id := range c.mem.learnedAddrs {
		to[id] = true
	}
	for _, id := range sortedKeys(to) {
		if id != c.hs.ID {
			c.sendWhenDurable(id, Message{Type: MsgJoin, Addr: c.opt.Addr, Seq: c.mem.tokens[id]}, false)
		}
	}
}

// stepJoin responds to a node that wants to join, or to find out whether it is still a member. Any node responds with
// its configuration, so that the sender can find the current members, but only the leader records the request (R26.9).
//
// The sender is usually not a member, so the message has not passed [Core.checkSender] (R3.1).
func (c *Core) stepJoin(now Instant, m Message) error {
	if !c.hasConfig() {
		return dropErrorf("join request from %s: this node has no configuration yet", m.From)
	}
	if m.ClusterID != (ClusterID{}) && m.ClusterID != c.hs.ClusterID {
		return dropErrorf("join request from %s, which belongs to cluster %v", m.From, m.ClusterID)
	}
	if m.Inc == (Inc{}) || m.Addr == "" {
		return dropErrorf("join request from %s has no incarnation or address", m.From)
	}
	// Reject a node whose data directory is older than what this node has already seen from it. A restored backup must
	// not get back into the cluster by joining again (R3.3).
	last := c.stale.peerRecordFor(m.From, m.Inc)
	if c.stale.markFromHeader(m.Header).StaleReason(last.HighWaterMark) != "" {
		c.sendEvidence(m.From, m.Inc)
		return dropErrorf("join request from %s has boot number %d, but %d was already seen", m.From, m.Boot, last.Boot)
	}
	c.mem.announced = setBounded(c.mem.announced, m.From, announcedAddr{m.Inc, m.Addr})
	cfg := c.durableCfg
	r := Message{Type: MsgJoinResp, Cfg: &cfg}
	if c.isActiveLeader() && c.opt.Membership != nil {
		r.Seq = c.recordJoin(now, m)
	}
	c.sendWhenDurable(m.From, r, false)
	return nil
}

// recordJoin records a node's request to join or to change its address. It returns the token that the node must echo to
// confirm the request, or 0 if the request is refused or would change nothing.
func (c *Core) recordJoin(now Instant, m Message) uint64 {
	had, known := c.hs.Cfg.Member(m.From)
	isMember := known && had.Inc == m.Inc
	if isMember && had.Addr == m.Addr {
		return 0
	}
	// An existing member may change its address even if it would not be allowed to join.
	reason := c.hs.Cfg.joinRejectReason(m, c.mem.configured)
	if reason != "" && !isMember {
		c.emitEvent(Event{Kind: EventJoinRefused, Peer: m.From, Detail: reason})
		return 0
	}
	j := c.autopilot.recordJoin(now, m, c.opt.Rand)
	// A request with a member's id but a new data directory usually means that the member has lost its disk. But if the
	// existing member has acknowledged a heartbeat since the first such request, two machines are running with the same
	// id.
	if known && had.Inc != m.Inc && c.tracker.timeSinceAck(now, m.From) < now.SinceMin(j.since) {
		c.emitEvent(Event{Kind: EventAlarm, Peer: m.From, Detail: fmt.Sprintf("two nodes are configured as %s: stop "+
			"the machine at %s, which is asking to join while the member at %s is still responding",
			m.From, m.Addr, had.Addr)})
	}
	return j.token
}

// stepJoinResp handles the response to a join request. It records the members' addresses, and echoes the leader's token
// to confirm the request.
//
// A node that has no configuration yet does not adopt the one in the response. It waits until a leader has added it;
// see [Core.enterCluster] (R26.9).
func (c *Core) stepJoinResp(now Instant, m Message) error {
	if m.Cfg == nil || m.Cfg.Version.Ver == 0 || c.opt.Membership == nil {
		return dropErrorf("join response from %s has no configuration", m.From)
	}
	if c.hasConfig() {
		if m.ClusterID != c.hs.ClusterID {
			return dropErrorf("join response from another cluster, %v", m.ClusterID)
		}
		if m.Cfg.Version.Compare(c.hs.Cfg.Version) > 0 {
			c.adoptConfig(now, *m.Cfg)
		}
	}
	for _, x := range m.Cfg.Members {
		c.mem.learnedAddrs = setBounded(c.mem.learnedAddrs, x.ID, x.Addr)
	}
	self, listed := m.Cfg.Member(c.hs.ID)
	upToDate := listed && self.Inc == c.hs.Inc && self.Addr == c.opt.Addr
	hasToken := m.Seq != 0
	if upToDate || !hasToken {
		return nil
	}
	// Echo the token immediately only if it is new. Every join request triggers a response, so the two nodes would
	// otherwise exchange messages in an endless loop.
	if c.mem.tokens[m.From] != m.Seq {
		c.mem.tokens = setBounded(c.mem.tokens, m.From, m.Seq)
		c.sendWhenDurable(m.From, Message{Type: MsgJoin, Addr: c.opt.Addr, Seq: m.Seq}, false)
	}
	return nil
}
