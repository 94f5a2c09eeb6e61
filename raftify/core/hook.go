package core

import (
	"slices"
	"time"
)

// Report is the attachment that a voter has added to its vote.
type Report struct {
	From       NodeID
	Attachment []byte
}

// Hook is the replicated part of an application. The core calls it inline, in the goroutine of the caller, as part of
// the same step. Its methods must not block, must not call the core and must be deterministic. Commands returns the
// application's requests to the core. The core carries them out at the end of each of its own calls, and in Process.
type Hook interface {
	// Observe passes the term, role and leader after each change, before anything else happens in the new state.
	Observe(now Instant, s Status)
	// Report returns the attachment to a vote: a description of the application's data, from which the winner chooses
	// the best. It is called after the vote is durable, when the node can no longer acknowledge anything to an older
	// leader. It must describe only durable data (R1).
	Report() []byte
	// Position returns the promised position, all of it durable. It never falls, also across restarts. An application
	// without one returns the zero value.
	Position() Position
	// Forget drops the acknowledgements of id, because its directory was replaced by a stale copy.
	Forget(id NodeID)
	// Elected starts a takeover. reports holds the attachments of a majority, this node's own included, sorted by id.
	// After CmdMoreVotes it is called again, with all votes so far, until the takeover is written.
	Elected(now Instant, term Term, reports []Report)
	// TakeoverDurable reports that the hard state of the takeover (see CmdTakeoverWriting) is durable.
	TakeoverDurable(now Instant, term Term)
	// HeartbeatAttachment returns the application's part of an outgoing heartbeat.
	HeartbeatAttachment() []byte
	// LeaderHeartbeat passes the application's part of an accepted heartbeat.
	LeaderHeartbeat(now Instant, from NodeID, term Term, attachment []byte)
	// Tick lets time pass.
	Tick(now Instant)
	// CampaignDelay is added to the election timeout. It is positive when this node is behind, so that a node with a
	// shorter takeover wins first (R4).
	CampaignDelay() time.Duration
	// CanCampaign reports whether this node could finish a takeover. It could not, for example, while it lacks data
	// that it has acknowledged (R25). While CanCampaign returns false, the node votes but does not campaign, not even
	// after a TimeoutNow.
	CanCampaign() bool
	// Transferring reports that a leadership transfer began (stop proposing) or was cancelled (go on). If the
	// leadership ends, only Observe is called.
	Transferring(now Instant, on bool)
	// TransferReady reports whether id has acknowledged everything that this leader has, so that its takeover needs to
	// fetch nothing (R22).
	TransferReady(id NodeID) bool
	// MayReconfigure reports whether a majority of the latest observed configuration has acknowledged, in this term,
	// the result of the takeover and everything that is committed. Otherwise a further change could move the majority
	// away from the nodes that have the data (R14). The core calls it only on a leader whose takeover is done.
	MayReconfigure() bool
	// CaughtUp reports whether id, which may be a learner, has nearly everything that this leader has. Only such a
	// learner is promoted, because a voter that is behind could stall the commits (R17).
	CaughtUp(id NodeID) bool
	// Outdated reports whether id answers heartbeats, but cannot acknowledge new data, for example because its program
	// is too old. Its vote is then as useless as that of a silent voter, and it is demoted like one (R16).
	Outdated(id NodeID) bool
	// AwaitsVoters reports whether the application is stalled until other members have votes. Learners that have caught
	// up are then promoted without the usual wait (R17).
	AwaitsVoters() bool
	// Commands returns the queued commands and clears the queue.
	Commands() []Command
}

// CommandKind is the type of a Command. Zero is invalid.
type CommandKind uint8

