package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

var (
	// ErrNotLeader is returned when the operation needs a leader whose takeover is done.
	ErrNotLeader = errors.New("not the leader")
	// ErrTransferring is returned by Transfer while an earlier leadership transfer is in progress.
	ErrTransferring = errors.New("a leadership transfer is in progress")
	// ErrNotVoter is returned by Transfer when the target is the leader itself, or no voter.
	ErrNotVoter = errors.New("target is not another voter")
	// ErrUnreachable is returned by Transfer when the target has not answered a heartbeat within an election timeout.
	ErrUnreachable = errors.New("target does not answer")
	// ErrDropped is returned by Step when a message does not count. The text after it gives the reason.
	ErrDropped = errors.New("message dropped")
)

// Peer is a node in the operator's peer list.
type Peer struct {
	ID   NodeID
	Addr string
}

// Options are the parameters of a Core.
type Options struct {
	// State is the durable state as it was loaded. ID and Inc are set, and Boot is already raised and durable.
	State   HardState
	Session uint64 // random for each run
	Addr    string // this node's own address, for the configuration
	// Peers and Expect form the cluster: version 1 of the configuration has the Expect smallest ids (R26).
	Peers  []Peer
	Expect int
	// PeerInfo has an Admission.Info for each of Peers, or is empty. With it version 1 admits all of Peers, and from
	// then on only the configuration admits a node: Peers does not (R26).
	PeerInfo map[NodeID]string
	// NeverBootstrap is set for a node that was in a cluster before and has lost its directory.
	NeverBootstrap bool
	// AwaitPermission keeps this node from proposing a bootstrap until PermitBootstrap.
	AwaitPermission bool
	// FirstTerm is the lowest term of a cluster that this node bootstraps. It may differ between nodes (R26).
	FirstTerm Term
	// Membership switches on automatic changes of the membership. Nil: only Reconfigure changes it.
	Membership *Membership
	// ChangeRegister changes the register (R27). Nil: this node makes no requests, and as a leader answers none.
	ChangeRegister ChangeRegister
	Timing         Timing
	Hook           Hook                // nil: none
	Rand           func(n int64) int64 // returns a random number in [0, n)
	// Sign signs a statement with this node's own key. It is called at startup, and then about once a second. Nil:
	// the statements have no signature, and count as evidence without one (R3).
	Sign func(HighWaterMark) []byte
	Now  Instant
}

type timer struct {
	start Instant
	after time.Duration
}

func (t timer) expired(now Instant) bool { return now.SinceMin(t.start) >= t.after }

type sentHB struct {
	seq uint64
	at  Instant
}

type ackState struct {
	received       bool
	sent           Instant // send time of the newest acknowledged heartbeat
	seq            uint64
	cfgKey         ConfigVersion
	reachableKnown bool // the node keeps track of reachable members; otherwise it sends no list
	reachable      []NodeID
	fitness        Fitness
	lease          time.Duration // the longest lease that the stickiness of the node protects
}

type transfer struct {
	to     NodeID
	start  Instant // start of the current phase
	sent   bool    // TimeoutNow was sent
	resend Instant
}

