package core

import (
	"slices"
	"time"
)

// Report describes the data that a voter has. The voter attaches it to its vote. See [Hook.Report].
type Report struct {
	From       NodeID
	Attachment []byte
}

// Hook connects the core to an application that replicates data. The core calls its methods synchronously, from within
// its own methods. They must be deterministic, must not block, and must not call back into the core.
//
// To make a request to the core, the hook queues a [Command]. The core collects the queue through [Hook.Commands] at
// the end of calls such as [Core.Step] and [Core.Tick], and in [Core.Process].
type Hook interface {
	// Observe is called after a change of the term, role, leader or configuration, so that the application can update
	// its own state before it handles anything else. It is called again when a new term has become durable.
	Observe(now Instant, s Status)
	// Report returns a description of the application's data, which is attached to this node's vote. The winner
	// compares the reports to find the most up-to-date data. A report must describe only durable data.
	//
	// Report is called after the vote is durable. By then the node can no longer acknowledge data to an earlier leader,
	// so the report covers everything that it has acknowledged (R1).
	Report() []byte
	// Position returns how much data this node has acknowledged as durable, or the zero value if the application does
	// not track that.
	//
	// The result must never decrease, even across restarts, because the other members would conclude that the data
	// directory was restored from a backup. It must therefore exclude data that the node may still discard, such as a
	// leader's own uncommitted blocks (R13).
	Position() Position
	// Forget discards the acknowledgements received from the member id. The member is running on an outdated copy of
	// its data directory, so it may no longer have the data that it acknowledged.
	Forget(id NodeID)
	// Elected tells the application that this node has won the election for term. Each report describes one voter's
	// data, and the application must now fetch the most up-to-date data among them. The reports come from a majority
	// that includes this node, and are sorted by id.
	//
	// If the application issues [CmdMoreVotes], Elected is called again with all reports whenever another vote arrives,
	// until the application issues [CmdTakeoverWriting].
	Elected(now Instant, term Term, reports []Report)
	// TakeoverDurable tells the application on a newly elected leader that the hard-state write triggered by
	// [CmdTakeoverWriting] is durable. Once the data that the application has adopted is durable too, it can issue
	// [CmdTakeoverDone] to start leading.
	TakeoverDurable(now Instant, term Term)
	// HeartbeatAttachment returns the application's payload for an outgoing heartbeat.
	HeartbeatAttachment() []byte
	// LeaderHeartbeat delivers the application's payload from a heartbeat that this node has accepted.
	LeaderHeartbeat(now Instant, from NodeID, term Term, attachment []byte)
	// Tick is called from [Core.Tick], so that the application can check its own timers.
	Tick(now Instant)
	// CampaignDelay returns extra time to add to this node's election timeout. It should be positive if the node's data
	// is behind, so that a node that has less to fetch wins the election (R4).
	CampaignDelay() time.Duration
	// CanCampaign reports whether this node would be able to lead if it won an election. For example, a node cannot
	// lead while it is missing data that it once acknowledged (R25). While the result is false, the node still votes,
	// but does not campaign, even in a leadership transfer.
	CanCampaign() bool
	// Transferring is called with on set to true when a leadership transfer starts, and the application must then stop
	// proposing. It is called with false if the transfer is cancelled and proposing can resume. If this node stops
	// leading instead, only [Hook.Observe] is called.
	Transferring(now Instant, on bool)
	// TransferReady reports whether the member id has acknowledged all of this leader's data, so that it could become
	// the leader without fetching anything (R22).
	TransferReady(id NodeID) bool
	// MayReconfigure reports whether a majority of the current voters has acknowledged, in this term, all data that may
	// be committed. That includes the data that this leader adopted when it was elected. Until then, a membership
	// change could create a majority in which no node has that data (R14).
	//
	// The current voters are those most recently passed to [Hook.Observe]. The core calls MayReconfigure only on a
	// leader, after [CmdTakeoverDone].
	MayReconfigure() bool
	// CaughtUp reports whether the member id has nearly all of this leader's data. A learner is promoted only if it has
	// caught up, because a voter that is far behind could stall commits (R17).
	CaughtUp(id NodeID) bool
	// Outdated reports whether the member id responds to heartbeats but cannot acknowledge new data, for example
	// because its software is too old. Such a voter is of no more use for commits than a dead one, so it is demoted in
	// the same way (R16).
	Outdated(id NodeID) bool
	// AwaitsVoters reports whether the application cannot make progress until the set of voters changes. Learners are
	// then promoted as soon as they have caught up, without the usual waiting period (R17).
	AwaitsVoters() bool
	// Commands returns the queued commands and clears the queue.
	Commands() []Command
}