// The commands of a Hook.
const (
	// CmdTakeoverWriting: the application has queued the write of the data that it has adopted. The core labels its
	// configuration with Term, and calls TakeoverDurable when that is durable.
	CmdTakeoverWriting CommandKind = iota + 1
	// CmdTakeoverDone: the takeover is durable, and the leader may act.
	CmdTakeoverDone
	// CmdProgress: the takeover has made progress. Its time limit starts again.
	CmdProgress
	// CmdMoreVotes: the takeover cannot succeed with the reports so far, so the core asks the other voters too. Any
	// majority that has voted for this node in Term will do, because each has all committed data (R6).
	CmdMoreVotes
	// CmdCommitted: something was committed, so the cluster works. The time limits that double with each failure return
	// to their first values.
	CmdCommitted
	// CmdStepDown: give up leadership, and do not campaign for Holdoff election timeouts.
	CmdStepDown
	// CmdObserveTerm: a commit certificate has shown that Term has a leader. The core raises its term and votes for
	// nobody in it, so that the term gets no second leader (R11).
	CmdObserveTerm
)

// Command is a request of the application to the core.
type Command struct {
	Kind    CommandKind
	Term    Term
	Holdoff int
	Reason  string
}

// Process carries out commands that the hook has queued outside of a call by the core.
func (c *Core) Process(now Instant) {
	c.maybeCampaign(now)
	c.runCommands(now)
}

// runCommands carries out the hook's commands and everything that may have become possible by them.
func (c *Core) runCommands(now Instant) {
	c.runHookCommands(now)
	if c.role == RoleLeader && c.transfer != nil {
		c.advanceTransfer(now)
	}
	c.advanceRegister(now)
}

// runHookCommands carries out the hook's commands. A command may call the hook, which may queue further ones. The
// number of passes is limited, so that a faulty hook cannot block the caller for ever.
func (c *Core) runHookCommands(now Instant) {
	for range 64 {
		cmds := c.hook.Commands()
		if len(cmds) == 0 {
			break
		}
		for _, cmd := range cmds {
			c.runCommand(now, cmd)
		}
	}
}

func (c *Core) runCommand(now Instant, cmd Command) {
	if c.hs.Stale {
		return
	}
	// The hook may have queued the command in a leadership that has ended since. Such a command must not affect a later
	// one.
	mine := c.role == RoleLeader && cmd.Term == c.hs.Term
	switch cmd.Kind {
	case CmdTakeoverWriting:
		if mine && c.takingOver {
			// The winner labels its configuration with its own term. An earlier leader may have left a configuration
			// with a higher Ver on a few nodes. With the new label this one is greater, and replaces it (R6).
			cfg := c.hs.Cfg
			cfg.Version.CTerm = c.hs.Term
			c.hs.Cfg = cfg
			c.dirty = true
			c.wantsMoreVotes = false
			c.nextWrite.takeover = c.hs.Term
		}
	case CmdTakeoverDone:
		if mine && c.takingOver {
			// From here on the node acts as the leader: it may have a lease, and may change the configuration.
			invariant(c.durableCfg.Version.CTerm == c.hs.Term,
				"R6: takeover of term %d done before its configuration %+v was durable",
				c.hs.Term, c.durableCfg.Version)
			c.takingOver = false
			c.wantsMoreVotes = false
			c.votesReported = 0
			c.votes = nil
			c.mem.since = c.hs.Cfg.Version
			c.emitEvent(Event{Kind: EventLeading})
			c.emitEvent(Event{Kind: EventConfig, Cfg: c.hs.Cfg.Version})
			// The followers need the result of the takeover before they can acknowledge anything, so the heartbeat
			// leaves at once.
			c.broadcastHeartbeat(now)
			c.notifyHook(now)
		}
	case CmdProgress:
		if mine {
			c.progressAt = now
		}
	case CmdMoreVotes:
		if mine && c.takingOver {
			c.wantsMoreVotes = true
			c.resend = now
			c.requestVotes()
			c.reportLateVotes(now)
		}
	case CmdCommitted:
		c.failures = 0
	case CmdStepDown:
		if mine {
			c.failures++
			c.stepDown(now, cmd.Reason, cmd.Holdoff)
		}
	case CmdObserveTerm:
		c.observeTerm(now, cmd.Term)
	}
}