// Core is the election protocol of one node. It has no goroutines, locks or clocks. It is not safe for concurrent
// use.
type Core struct {
	opt    Options
	timing Timing
	hook   Hook

	// The hard state and its writes.
	hs              HardState
	dirty           bool   // hs has changes that messages may depend on
	voteDirty       bool   // term or vote differ from the newest write
	writeStatements bool   // the statements in hs have changed; no message depends on them
	hseq            uint64 // number of the newest write that Ready returned
	dirtySeq        uint64 // number of the newest write that a message may depend on
	voteSeq         uint64 // number of the write that first had the current term and vote
	pending         []hardStateWrite
	nextWrite       hardStateWrite // what the next write contains besides the state
	durable         uint64         // number of the newest durable write
	durableCfg      Configuration  // configuration in the newest durable write
	durableTerm     Term           // term in the newest durable write

	// For the driver.
	held   []heldMessage // wait for a write
	out    []Message
	events []Event

	// What runs have shown (R3).
	seen              map[NodeID]memory
	statementsChanged bool      // statements of other members are not in hs yet
	firstStatement    Statement // what the directory had shown when this run began
	ownStatement      Statement // the newest one of this run
	statementSent     Instant   // when ownStatement was sent last
	startupCheck      startupCheck

	role       Role
	leader     NodeID
	stayOut    timer // no campaign before it expires
	stallGrace stallGrace
	failures   int // since the last commit; the limits double with each

	// Followers.
	timer            timer // the election timeout
	heartbeat        receivedHeartbeat
	lastContact      Instant     // last_contact of R4
	stickyTo         nodeRun     // the run of the leader that sent it; zero: an unknown leader from before this run
	stickinessLifted bool        // an exit notice has ended the run that this node was sticky to (R23)
	notice           *ExitNotice // that exit notice
	unreachable      bool        // the leader's host refused a connection after the last heartbeat (R23)
	exitedRuns       map[NodeID]exitedRun

	// Pre-candidates.
	preCampaignAt Instant
	grants        map[NodeID]bool
	roundSeq      uint64 // number of the current pre-vote round
	roundStart    Instant
	yieldTimer    timer // this node lets a smaller id campaign first
	yielded       bool  // it did so already as this pre-candidate

	// Candidates.
	resend         Instant // when pre-votes or votes were requested last
	candidacyTimer timer
	candidacyLimit time.Duration // the limit without doubling
	voteRefused    bool          // a voter refused in this term
	transferOf     Term
	votes          map[NodeID][]byte

	// Leaders.
	takingOver     bool
	votesReported  int  // how many of votes the hook has
	wantsMoreVotes bool // the hook wants more votes
	electedAt      Instant
	progressAt     Instant
	leaseGivenUp   bool
	hbSeq          uint64
	lastHB         Instant
	sent           []sentHB
	acks           map[NodeID]ackState
	readRounds     []uint64
	transfer       *transfer

	boot          bootstrap
	mem           members
	register      register
	fitness       Fitness
	transferTries transferBackoff
}

// New returns a core for a durable state. It is a follower, and sticky to an unknown leader for MinElection (R4).
func New(opt Options) (*Core, error) {
	if err := opt.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("timing: %w", err)
	}
	if opt.State.ID == "" || opt.State.Boot == 0 || opt.State.Inc == (Inc{}) {
		return nil, errors.New("hard state needs an id, an incarnation and a boot number")
	}
	if opt.State.Stale {
		return nil, ErrStaleDir
	}
	if opt.Rand == nil {
		return nil, errors.New("options need a source of randomness")
	}
	if opt.Hook == nil {
		opt.Hook = &BasicHook{}
	}
	if opt.State.Vote.Kind == 0 { // a new directory
		opt.State.Vote.Kind = VoteNone
	}
	c := &Core{
		opt: opt, timing: opt.Timing, hs: opt.State, durableCfg: opt.State.Cfg, durableTerm: opt.State.Term,
		hook: opt.Hook,
		seen: map[NodeID]memory{}, role: RoleFollower, lastContact: opt.Now, statementSent: opt.Now,
	}
	for _, s := range opt.State.Statements {
		c.seen[s.ID] = memory{HighWaterMark: s.HighWaterMark, statement: s}
	}
	c.firstStatement = c.signStatement(c.HighWaterMark())
	c.ownStatement = c.firstStatement
	c.role = c.idleRole()
	c.resetTimer(opt.Now)
	c.boot.init(c)
	c.mem.init(c)
	c.beginStartupCheck(opt.Now)
	return c, nil
}

// idleRole returns the role of a node that neither leads nor campaigns.
func (c *Core) idleRole() Role {
	if c.hs.Cfg.Version.Ver > 0 && !c.selfVoter() {
		return RoleLearner
	}
	return RoleFollower
}

func (c *Core) selfVoter() bool {
	m, ok := c.hs.Cfg.Member(c.hs.ID)
	return ok && m.Voter && m.Inc == c.hs.Inc
}

// Status returns a snapshot.
func (c *Core) Status() Status {
	return Status{
		Term: c.hs.Term, Vote: c.hs.Vote, Role: c.role, TakingOver: c.takingOver, Transferring: c.transfer != nil,
		Leader: c.leader, Cfg: c.hs.Cfg, DurableCfg: c.durableCfg, ClusterID: c.hs.ClusterID, Inc: c.hs.Inc,
		Boot: c.hs.Boot, Backoff: c.failures,
		Lease: c.lease(), Fitness: c.fitness, CheckingDir: c.startupCheck.on,
	}
}

// withBackoff doubles d for each failure, up to MaxBackoff.
func (c *Core) withBackoff(d time.Duration) time.Duration {
	for range min(c.failures, 20) {
		d *= 2
		if d >= c.timing.MaxBackoff {
			return c.timing.MaxBackoff
		}
	}
	return d
}

func (c *Core) randTimeout() time.Duration {
	return c.timing.MinElection + time.Duration(c.opt.Rand(int64(c.timing.MinElection)))
}

