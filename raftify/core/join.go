package core

import "fmt"

// joinRequest is a node's request to join, as the leader records it. The leader answers with a random token, and acts
// only after the node has repeated the token. So a request that was delayed in the network has no effect. It could
// otherwise replace a member by an incarnation or an address that no longer exists.
type joinRequest struct {
	inc       Inc
	addr      string
	token     uint64
	confirmed bool    // the node has repeated the token
	since     Instant // when the first request arrived
	at        Instant // when the latest one arrived
}

// announcedAddr is the address that a node has given for itself.
type announcedAddr struct {
	inc  Inc
	addr string
}

// AnnouncedAddr returns the address that the receiver of m has given in a Join, if the configuration does not have it
// yet, because the node is joining or has moved. Otherwise it returns "".
func (c *Core) AnnouncedAddr(m Message) string {
	g, ok := c.mem.announced[m.To]
	if !ok {
		return ""
	}
	mem, known := c.hs.Cfg.Member(m.To)
	// The Join came from another incarnation than the member's. That one gets only the answer to its Join. All other
	// messages still belong to the member.
	if known && mem.Inc != g.inc && m.Type != MsgJoinResp {
		return ""
	}
	if known && mem.Inc == g.inc && mem.Addr == g.addr {
		return "" // it asked before it knew the configuration
	}
	return g.addr
}

// LearnedAddr returns the address of id in a configuration that answered a Join. If there is none, it returns "".
func (c *Core) LearnedAddr(id NodeID) string { return c.mem.learnedAddrs[id] }

// hasMoved reports whether the configuration has an old address of this node.
func (c *Core) hasMoved() bool {
	m, ok := c.hs.Cfg.Member(c.hs.ID)
	return ok && m.Inc == c.hs.Inc && c.opt.Addr != "" && m.Addr != c.opt.Addr
}

// leaderOverdue reports whether heartbeats have been missing for longer than an election takes.
func (c *Core) leaderOverdue(now Instant) bool {
	return c.role != RoleLeader && now.SinceMin(c.lastContact) >= 4*c.timing.MinElection
}

// LostVoters returns the voters that ask to join with a new directory, while there is no leader to admit them.
func (c *Core) LostVoters(now Instant) (ids []NodeID) {
	for _, m := range c.hs.Cfg.Members {
		if a, ok := c.mem.announced[m.ID]; ok && m.Voter && a.inc != m.Inc && c.leaderOverdue(now) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// sendJoins sends a Join to every node that this one knows. A member without a leader sends Joins as well, because it
// may have been removed, and nobody sends the configuration to a removed node unasked (R26.11).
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

// stepJoin answers a node that wants to join, or to know whether it is a member. The sender need not be a member, so
// checkSender does not apply (R3.1). Every node answers with its configuration, which leads the sender to the present
// members. Only the leader records the request (R26.9).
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
	// A stale copy must not come back by joining under its old incarnation (R3.3).
	last := c.peerRecordFor(m.From, m.Inc)
	if c.markFromHeader(m.Header).StaleReason(last.HighWaterMark) != "" {
		c.sendEvidence(last)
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

// recordJoin records a request to join or to move. It returns the token that the node must repeat, or 0 if there is
// nothing to change or the node must not join.
func (c *Core) recordJoin(now Instant, m Message) uint64 {
	had, known := c.hs.Cfg.Member(m.From)
	isMember := known && had.Inc == m.Inc
	if isMember && had.Addr == m.Addr {
		return 0
	}
	// A member that only has a new address needs no permission.
	reason := c.joinRejectReason(m)
	if reason != "" && !isMember {
		c.emitEvent(Event{Kind: EventJoinRefused, Peer: m.From, Detail: reason})
		return 0
	}
	j, ok := c.mem.joinRequests[m.From]
	if !ok || j.inc != m.Inc || j.addr != m.Addr {
		j = joinRequest{inc: m.Inc, since: now, token: 1 + uint64(c.opt.Rand(1<<62))}
	}
	// A new incarnation usually means that the old one has lost its disk. But if the old one has answered a heartbeat
	// since the new one first asked, both are running under one id.
	if known && had.Inc != m.Inc && c.timeSinceAck(now, m.From) < now.SinceMin(j.since) {
		c.emitEvent(Event{Kind: EventAlarm, Peer: m.From, Detail: fmt.Sprintf("two nodes are configured as %s: stop "+
			"the machine at %s, which is asking to join while the member at %s is still responding",
			m.From, m.Addr, had.Addr)})
	}
	j.addr = m.Addr
	j.at = now
	j.confirmed = j.confirmed || m.Seq == j.token
	c.mem.joinRequests = setBounded(c.mem.joinRequests, m.From, j)
	return j.token
}

// stepJoinResp learns the addresses of the members, and repeats the leader's token. A node without a configuration does
// not adopt the one in the answer: it enters the cluster only through enterCluster (R26.9).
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
	// Only a new token is repeated at once. Each Join gets an answer, so the two nodes would otherwise never stop.
	if c.mem.tokens[m.From] != m.Seq {
		c.mem.tokens = setBounded(c.mem.tokens, m.From, m.Seq)
		c.sendWhenDurable(m.From, Message{Type: MsgJoin, Addr: c.opt.Addr, Seq: m.Seq}, false)
	}
	return nil
}

// processNextJoin makes the next change for the nodes that want to join or have moved, and reports whether it made one.
// With onlyMoves it changes nothing but addresses.
//
// A node that has lost its disk replaces its old incarnation in three changes: the old voter is demoted, the new
// incarnation replaces it as a learner, and that learner is promoted like any other. To exchange two voters in one
// change would not be safe (R14, R26.10).
func (c *Core) processNextJoin(now Instant, onlyMoves bool) bool {
	if c.hasMoved() && c.tryReconfigure(now, ChangeMove, Member{ID: c.hs.ID, Addr: c.opt.Addr}) {
		return true
	}
	for _, id := range sortedKeys(c.mem.joinRequests) {
		j := c.mem.joinRequests[id]
		m, known := c.hs.Cfg.Member(id)
		switch {
		case !j.confirmed:
			// The request may be a delayed one, see joinRequest.
		case known && m.Inc == j.inc:
			if c.tryReconfigure(now, ChangeMove, Member{ID: id, Inc: j.inc, Addr: j.addr}) {
				return true
			}
		case onlyMoves:
			// All cases below change the members.
		case known && c.timeSinceAck(now, id) < 4*c.timing.MinElection:
			// The old incarnation has answered recently. A member that works is not replaced.
		case known && m.Voter:
			if c.tryReconfigure(now, ChangeDemote, Member{ID: id, Inc: m.Inc}) {
				return true
			}
		case c.tryReconfigure(now, ChangeAdd, Member{ID: id, Inc: j.inc, Addr: j.addr}):
			return true
		}
	}
	return false
}

// SetPaused stops or resumes the automatic changes of the members while this node leads (R16). Elections and requested
// changes go on. So do the automatic changes that the application waits for, see Hook.AwaitsVoters. New addresses
// of members are recorded too: two members that have moved would not find each other.
func (c *Core) SetPaused(paused bool) { c.mem.paused = paused }

// tryReconfigure reports whether Reconfigure has installed a change. Automatic changes are tried again with a later
// tick, so the reason for a refusal does not matter.
func (c *Core) tryReconfigure(now Instant, kind ChangeKind, m Member) bool {
	return c.Reconfigure(now, Change{Kind: kind, Member: m}) == nil
}