// CommandKind is the type of a [Command]. Zero is invalid.
type CommandKind uint8

// The commands that a [Hook] can issue.
const (
	// CmdTakeoverWriting tells the core that the application on a newly elected leader has fetched the most up-to-date
	// data, and has queued its write. The core then relabels its configuration with the new term, and calls
	// [Hook.TakeoverDurable] once that is durable.
	CmdTakeoverWriting CommandKind = iota + 1
	// CmdTakeoverDone tells the core that the data adopted after the election is durable, so this node can start acting
	// as the leader.
	CmdTakeoverDone
	// CmdProgress tells the core that a newly elected leader is making progress in adopting its voters' latest data,
	// for example by fetching a block. It restarts the timeout after which a stuck leader steps down.
	CmdProgress
	// CmdMoreVotes makes a newly elected leader request votes from the remaining voters too. Each vote describes the
	// voter's data, and the application issues this command when it cannot fetch the data described so far. It may then
	// adopt the latest data of any other majority that votes for this node, because every majority holds all committed
	// data (R6).
	CmdMoreVotes
	// CmdCommitted tells the core that data was committed, which shows that the cluster is working. It resets the
	// backoff that lengthens the time limits after each failed candidacy or leadership.
	CmdCommitted
	// CmdStepDown makes the leader step down, and refrain from campaigning for [Command.Holdoff] election timeouts.
	CmdStepDown
	// CmdObserveTerm tells the core that [Command.Term] already has a leader, because the application has seen a commit
	// from that term. The core advances to the term if it is behind, and gives up any unused vote in it, so that it
	// cannot help to elect a second leader (R11).
	CmdObserveTerm
)

// Command is a request from the application to the core. See [Hook.Commands].
type Command struct {
	Kind    CommandKind
	Term    Term
	Holdoff int
	Reason  string
}

// Process executes the commands that the application's [Hook] has queued. The core does this automatically at the end
// of calls such as [Core.Step] and [Core.Tick]. Call Process when the application may have queued a command at some
// other time, for example after one of its own disk writes has completed.
//
// Process also starts a campaign that has become due because the leader seems to have exited.
func (c *Core) Process(now Instant) {
	c.maybeCampaign(now)
	c.runCommands(now)
}

// runCommands ends a step. It executes the commands that the application has queued, and then advances any leadership
// transfer and any requests from [Core.RequestRegister], which may have been waiting for the state to change.
func (c *Core) runCommands(now Instant) {
	c.runHookCommands(now)
	if c.role == RoleLeader && c.transfer != nil {
		c.advanceTransfer(now)
	}
	c.advanceRegister(now)
	c.checkInvariants()
}

// checkInvariants panics if the step that is ending has lowered the term. The node could then vote twice in one term
// (I2). A restart may lose a term that was not durable yet, but it also creates a new [Core].
func (c *Core) checkInvariants() {
	if c.hs.Term != c.checkedTerm {
		invariant(c.hs.Term > c.checkedTerm, "I2: term fell from %d to %d", c.checkedTerm, c.hs.Term)
		c.checkedTerm = c.hs.Term
	}
}