func (c *Core) resetTimer(now Instant) {
	c.timer = timer{now, c.randTimeout()}
	c.clearStallGrace()
}

// awaitHeartbeat starts the election timeout after a heartbeat. If the leader is silent, the voters campaign in their
// order, the first one as soon as nobody is sticky any more (R4).
func (c *Core) awaitHeartbeat(now Instant) {
	turn := time.Duration(c.campaignOrder(c.leader)) * c.campaignTurn()
	c.timer = timer{now, c.timing.MinElection + c.timing.Epsilon + turn}
	c.clearStallGrace()
}

// campaignTurn is the time that one voter has for its pre-vote: more than a round trip, or the votes would be split.
func (c *Core) campaignTurn() time.Duration { return max(c.timing.Heartbeat, c.timing.MinElection/6) }

func (c *Core) event(e Event) {
	if e.Term == 0 {
		e.Term = c.hs.Term
	}
	e.Role = c.role
	c.events = append(c.events, e)
}

func (c *Core) alarm(format string, args ...any) {
	c.event(Event{Kind: EventAlarm, Detail: fmt.Sprintf(format, args...)})
}

// observe passes the new state to the hook.
func (c *Core) observe(now Instant) { c.hook.Observe(now, c.Status()) }

// setTerm raises the term and clears the vote (R2).
func (c *Core) setTerm(now Instant, t Term, why string) {
	invariant(t > c.hs.Term, "I2: term would fall from %d to %d", c.hs.Term, t)
	wasLeader, wasOut := c.role == RoleLeader, c.role == RolePreCandidate || c.role == RoleCandidate
	c.hs.Term = t
	c.setVote(Vote{Kind: VoteNone})
	c.clearRole()
	c.leader = ""
	c.role = c.idleRole()
	if wasLeader {
		c.event(Event{Kind: EventStepDown, Detail: why})
	}
	if wasLeader || wasOut {
		// The other candidate is ahead. If both restarted at once, they would interrupt each other again.
		c.resetTimer(now)
	}
	c.event(Event{Kind: EventTerm, Detail: why})
	c.observe(now)
}

func (c *Core) clearRole() {
	c.grants = nil
	c.votes = nil
	c.acks = nil
	c.sent = nil
	c.readRounds = nil
	c.takingOver = false
	c.leaseGivenUp = false
	c.wantsMoreVotes = false
	c.votesReported = 0
	c.transfer = nil
	c.transferOf = 0
	c.mem.joinRequests = nil
	c.mem.caughtUp = nil
	c.mem.removals = nil
	c.register.requests = nil
	c.clearStallGrace()
}

// stepDown gives up a role without changing the term. stayOut is in election timeouts.
func (c *Core) stepDown(now Instant, why string, stayOut int) {
	if c.role == RoleFollower || c.role == RoleLearner {
		return
	}
	wasLeader := c.role == RoleLeader
	c.clearRole()
	c.role = c.idleRole()
	if c.leader == c.hs.ID {
		c.leader = ""
	}
	c.resetTimer(now)
	if stayOut > 0 {
		c.stayOut = timer{now, time.Duration(stayOut) * c.randTimeout()}
	}
	if wasLeader {
		c.event(Event{Kind: EventStepDown, Detail: why})
	} else {
		c.event(Event{Kind: EventRole, Detail: why})
	}
	c.observe(now)
}

// sticky reports whether this node refuses votes because of its leader (R4).
func (c *Core) sticky(now Instant) bool {
	if c.role == RoleLeader {
		return !c.lostQuorum(now)
	}
	return c.stickyFor(now) > 0
}

// stickyFor returns how long a node that does not lead stays sticky without another heartbeat. Every lease that rests
// on its acknowledgements ends before that (R21).
func (c *Core) stickyFor(now Instant) time.Duration {
	d := c.timing.MinElection
	switch {
	case c.stickinessLifted:
		return 0
	case c.unreachable:
		d = c.timing.Lease
	}
	return max(d-now.SinceMin(c.lastContact), 0)
}

// leaderGone reports whether there is a sign that the leader has exited, so that this node need not wait for the
// election timeout (R23).
func (c *Core) leaderGone() bool { return c.stickinessLifted || c.unreachable }

