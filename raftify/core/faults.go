package core

// Fault names a rule that a negative test switches off, to prove that a checker detects it. This works only in builds
// with the tag faults. In all others, broken returns the constant false.
type Fault string

// The rules of the election that can be switched off.
const (
	FaultForgetContact Fault = "R4-contact" // a restarted voter is not sticky
	FaultNoSticky      Fault = "R4-sticky"  // no node is sticky
	// a granted pre-vote of a voter with a lower term does not count
	FaultDropGrant     Fault = "R4-grant"
	FaultNoSpaceNever  Fault = "R24-never" // a node without reserved disk space never campaigns
	FaultNoLeaderVote  Fault = "R2-accept" // accepting a leader does not use up the vote of the term
	FaultKeepCandidacy Fault = "R6-adopt"  // adopting another configuration does not end a candidacy
	FaultSelfSticky    Fault = "R6-self"   // a candidate grants itself votes although it is sticky
	// adopting a configuration or certificate does not close the vote
	FaultNoClose             Fault = "R15-close"
	FaultNoPersist           Fault = "R1-persist"   // answers leave before the fsync
	FaultEarlyReport         Fault = "R1-report"    // the report of a vote is read when the request arrives
	FaultLeaseCached         Fault = "R21-cached"   // the lease is not compared with the clock
	FaultLeaseUnacked        Fault = "R21-unacked"  // a leader has a lease without an acknowledgement
	FaultLeaseMonoOnly       Fault = "R21-mono"     // the leader reads only the monotonic clock
	FaultLeaseRealOnly       Fault = "R21-real"     // the leader reads only the wall clock
	FaultLeaseOwnTiming      Fault = "R21-timing"   // the leader ignores that voters have shorter timings
	FaultResumeLease         Fault = "R22-resume"   // the lease survives a leadership transfer
	FaultNoTermAnswer        Fault = "R2-answer"    // messages of a lower term get no answer
	FaultNoQuorumCheck       Fault = "R18-quorum"   // the leader does not check its quorum
	FaultUnpromisedBootstrap Fault = "R26-promise"  // version 1 is adopted without all promises
	FaultLateProposal        Fault = "R26-late"     // a late proposal replaces a promise that was counted
	FaultNoTakeoverLimit     Fault = "R6-limit"     // a takeover has no time limit
	FaultNoBackoff           Fault = "R6-backoff"   // the limits do not double
	FaultTwoVotes            Fault = "R5-two-votes" // a node votes twice in a term
	FaultNoConfigQuorum      Fault = "R14-config"   // a configuration is replaced before a majority has it
	// a leader answers requests for the register without a heartbeat round
	FaultRegisterUnconfirmed Fault = "R27-round"
	// a voter is removed although the remaining ones do not answer
	FaultUnsafeChange    Fault = "R14-unsafe"
	FaultDemoteReachable Fault = "R16-reachable" // a voter is demoted that other voters can reach
	FaultDemoteToTwo     Fault = "R16-floor"     // silent voters are demoted down to two
	FaultLeaveToOne      Fault = "R16-one"       // one of two voters may leave
	FaultForgetLeave     Fault = "R16-held"      // a node that has left is promoted after it lost its disk
	FaultPromoteBehind   Fault = "R17-level"     // a learner is promoted before it has caught up
	FaultOldRights       Fault = "R3-inc"        // any incarnation of a member counts
	FaultAnyRun          Fault = "R3-boot"       // an older run of a folder counts
	FaultForgetShown     Fault = "R3-shown"      // only the headers of messages count as shown
	FaultNoMemory        Fault = "R3-memory"     // a restarted node has forgotten what others have shown
	FaultAnyClaim        Fault = "R3-evidence"   // a node gives its folder up without evidence
	FaultNoStaleAnswer   Fault = "R3-stale"      // a run that does not count receives no evidence
	FaultNoStartupCheck  Fault = "R3-ask"        // a run uses its rights before it has asked the members
	FaultNoColdStart     Fault = "R3-cold"       // nodes that have all just started do not wait for a missing member
	FaultAskOnce         Fault = "R3-late"       // a member that was missing at startup is never asked
	FaultNoObjection     Fault = "R3-objection"  // a run ignores a member that refuses it without evidence
	FaultOnlySigned      Fault = "R3-unsigned"   // a cluster without node keys has no evidence
	FaultReplacedFollows Fault = "R3-replaced"   // a replaced incarnation follows the leader
	FaultVoterNeverJoins Fault = "R26-rejoin"    // a voter without a leader sends no Join
	// a configuration counts only if a member of the old one sends it
	FaultJudgeFirst    Fault = "R3-adopt"
	FaultAnyBoot       Fault = "R23-boot"           // an exit notice counts for every run of its node
	FaultSuspectLifts  Fault = "R23-suspect"        // a refused connection ends stickiness at once
	FaultNoStallGrace  Fault = "R18-patience"       // a stalled node campaigns or steps down at once
	FaultNoVotePersist Fault = "R5-vote-not-stored" // the vote is not part of the durable state
)