// runHookCommands executes the commands that the application's [Hook] has queued, until none remain. Executing a
// command may call the hook, which may queue further commands. The number of passes is limited, so that a faulty hook
// cannot cause an infinite loop.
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
	// Most commands apply only to the leader of the term for which they were queued. This node may have stepped down
	// since, or even been elected again in a later term.
	mine := c.role == RoleLeader && cmd.Term == c.hs.Term
	switch cmd.Kind {
	case CmdTakeoverWriting:
		if mine && c.takingOver {
			// Relabel the configuration with the new term. An earlier leader may have sent a newer configuration to a
			// few nodes before it failed. Versions are compared by term first, so this leader's configuration now
			// supersedes that one (R6).
			cfg := c.hs.Cfg
			cfg.Version.CTerm = c.hs.Term
			c.hs.Cfg = cfg
			c.dirty = true
			c.wantsMoreVotes = false
			c.nextWrite.takeover = c.hs.Term
		}
	case CmdTakeoverDone:
		if mine && c.takingOver {
			// From now on the node acts as the leader: it may hold a lease and change the configuration.
			invariant(c.durableCfg.Version.CTerm == c.hs.Term,
				"R6: takeover of term %d done before its configuration %+v was durable",
				c.hs.Term, c.durableCfg.Version)
			c.takingOver = false
			c.wantsMoreVotes = false
			c.votesReported = 0
			c.votes = nil
			c.autopilot.start(c.hs.Cfg.Version)
			c.emitEvent(Event{Kind: EventLeading})
			c.emitEvent(Event{Kind: EventConfig, Cfg: c.hs.Cfg.Version})
			// Send a heartbeat immediately. It tells the followers which data this leader has adopted, and they cannot
			// acknowledge any data until they know that.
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

// BasicHook is a [Hook] for applications that do not replicate data. A new leader has nothing to fetch, so it starts
// leading as soon as its hard state is durable. The zero value is ready to use.
//
// You can embed BasicHook and override individual methods, which must not block. For example, to send information with
// each vote, override [BasicHook.Report] to provide it and [BasicHook.Elected] to receive it on the winner. Your
// override of Elected must finish by calling either [BasicHook.Elected] to accept the leadership, or [BasicHook.Refuse]
// to decline it.
type BasicHook struct {
	cmds  []Command
	leads Term // the value that [BasicHook.Leads] returns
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

// Refuse declines the leadership of a term that this node has won. The node does not campaign again for two election
// timeouts.
func (h *BasicHook) Refuse(term Term, reason string) {
	h.leads = 0
	h.Command(Command{Kind: CmdStepDown, Term: term, Holdoff: 2, Reason: reason})
}

// TakeoverDurable tells the core to start acting as the leader, now that this newly elected node's hard state is
// durable.
func (h *BasicHook) TakeoverDurable(_ Instant, term Term) {
	h.leads = term
	h.Command(Command{Kind: CmdTakeoverDone, Term: term})
	h.Command(Command{Kind: CmdCommitted, Term: term})
}

// HeartbeatAttachment returns a single byte once this node has started acting as the leader, and nil before that. The
// byte tells followers to reset their election backoff. A commit would normally do that, but an application without
// replicated data has no commits.
//
// [BasicHook.Elected] resets the result to nil before the first heartbeat of each term is sent.
func (h *BasicHook) HeartbeatAttachment() []byte {
	if h.leads > 0 {
		return []byte{1}
	}
	return nil
}

// LeaderHeartbeat resets this node's election backoff if the heartbeat shows that its sender has started acting as the
// leader (see [BasicHook.HeartbeatAttachment]).
func (h *BasicHook) LeaderHeartbeat(_ Instant, _ NodeID, term Term, attachment []byte) {
	if len(attachment) > 0 {
		h.Command(Command{Kind: CmdCommitted, Term: term})
	}
}

// Command queues a command, which the core executes when it next calls [BasicHook.Commands].
func (h *BasicHook) Command(c Command) { h.cmds = append(h.cmds, c) }

// Commands returns the queued commands and clears the queue.
func (h *BasicHook) Commands() []Command {
	c := h.cmds
	h.cmds = nil
	return c
}

// Leads returns the term that this node most recently won, or 0 if it has not started acting as the leader of that
// term. The result is not reset when the node steps down.
func (h *BasicHook) Leads() Term { return h.leads }

// Clone returns an independent copy of the hook, for use with [Core.Clone].
func (h *BasicHook) Clone() BasicHook {
	return BasicHook{cmds: slices.Clone(h.cmds), leads: h.leads}
}