// Tick lets time pass. Call it at least every quarter of a heartbeat, or after NextTick.
func (c *Core) Tick(now Instant) {
	if c.hs.Stale {
		return
	}
	c.tickStartupCheck(now)
	c.tickStatement(now)
	c.hook.Tick(now)
	switch c.role {
	case RoleLeader:
		c.tickLeader(now)
	case RolePreCandidate:
		if now.SinceMin(c.roundStart) >= c.timing.MinElection {
			c.preVoteRound(now)
		} else if now.SinceMin(c.resend) >= c.preVoteInterval(now) {
			c.sendPreVotes(now)
		} else {
			c.countGrants(now)
		}
	case RoleCandidate:
		if c.candidacyTimer.expired(now) || c.voteRefused && now.SinceMin(c.candidacyTimer.start) >= c.candidacyLimit {
			c.failures++
			c.role = RoleFollower
			c.clearRole()
			c.event(Event{Kind: EventRole, Detail: "no majority voted in time"})
			c.observe(now)
			c.preCampaign(now)
		} else if now.SinceMin(c.resend) >= c.timing.Heartbeat && c.votes != nil {
			c.resend = now
			c.requestVotes()
		}
	case RoleFollower:
		if c.selfVoter() && now.SinceMin(c.timer.start) >= c.timer.after+c.hook.CampaignDelay()+c.fitnessDelay() &&
			c.stayOut.expired(now) && !c.inStallGrace(now) && c.mayCampaign() {
			c.preCampaign(now)
		}
		c.campaignIfDue(now)
	case RoleLearner:
	}
	if c.leader != "" && c.longWithoutLeader(now) && c.timer.expired(now) && !c.inStallGrace(now) {
		c.leader = "" // this node does not campaign, or it would have forgotten the leader before (R4)
		c.event(Event{Kind: EventLeader})
		c.observe(now)
	}
	c.boot.tick(c, now)
	c.tickMembers(now)
	c.runCommands(now)
}

// Process carries out commands that the hook has queued outside of a call by the core.
func (c *Core) Process(now Instant) {
	c.campaignIfDue(now)
	c.runCommands(now)
}

// runCommands carries out the hook's commands and everything that may have become possible by them.
func (c *Core) runCommands(now Instant) {
	c.runHookCommands(now)
	if c.role == RoleLeader && c.transfer != nil {
		c.pushTransfer(now)
	}
	c.advanceRegister(now)
}

func (c *Core) runHookCommands(now Instant) {
	for range 64 {
		cmds := c.hook.Commands()
		if len(cmds) == 0 {
			break
		}
		for _, cmd := range cmds {
			c.command(now, cmd)
		}
	}
}

func (c *Core) command(now Instant, cmd Command) {
	if c.hs.Stale {
		return
	}
	mine := c.role == RoleLeader && cmd.Term == c.hs.Term
	switch cmd.Kind {
	case CmdTakeoverWriting:
		if mine && c.takingOver {
			cfg := c.hs.Cfg
			cfg.Version.CTerm = c.hs.Term
			c.hs.Cfg = cfg
			c.dirty, c.wantsMoreVotes = true, false
			c.nextWrite.takeover = c.hs.Term
		}
	case CmdTakeoverDone:
		if mine && c.takingOver {
			invariant(c.durableCfg.Version.CTerm == c.hs.Term,
				"R6: takeover of term %d done before its configuration %+v was durable",
				c.hs.Term, c.durableCfg.Version)
			c.takingOver = false
			c.wantsMoreVotes = false
			c.votesReported = 0
			c.votes = nil
			c.mem.since = c.hs.Cfg.Version
			c.event(Event{Kind: EventLeading})
			c.event(Event{Kind: EventConfig, Cfg: c.hs.Cfg.Version})
			c.broadcastHB(now)
			c.observe(now)
		}
	case CmdProgress:
		if mine {
			c.progressAt = now
		}
	case CmdMoreVotes:
		if mine && c.takingOver {
			c.wantsMoreVotes, c.resend = true, now
			c.requestVotes()
			c.reportLateVotes(now)
		}
	case CmdCommitted:
		c.failures = 0
	case CmdStepDown:
		if mine {
			c.failures++
			c.stepDown(now, cmd.Reason, cmd.StayOut)
		}
	case CmdObserveTerm:
		c.observeTerm(now, cmd.Term)
	}
}

// observeTerm handles a term that has a leader which this node does not know (R11, R15).
func (c *Core) observeTerm(now Instant, t Term) {
	if t > c.hs.Term {
		c.setTerm(now, t, "learned of the term")
	}
	if t == c.hs.Term && c.hs.Vote.Kind == VoteNone {
		c.setVote(Vote{Kind: VoteClosed})
	}
}

func sortedKeys[V any](m map[NodeID]V) []NodeID { return slices.Sorted(maps.Keys(m)) }
