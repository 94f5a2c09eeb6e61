package core

import (
	"errors"
	"fmt"
	"time"
)

// ErrStaleDir is returned by [New] if the data directory has been found to be a stale copy: it was restored from a
// backup or copied, and lacks state that the node had already reported to others. The node may have forgotten votes and
// acknowledgements, so the directory is never used again.
//
// The usual remedy is to empty the directory, so that the node rejoins from scratch (R3.6). That works only if the
// other members have a leader, so the error text does not recommend it. If most members have stale directories,
// emptying them could destroy the last copy of the data.
var ErrStaleDir = errors.New("the data directory is a stale copy, probably restored from a backup")

// HighWaterMark returns a summary of this node's state, which other members use to detect a restore from a backup. It
// includes only durable state, so none of its values can decrease in a crash.
func (c *Core) HighWaterMark() HighWaterMark {
	return HighWaterMark{
		ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session, Term: c.durableTerm,
		Cfg: c.durableCfg.Version, Pos: c.hook.Position(),
	}
}

// checkRun returns an error if the message in which a member reported the state s must be ignored (see
// [staleDetector.check]), and then sends the member any evidence. If the member has lost state, its acknowledgements no
// longer count (R3.3).
func (c *Core) checkRun(s HighWaterMark) error {
	lost, err := c.stale.check(s)
	if lost != "" {
		c.tracker.forgetConfig(s.ID)
		c.hook.Forget(s.ID)
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: s.ID, Seq: s.Boot,
			Detail: fmt.Sprintf("ignoring %s, whose data directory is a stale copy and must be replaced: %s",
				s.ID, lost),
		})
	}
	if err != nil {
		c.sendEvidence(s.ID, s.Inc)
	}
	return err
}

// Acknowledged checks a member's acknowledgement of the application's data up to pos. Call it after [Core.Admit] has
// accepted the message. It returns false if the member acknowledged more than pos before it restarted. The member has
// then lost data, and the application must ignore the acknowledgement (R3.3).
func (c *Core) Acknowledged(h Header, pos Position) bool {
	s := c.stale.markFromHeader(h)
	s.Pos = pos
	return c.checkRun(s) == nil
}

// stepStatement checks and stores a member's signed summary of its own state. It serves as evidence if the member later
// restarts from an older copy of its data directory (R3.4).
func (c *Core) stepStatement(h Header, s Statement) error {
	if s.ID != h.From || s.Inc != h.Inc || s.run() != (runID{h.Boot, h.Session}) {
		return dropErrorf("%s sent a statement from another run", h.From)
	}
	if err := c.checkRun(s.HighWaterMark); err != nil {
		return err
	}
	c.stale.recordStatement(s)
	return nil
}

// nextStatementDelay returns the time until this node must next send its [Statement]. A node that has no other members,
// or no [Options.Membership], sends no statements, so the delay never reaches zero.
func (c *Core) nextStatementDelay(now Instant) time.Duration {
	if c.opt.Membership == nil || len(c.hs.Cfg.Members) < 2 {
		return statementInterval
	}
	return c.stale.statementDelay(now, c.durableTerm, c.durableCfg.Version)
}

// tickStatement sends a signed summary of this node's state ([Statement]) to all other members when it is due (R3.4).
func (c *Core) tickStatement(now Instant) {
	if c.startupCheck.on || c.nextStatementDelay(now) > 0 {
		return
	}
	mine, save := c.stale.renewStatement(now, c.HighWaterMark())
	c.writeStatements = c.writeStatements || save
	for _, m := range c.hs.Cfg.Members {
		switch {
		case m.ID == c.hs.ID:
		case c.startupCheck.isWaitingFor(m.ID):
			c.sendAfterWrite(c.voteWriteSeq(), m.ID, c.startupCheckMessage(), false)
		default:
			c.sendAfterWrite(c.voteWriteSeq(), m.ID, Message{Type: MsgPing, Statement: &mine}, false)
		}
	}
}

// ProvenStaleReason checks whether this node could prove that a member has lost state, if that member started with the
// state s. It returns a description of what is missing, or "" if there is no proof.
//
// Unlike [Core.checkRun], it considers only the evidence that this node could send to the member, such as a
// [Statement], and ignores what it has seen in ordinary messages.
func (c *Core) ProvenStaleReason(s HighWaterMark) string {
	e := c.stale.evidenceMessage(s.ID, s.Inc)
	return c.stale.checkEvidence(s, &e)
}

// sendEvidence tells a member that its data directory is outdated, so that it stops. The message is harmless if it
// arrives late, because a node whose directory is up to date ignores it.
func (c *Core) sendEvidence(id NodeID, inc Inc) {
	if e := c.stale.evidenceMessage(id, inc); e.Statement != nil || e.ExitNotice != nil || e.Seq != 0 {
		c.sendAfterWrite(c.voteWriteSeq(), id, e, false)
	}
}

// stepStale handles a claim that this node's data directory is an outdated copy. Any node can make that claim, so this
// node abandons its directory only if the message contains evidence (R3.6).
//
// The evidence is compared with this node's state at startup, not with its current state. Reaching a higher term since
// then does not bring back the votes that it has forgotten.
func (c *Core) stepStale(now Instant, m Message) error {
	reason := c.stale.checkEvidence(c.stale.first.HighWaterMark, &m)
	if reason == "" {
		return c.stepObjection(m)
	}
	c.markDirStale(now, reason)
	return nil
}

// markDirStale permanently marks the data directory as unusable, and drops all unsent messages.
//
// The flag must be written to disk. Every restart increments the boot number, so after enough restarts the other
// members could no longer tell that the directory is outdated (R3.6).
func (c *Core) markDirStale(now Instant, reason string) {
	c.stepDown(now, "data directory is a stale copy", 0)
	c.hs.Stale = true
	c.dirty = true
	c.nextWrite.stale = reason
	c.out = nil
	c.held = nil
	c.leader = ""
	c.endStartupCheck(now)
	c.notifyHook(now)
}

// isReplacedIn reports whether cfg lists this node's id with a different incarnation, which means that another data
// directory has taken this node's place. The leader's messages for that id may still arrive here. This node must not
// follow them, because it would look healthy although its acknowledgements are ignored (R3.10).
func (c *Core) isReplacedIn(cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	return ok && m.Inc != c.hs.Inc
}

// alarmIfReplaced raises an alarm and forgets the leader if the current configuration lists a different data directory
// under this node's id. It does nothing if old, the previous configuration, also listed a different directory.
func (c *Core) alarmIfReplaced(old Configuration) {
	if !c.isReplacedIn(c.hs.Cfg) || c.isReplacedIn(old) {
		return
	}
	c.leader = ""
	c.emitEvent(Event{
		Kind: EventAlarm, Peer: c.hs.ID, Seq: c.hs.Boot,
		Detail: "the cluster knows this node by a different data directory: replace this directory if the node does " +
			"not rejoin by itself",
	})
}