// BasicHook is the Hook of a node without replicated data: its takeover is done as soon as the hard state is durable.
// Embed it and override the methods that you need. For attachments on votes, override Report, which returns this
// node's attachment, and Elected, which passes those of the majority to the winner. End your Elected with
// BasicHook.Elected, or with BasicHook.Refuse if this node must not lead. The methods are called in the owner loop
// and must not block. The zero value is ready to use.
type BasicHook struct {
	cmds  []Command
	leads Term // the term whose takeover is done, or 0
}

var _ Hook = (*BasicHook)(nil)

// Observe does nothing.
func (h *BasicHook) Observe(Instant, Status) {}

// Report returns no attachment.
func (h *BasicHook) Report() []byte { return nil }

// Position returns the zero value.
func (h *BasicHook) Position() Position { return Position{} }

// Forget does nothing.
func (h *BasicHook) Forget(NodeID) {}

// Tick does nothing.
func (h *BasicHook) Tick(Instant) {}

// CampaignDelay returns 0.
func (h *BasicHook) CampaignDelay() time.Duration { return 0 }

// CanCampaign returns true.
func (h *BasicHook) CanCampaign() bool { return true }

// Transferring does nothing.
func (h *BasicHook) Transferring(Instant, bool) {}

// TransferReady returns true.
func (h *BasicHook) TransferReady(NodeID) bool { return true }

// MayReconfigure returns true.
func (h *BasicHook) MayReconfigure() bool { return true }

// CaughtUp returns true.
func (h *BasicHook) CaughtUp(NodeID) bool { return true }

// Outdated returns false.
func (h *BasicHook) Outdated(NodeID) bool { return false }

// AwaitsVoters returns false.
func (h *BasicHook) AwaitsVoters() bool { return false }

// Elected accepts leadership of the term.
func (h *BasicHook) Elected(_ Instant, term Term, _ []Report) {
	h.leads = 0
	h.Command(Command{Kind: CmdTakeoverWriting, Term: term})
}

// Refuse gives up a term that this node has won, and stays out of elections for two election timeouts.
func (h *BasicHook) Refuse(term Term, reason string) {
	h.leads = 0
	h.Command(Command{Kind: CmdStepDown, Term: term, Holdoff: 2, Reason: reason})
}

// TakeoverDurable ends the takeover.
func (h *BasicHook) TakeoverDurable(_ Instant, term Term) {
	h.leads = term
	h.Command(Command{Kind: CmdTakeoverDone, Term: term})
	h.Command(Command{Kind: CmdCommitted, Term: term})
}

// HeartbeatAttachment returns one byte once the takeover is done. That counts as a commit: the followers reset their
// back-off. The byte cannot be left over from an earlier term, since no heartbeat is sent before Elected.
func (h *BasicHook) HeartbeatAttachment() []byte {
	if h.leads > 0 {
		return []byte{1}
	}
	return nil
}

// LeaderHeartbeat resets the back-off when the leader's takeover is done.
func (h *BasicHook) LeaderHeartbeat(_ Instant, _ NodeID, term Term, attachment []byte) {
	if len(attachment) > 0 {
		h.Command(Command{Kind: CmdCommitted, Term: term})
	}
}

// Command queues a command for the end of the current step.
func (h *BasicHook) Command(c Command) { h.cmds = append(h.cmds, c) }

// Commands implements Hook.
func (h *BasicHook) Commands() []Command {
	c := h.cmds
	h.cmds = nil
	return c
}

// Leads returns the term whose takeover is done, or 0.
func (h *BasicHook) Leads() Term { return h.leads }

// Clone returns an independent copy, for Core.Clone.
func (h *BasicHook) Clone() BasicHook {
	return BasicHook{cmds: slices.Clone(h.cmds), leads: h.leads}
}
