package core

import "errors"

// ErrStaleDir is returned by New for a directory that is known to be a stale copy: its incarnation has shown more than
// the directory has, so it was restored from a backup, or copied. Promises and acknowledgements may be missing in it,
// so it is never used again. With an empty directory the node joins as a new incarnation (R3).
var ErrStaleDir = errors.New("the data directory is a stale copy, restored from a backup or copied: " +
	"move it aside and start the node again, and it joins as a new one")

// Proves returns what a run lacks according to the evidence that this node has, or "".
func (c *Core) Proves(s HighWaterMark) string {
	e := c.evidence(c.memoryOf(s.ID, s.Inc))
	return c.contradicts(s, &e)
}

// isEvidence reports whether a statement can prove that a directory is a stale copy. In a cluster with node keys it
// needs a signature. In one without them, a forger could send any other message in any node's name as well.
func (c *Core) isEvidence(s *Statement) bool {
	return s != nil && s.Boot > 0 && (len(s.Sig) > 0 || c.opt.Sign == nil)
}

// evidence returns the statements about a member's runs, as a message to that member.
func (c *Core) evidence(m memory) Message {
	e := Message{Type: MsgStale, Seq: m.refused.session}
	if c.isEvidence(&m.statement) {
		e.Statement = &m.statement
	}
	if g, ok := c.exitedRuns[m.ID]; ok && g.Inc == m.Inc && len(g.Sig) > 0 && g.shown().run() != m.refused {
		e.ExitNotice = &g.ExitNotice
	}
	return e
}

// contradicts returns what a run lacks according to the evidence in a message, or "".
func (c *Core) contradicts(s HighWaterMark, m *Message) string {
	why := ""
	if c.isEvidence(m.Statement) {
		why = s.Lacks(m.Statement.HighWaterMark)
	}
	if m.ExitNotice != nil && len(m.ExitNotice.Sig) > 0 && why == "" {
		why = s.Lacks(m.ExitNotice.shown())
	}
	return why
}

// sendEvidence sends the evidence against a run that does not count to that run. A run that has at least as much as
// the evidence ignores it, so the message may arrive late.
func (c *Core) sendEvidence(m memory) {
	if e := c.evidence(m); e.Statement != nil || e.ExitNotice != nil || e.Seq != 0 {
		c.sendAfter(c.voteWrite(), m.ID, e, false)
	}
}

// stepStale handles the claim that this directory is a stale copy. Any node may send it. The node gives its directory
// up only for evidence.
func (c *Core) stepStale(now Instant, m Message) error {
	why := c.contradicts(c.firstStatement.HighWaterMark, &m)
	if why == "" {
		return c.stepObjection(m)
	}
	c.giveUpDir(now, why)
	return nil
}

// giveUpDir marks this directory as unusable, durably. Otherwise each restart would raise the boot number, until the
// directory could pass for the newest one.
func (c *Core) giveUpDir(now Instant, why string) {
	c.stepDown(now, "this directory is a stale copy", 0)
	c.hs.Stale, c.dirty = true, true
	c.nextWrite.stale = why
	c.out = nil
	c.held = nil
	c.leader = ""
	c.endStartupCheck(now)
	c.observe(now)
}

// replacedIn reports whether a configuration has another incarnation under this node's id. The leader's messages for
// that one arrive here. A node that followed them would look healthy, although none of its acknowledgements counts.
func (c *Core) replacedIn(cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	return ok && m.Inc != c.hs.Inc
}

// noteReplaced raises an alarm and forgets the leader, if this incarnation was replaced after the configuration old.
func (c *Core) noteReplaced(old Configuration) {
	if !c.replacedIn(c.hs.Cfg) || c.replacedIn(old) {
		return
	}
	c.leader = ""
	c.event(Event{
		Kind: EventAlarm, Peer: c.hs.ID, Seq: c.hs.Boot,
		Detail: "another data directory has replaced this one in the cluster: restored from a backup? If this node " +
			"does not join again by itself, move the directory aside",
	})
}
